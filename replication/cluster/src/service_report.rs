//! The service report: the end of an [announcement](crate::announcement), with the facts for Redis' Sentinel mode, `INFO` and `status`.
//!
//! Format 1: the fields of [`ServiceReport`] in their order.
//! New fields go at the end. A reader ignores unknown fields there, and takes the defaults for missing ones.

use batchkv_store::{DatabaseCounts, Keyspace};
use wincode::{SchemaRead, SchemaWrite};

use crate::announcement::ANNOUNCEMENT_BYTES;
use crate::codec;

const FORMAT: u8 = 1;
/// The encoded defaults of the fields that a report may lack.
const ABSENT_FIELDS: [u8; 5] = [0; 5];

#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(crate) struct ServiceReport {
    /// Whether applications should use the sender.
    pub(crate) is_serving: bool,
    /// Whether a client has asked the sender or another member for the primary.
    pub(crate) has_failover_clients: bool,
    /// The servers that the sender has not heard lately.
    pub(crate) silent: Vec<u64>,
    /// The internal and the external address of its Redis port.
    pub(crate) redis_addresses: Option<(String, String)>,
    /// The partitions that it leads.
    pub(crate) led: Vec<u32>,
    /// Their records, for each database that has some.
    pub(crate) databases: Vec<DatabaseReport>,
    /// The records that have expired, and that were evicted, under its leadership since its start.
    pub(crate) expired: u64,
    pub(crate) evicted: u64,
    /// The internal and the external address of its sentinel port.
    pub(crate) sentinel_addresses: Option<(String, String)>,
    /// Whether it answers the questions of other members' Redis ports.
    pub(crate) answers_questions: bool,
    /// While its disk is full: what is free, what is needed, and the cure.
    pub(crate) disk_shortage: Option<String>,
    /// The same while it has too little memory or disk space for a snapshot.
    pub(crate) waiting_snapshot: Option<String>,
    /// An entry for each partition that has no leader in the sender's view.
    pub(crate) leaderless: Vec<LeaderlessReport>,
}

/// A server's replica of a partition without a leader. Only the replicas know the group's voters then.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(crate) struct LeaderlessReport {
    pub(crate) partition: u32,
    pub(crate) incarnation: u64,
    /// Whether the server has a replica of this incarnation. An empty replica can vote, too.
    pub(crate) has_replica: bool,
    /// The index of the replica's last log entry.
    pub(crate) last: u64,
    /// The voters according to the replica's log. Empty if the replica has never received anything.
    pub(crate) voters: Vec<u64>,
}

/// A database's number with its [`DatabaseCounts`].
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(crate) struct DatabaseReport {
    number: u8,
    records: u64,
    expiring: u64,
    deadline_sum: u64,
}

impl ServiceReport {
    /// The bytes that follow the announcement.
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(FORMAT, self)
    }

    /// The report at the end of an announcement. `None` if there is none of a known format.
    pub(crate) fn after(announcement: &[u8]) -> Option<Self> {
        let fields = announcement
            .get(ANNOUNCEMENT_BYTES..)?
            .strip_prefix(&[FORMAT])?;
        let fields = [fields, &ABSENT_FIELDS].concat();
        wincode::config::deserialize(&fields, codec::STANDARD).ok()
    }

    pub(crate) fn set_keyspace(&mut self, keyspace: &Keyspace) {
        let filled = (0..)
            .zip(keyspace.databases)
            .filter(|(_, counts)| counts.records > 0);
        let report = |(number, counts): (u8, DatabaseCounts)| DatabaseReport {
            number,
            records: counts.records,
            expiring: counts.expiring,
            deadline_sum: counts.deadline_sum,
        };
        self.databases = filled.map(report).collect();
    }

    pub(crate) fn keyspace(&self) -> Keyspace {
        let mut keyspace = Keyspace::default();
        for report in &self.databases {
            if let Some(counts) = keyspace.databases.get_mut(usize::from(report.number)) {
                counts.records = report.records;
                counts.expiring = report.expiring;
                counts.deadline_sum = report.deadline_sum;
            }
        }
        keyspace
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::announcement::Announcement;

    #[test]
    fn a_report_follows_an_announcement_and_leaves_it_readable() {
        let announcement = Announcement {
            features: 3,
            memory: None,
            unix_nanos: Some(7),
        };
        let mut keyspace = Keyspace::default();
        keyspace.add(b"__batchkv_redis_db_03:key", 1 << 40);
        let mut report = ServiceReport::default();
        report.set_keyspace(&keyspace);
        let message = [announcement.encode(), report.encode()].concat();
        assert_eq!(Announcement::decode(&message), Some(announcement));
        assert_eq!(ServiceReport::after(&message).unwrap().keyspace(), keyspace);
        let later = [message, vec![9]].concat();
        assert_eq!(ServiceReport::after(&later), Some(report));
        assert_eq!(ServiceReport::after(&announcement.encode()), None);
    }

    #[test]
    fn a_report_of_365a309a_has_no_sentinel_port_and_answers_no_questions() {
        let released = [1, 1, 0, 0, 1, 1, b'a', 1, b'b', 0, 0, 5, 6];
        let report = ServiceReport {
            is_serving: true,
            redis_addresses: Some(("a".into(), "b".into())),
            expired: 5,
            evicted: 6,
            ..ServiceReport::default()
        };
        assert!(report.encode().starts_with(&released));
        let message = [&[0; ANNOUNCEMENT_BYTES][..], &released].concat();
        assert_eq!(ServiceReport::after(&message), Some(report));
    }
}

//! Keeps a cluster as durable as its founders chose. This module has no I/O.
//!
//! 1. The cluster's level is the higher of its oldest member's level and the level of most members. A member with a disk keeps its id
//!    across restarts, so the oldest one is a founder, or was admitted at the founders' level or above. The level can thus rise when
//!    the founders leave. Because the majority counts, one wrong `--sync` cannot lower the level.
//! 2. A new server must have at least that level. Otherwise partitions would move to servers that lose them in a crash.
//! 3. A member without a disk is a new server after each restart. So a server may also join at the level that the last member at its
//!    address had. That lets the operator restart a cluster that is mixed already, without making it any less durable.

use std::collections::BTreeMap;

use batchkv_protocol::DurabilityLevel;

use crate::directory::Directory;

/// One member's knowledge of the durability of all members.
#[derive(Debug)]
pub(super) struct MemberDurability {
    me: u64,
    pub(super) own: DurabilityLevel,
    /// The last member that was heard at each address. Former members stay only while rule 3 needs them.
    others: BTreeMap<String, AnnouncedLevel>,
}

#[derive(Debug)]
struct AnnouncedLevel {
    server: u64,
    /// `None` for a member of 0.1.3, which may have any level.
    level: Option<DurabilityLevel>,
}

impl MemberDurability {
    pub(super) fn new(me: u64, own: DurabilityLevel) -> Self {
        Self {
            me,
            own,
            others: BTreeMap::new(),
        }
    }

    /// Takes the features of an announcement.
    pub(super) fn receive(&mut self, directory: &Directory, server: u64, features: u64) {
        let Some(address) = directory.server(server).map(|it| &it.arrival.address) else {
            return;
        };
        let level = DurabilityLevel::of_features(features);
        let known = self.others.get(address);
        if known.is_some_and(|it| it.server == server && it.level == level) {
            return;
        }
        let cluster_level = Some(self.cluster_level(directory));
        self.others.retain(|_, it| {
            let is_member = directory.server(it.server).is_some();
            it.server != server && (is_member || it.level < cluster_level)
        });
        self.others
            .insert(address.clone(), AnnouncedLevel { server, level });
    }

    /// Checks the `level` of a server that asks to join at `address`.
    ///
    /// # Errors
    /// The reason for the refusal, as a message for the operator.
    pub(super) fn admit(
        &self,
        directory: &Directory,
        address: &str,
        level: DurabilityLevel,
    ) -> Result<(), &'static str> {
        let predecessor = self.others.get(address);
        if level >= self.cluster_level(directory)
            || predecessor.is_some_and(|it| Some(level) >= it.level)
        {
            Ok(())
        } else if level == DurabilityLevel::Memory {
            Err("the cluster keeps its records on disks, and this server has none: add --data-dir")
        } else {
            Err(
                "the cluster syncs each write before it acknowledges it, and this server does not: give it --sync always",
            )
        }
    }

    fn cluster_level(&self, directory: &Directory) -> DurabilityLevel {
        let members = self
            .others
            .values()
            .filter(|it| directory.server(it.server).is_some());
        let others = members.filter_map(|it| Some((it.server, it.level?)));
        let mut levels: Vec<_> = others.chain([(self.me, self.own)]).collect();
        let oldest = levels.iter().min().map_or(self.own, |(_, level)| *level);
        levels.sort_by_key(|(_, level)| *level);
        let (_, of_majority) = levels[(levels.len() - 1) / 2];
        oldest.max(of_majority)
    }
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::DurabilityLevel::{Memory, Synced, Unsynced};

    use super::*;
    use crate::directory::{Command, ServerDescription};

    /// A directory whose server N has the address `kvN`.
    fn directory(servers: u128) -> Directory {
        let mut directory = Directory::default();
        for token in 1..=servers {
            let server = ServerDescription {
                token,
                address: format!("kv{token}"),
                peer_address: "peer".to_owned(),
                machine: 0,
            };
            let command = match token {
                1 => Command::Bootstrap {
                    cluster: 1,
                    partitions: 1,
                    replicas: 1,
                    server,
                },
                _ => Command::Join {
                    cluster: None,
                    server,
                },
            };
            assert!(directory.apply(command).is_ok());
        }
        directory
    }

    fn drop_server(directory: &mut Directory, server: u64) {
        let accept_data_loss = false;
        let remove = Command::Remove {
            server,
            accept_data_loss,
        };
        assert!(directory.apply(remove).is_ok());
        assert!(directory.apply(Command::Drop { server }).is_ok());
    }

    fn lowest_admitted(
        members: &MemberDurability,
        directory: &Directory,
        address: &str,
    ) -> Option<DurabilityLevel> {
        let mut levels = [Memory, Unsynced, Synced].into_iter();
        levels.find(|level| members.admit(directory, address, *level).is_ok())
    }

    #[test]
    fn the_oldest_member_or_the_majority_sets_the_level_whichever_member_decides() {
        for (levels, lowest) in [
            ([Synced, Memory, Memory], Synced),
            ([Memory, Memory, Synced], Memory),
            ([Memory, Synced, Synced], Synced),
            ([Unsynced, Synced, Synced], Synced),
            ([Memory, Unsynced, Synced], Unsynced),
        ] {
            let directory = directory(3);
            for (me, own) in (1..).zip(levels) {
                let mut members = MemberDurability::new(me, own);
                for (server, level) in (1..).zip(levels).filter(|(server, _)| *server != me) {
                    members.receive(&directory, server, level.features());
                }
                assert_eq!(
                    lowest_admitted(&members, &directory, "new"),
                    Some(lowest),
                    "{levels:?} at {me}"
                );
            }
        }
    }

    #[test]
    fn a_dropped_member_no_longer_sets_the_level() {
        let mut directory = directory(2);
        let mut second = MemberDurability::new(2, Synced);
        second.receive(&directory, 1, Memory.features());
        assert_eq!(lowest_admitted(&second, &directory, "new"), Some(Memory));
        drop_server(&mut directory, 1);
        assert_eq!(lowest_admitted(&second, &directory, "new"), Some(Synced));
    }

    #[test]
    fn a_mixed_cluster_restarts_its_members_in_memory_but_takes_no_further_ones() {
        let mut directory = directory(5);
        let mut founder = MemberDurability::new(1, Synced);
        founder.receive(&directory, 2, Memory.features());
        // Server 3 tells no level until its upgrade, and server 5 is never heard.
        founder.receive(&directory, 3, 0);
        drop_server(&mut directory, 2);
        founder.receive(&directory, 4, Synced.features());
        for (address, lowest) in [
            ("kv2", Memory),
            ("kv3", Memory),
            ("kv4", Synced),
            ("kv5", Synced),
            ("new", Synced),
        ] {
            let found = lowest_admitted(&founder, &directory, address);
            assert_eq!(found, Some(lowest), "{address}");
        }
        founder.receive(&directory, 3, Synced.features());
        assert_eq!(lowest_admitted(&founder, &directory, "kv3"), Some(Synced));
    }

    #[test]
    fn former_members_at_the_level_of_the_cluster_are_forgotten() {
        let mut directory = directory(100);
        let mut founder = MemberDurability::new(1, Memory);
        for server in 2..=100 {
            founder.receive(&directory, server, Memory.features());
            drop_server(&mut directory, server);
        }
        assert_eq!(founder.others.len(), 1);
    }
}

//! The settings of a group, and openraft's configuration.

use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;

use crate::error::StartError;

/// The upper limit for `election_min`, so that a dead leader is replaced even if disks are very slow.
const ELECTION_MIN_MAX: Duration = Duration::from_secs(2);

/// Settings of a group. All members of a group should have the same times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// A follower that has no contact with a leader for a random time between this value and `election_max` stands for
    /// election.
    pub election_min: Duration,
    /// See `election_min`. This is also the leader's lease, and the timeout after which a message without an answer counts as
    /// lost. A leader whose process has ended is replaced after about this time, a silent one after up to twice as long.
    pub election_max: Duration,
    /// A proposal that is not applied within this time is answered as unknown.
    pub propose_timeout: Duration,
    /// When a log is longer than this, its oldest applied entries are dropped. With a quarter of the default, a follower that
    /// lags for a second under load needs a snapshot.
    pub log_bytes_max: usize,
    /// At least this many bytes of entries are kept, so that followers with a small lag need no snapshot.
    pub log_bytes_keep: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(450),
            propose_timeout: Duration::from_secs(10),
            log_bytes_max: 32 << 20,
            log_bytes_keep: 8 << 20,
        }
    }
}

impl Config {
    /// Returns the same settings with election timeouts that suit a disk which takes `sync` to store a vote. The candidate
    /// stores its own vote first, then each voter stores its vote. After its election timeout the candidate begins again. If
    /// disks differ, members with slower ones stand for election later. Read leases do not change.
    pub(crate) fn with_sync_time(self, sync: Duration) -> Self {
        let least = (3 * sync).min(ELECTION_MIN_MAX);
        let more = least.saturating_sub(self.election_min);
        Self {
            election_min: self.election_min + more,
            election_max: self.election_max + more,
            ..self
        }
    }

    /// Returns openraft's configuration. The group itself triggers snapshots and purges ([`crate::group`]), because openraft
    /// limits the log by entries, and this crate by bytes. `elects` tells whether the member may stand for election at once.
    pub(crate) fn openraft(
        &self,
        group: u32,
        elects: bool,
    ) -> Result<Arc<openraft::Config>, StartError> {
        if self.log_bytes_keep > self.log_bytes_max {
            return Err(StartError::Config(format!(
                "log_bytes_keep is {}, more than log_bytes_max, {}",
                self.log_bytes_keep, self.log_bytes_max
            )));
        }
        let config = openraft::Config {
            cluster_name: format!("group {group}"),
            heartbeat_interval: millis(self.heartbeat),
            // The group's task `heartbeats` replaces openraft's timer.
            enable_tick: false,
            // No heartbeats are sent while entries are, because entries serve the same purpose.
            heartbeat_min_interval: Some(millis(self.heartbeat)),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            install_snapshot_timeout: millis(self.election_max),
            max_payload_entries: 64,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            enable_pre_vote: Some(true),
            enable_elect: elects,
            // With this setting on, a restarted leader stands for election at once, even if `elects` is false.
            enable_leader_restore: Some(false),
            // Heartbeats have a lane of their own. A follower's refusal of a heartbeat may therefore arrive after its
            // acknowledgement of the entries that it lacked. With this setting the leader searches for the last matching
            // entry again. Without it the group would end with a panic.
            allow_log_reversion: Some(true),
            backoff: Some("50ms 100ms ...200ms".to_owned()),
            ..openraft::Config::default()
        };
        config
            .validate()
            .map(Arc::new)
            .map_err(|error| StartError::Config(error.to_string()))
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_wait_for_slow_disks_and_openraft_takes_all_times() {
        let ms = Duration::from_millis;
        for (sync, election) in [(0, 250), (10, 250), (83, 250), (100, 300), (9_000, 2_000)] {
            let config = Config::default().with_sync_time(ms(sync));
            let times = (config.election_min, config.election_max);
            assert_eq!(times, (ms(election), ms(election + 200)), "{sync} ms");
            assert!(config.openraft(1, true).is_ok(), "{sync} ms");
        }
    }
}

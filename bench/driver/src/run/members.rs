//! The stages that only a replicated store, or a run with events, has: the first member, the readers, and the recovery.

use std::time::Duration;

use anyhow::bail;
use batchkv_targets::{FAILOVER_TIME, RECOVERY_TIME, Target};

use super::Run;
use crate::observation::member_readers::MemberReaders;
use crate::terminal::say;

/// After this time without a member that takes writes, the user learns what the members answer.
const NOTICE_TIME: Duration = Duration::from_secs(5);

impl Run {
    /// Waits for the store's first election.
    ///
    /// # Errors
    /// When no member takes a write in time, or the run ends meanwhile.
    pub(super) async fn choose_member(&mut self, target: &Target) -> anyhow::Result<()> {
        let choose = async {
            let Err(fault) = target.choose_member(NOTICE_TIME).await else {
                return Ok(());
            };
            let secs = FAILOVER_TIME.as_secs();
            say(format_args!(
                "warning: {fault}. The client waits up to {secs} s for an election."
            ));
            target.choose_member(FAILOVER_TIME).await
        };
        tokio::select! {
            chosen = choose => chosen.or_else(|fault| {
                bail!(
                    "{target} cannot be measured: {fault}; look at the members' logs, and at the addresses that they got. \
                     Members with a protocol of their own need a bridge: see docs/bridges.md"
                )
            }),
            () = self.signals.next() => bail!("interrupted before the run began"),
        }
    }

    /// Client 0 reads each member, once all records are loaded.
    pub(super) fn start_member_readers(&mut self) {
        if self.config.position.client != 0 || self.config.member_records.is_empty() {
            return;
        }
        let hosts = match self.config.targets.first() {
            Some(target) => target.members().to_vec(),
            None if self.outcome.roster.is_of_cluster() => self.outcome.roster.addresses(),
            None => Vec::new(),
        };
        if hosts.len() > 1 {
            self.member_readers = Some(MemberReaders::start(&self.config, self.outcome.run, hosts));
        }
    }

    pub(super) async fn stop_member_readers(&mut self) {
        if let Some(readers) = self.member_readers.take() {
            self.outcome.read_members = Some(readers.finish(&self.config).await);
        }
    }

    /// Before the audit: another store must take writes again after its faults, even if the last one ends with the window.
    pub(super) async fn await_recovery(&mut self) {
        if self.config.faults.is_none() {
            return;
        }
        let limit = 2 * RECOVERY_TIME;
        for target in self.config.targets.clone() {
            let recovery = target.await_write(limit);
            tokio::pin!(recovery);
            while !self.is_ending() {
                tokio::select! {
                    recovered = &mut recovery => {
                        self.outcome.has_store_failed |= recovered.is_err();
                        self.outcome.failures.extend(recovered.err().map(|fault| {
                            let secs = limit.as_secs();
                            format!("The store must recover from its faults, but {secs} s after the run {fault}; look at its logs.")
                        }));
                        break;
                    }
                    _ = self.event(None) => {}
                }
            }
        }
    }
}

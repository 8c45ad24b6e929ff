//! Decides when a cluster that an older program has founded begins to accept updates. This module has no I/O.
//!
//! 1. Each member announces that its program has updates. It can still be rolled back.
//! 2. When all have announced that, each stores its identity in a format that older programs refuse, and lets no older program
//!    join. Once that is durable, it announces that it cannot be rolled back.
//! 3. When all have announced that, the directory's leader enables updates. The command names the directory's version, so it
//!    fails if a server has joined meanwhile. An older program cannot decode the command, and thus refuses it too.
//!
//! Gone servers count until they are dropped, because they may return.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::announcement::{FEATURE_NO_ROLLBACK, FEATURE_UPDATES};
use crate::directory::{Command, Directory};

/// How long the same servers must be missing before the operator is told.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// The next step of an upgrade.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum UpgradeStep {
    /// Tell the operator.
    Report(String),
    /// Make older programs refuse this member's data directory.
    PreventRollback,
    /// Propose this, if this member leads the directory.
    Propose(Command),
}

/// One member's knowledge of an upgrade.
#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The features that each member has last announced, including this one.
    pub(super) features: BTreeMap<u64, u64>,
    missing: Vec<String>,
    report_at: Option<Duration>,
}

impl Upgrade {
    /// The next step of the member `me`, at its monotonic time `now`.
    pub(super) fn step(
        &mut self,
        me: u64,
        directory: &Directory,
        now: Duration,
    ) -> Option<UpgradeStep> {
        self.features.retain(|id, _| !directory.has_dropped(*id));
        if directory.has_updates() {
            return None;
        }
        let has = |id, feature: u64| self.features.get(&id).is_some_and(|it| it & feature != 0);
        let is_final = has(me, FEATURE_NO_ROLLBACK);
        let awaited = if is_final {
            FEATURE_NO_ROLLBACK
        } else {
            FEATURE_UPDATES
        };
        let missing = directory.servers().iter().filter(|it| !has(it.id, awaited));
        let missing: Vec<_> = missing
            .map(|it| format!("server {} ({})", it.id, it.arrival.address))
            .collect();
        if missing.is_empty() {
            let version = directory.version();
            return Some(match is_final {
                true => UpgradeStep::Propose(Command::EnableUpdates { version }),
                false => UpgradeStep::PreventRollback,
            });
        }
        if missing != self.missing {
            (self.missing, self.report_at) = (missing, Some(now + REPORT_TIME));
        }
        self.report_at.take_if(|at| *at <= now)?;
        Some(UpgradeStep::Report(format!(
            "deadlines, counters and conditions are refused until all members have announced them: upgrade, start or remove {}",
            self.missing.join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{CommandRefusal, ServerDescription};

    const FINAL: u64 = FEATURE_UPDATES | FEATURE_NO_ROLLBACK;

    fn add_server(directory: &mut Directory) {
        let token = directory.servers().len() as u128 + 1;
        let address = format!("kv{token}:1");
        let server = ServerDescription {
            token,
            peer_address: address.clone(),
            address,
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

    #[test]
    fn updates_wait_for_a_member_that_is_rolled_back_or_joins_meanwhile() {
        let (mut directory, mut upgrade, mut now) =
            (Directory::default(), Upgrade::default(), Duration::ZERO);
        let mut step = |directory: &Directory, features: &[u64]| {
            upgrade.features.extend((1..).zip(features.iter().copied()));
            now += REPORT_TIME;
            upgrade.step(1, directory, now)
        };
        add_server(&mut directory);
        add_server(&mut directory);
        assert_eq!(step(&directory, &[FEATURE_UPDATES]), None);
        let report = step(&directory, &[]);
        assert!(
            matches!(report, Some(UpgradeStep::Report(it)) if it.ends_with("remove server 2 (kv2:1)"))
        );
        assert_eq!(
            step(&directory, &[FEATURE_UPDATES; 2]),
            Some(UpgradeStep::PreventRollback)
        );
        assert_eq!(step(&directory, &[FINAL, FEATURE_UPDATES]), None);
        let Some(UpgradeStep::Propose(outdated)) = step(&directory, &[FINAL; 2]) else {
            panic!("nothing is proposed");
        };
        add_server(&mut directory);
        assert_eq!(directory.apply(outdated), Err(CommandRefusal::Changed));
        assert_eq!((step(&directory, &[]), directory.encode()[0]), (None, 2));
        let Some(UpgradeStep::Propose(command)) = step(&directory, &[FINAL; 3]) else {
            panic!("nothing is proposed");
        };
        assert!(directory.apply(command).is_ok());
        assert_eq!((step(&directory, &[]), directory.encode()[0]), (None, 3));
        assert!(
            Directory::decode(&directory.reincarnated().encode()).is_ok_and(|it| it.has_updates())
        );
    }
}

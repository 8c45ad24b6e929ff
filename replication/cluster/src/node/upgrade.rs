//! Decides when a cluster that an older program has founded begins to accept updates. This module has no I/O.
//!
//! 1. Each member announces that its program has updates. It can still be rolled back.
//! 2. When all announce that at the same time, each stores its identity in a format that older programs refuse, and lets no older
//!    program join. Once that is durable, it announces that it cannot be rolled back.
//! 3. When all have announced that, the directory's leader enables updates. The command names the directory's version, so it
//!    fails if a server has joined meanwhile. An older program cannot decode the command, and thus refuses it too.
//!
//! An older program announces nothing, so only silence shows a rollback. Gone servers count until they are dropped, because they may return.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::announcement::{FEATURE_NO_ROLLBACK, FEATURE_UPDATES};
use crate::directory::{Command, Directory};

/// How long the same servers must be missing before the operator is told.
const REPORT_TIME: Duration = Duration::from_secs(2);
/// A member that has not announced its features for this long may have been rolled back.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long all members must announce updates together. Delayed announcements arrive in a shorter time.
const OVERLAP_TIME: Duration = Duration::from_millis(200);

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
    /// Includes this member.
    members: BTreeMap<u64, AnnouncedFeatures>,
    missing: Vec<String>,
    report_at: Option<Duration>,
}

/// A member's last features, and the times between which it has announced features without a silence.
#[derive(Debug)]
struct AnnouncedFeatures {
    features: u64,
    since: Duration,
    last: Duration,
}

impl AnnouncedFeatures {
    fn is_final(&self) -> bool {
        self.features & FEATURE_NO_ROLLBACK != 0
    }

    fn is_upgraded_at(&self, now: Duration) -> bool {
        self.is_final() || self.features & FEATURE_UPDATES != 0 && now <= self.last + SILENCE_MAX
    }
}

impl Upgrade {
    /// Takes an announcement, at this member's monotonic time `now`.
    pub(super) fn receive(&mut self, from: u64, features: u64, now: Duration) {
        let unbroken = self.members.get(&from).filter(|it| it.is_upgraded_at(now));
        let since = unbroken.map_or(now, |it| it.since);
        self.members.insert(
            from,
            AnnouncedFeatures {
                features,
                since,
                last: now,
            },
        );
    }

    /// The next step of the member `me`, at its monotonic time `now`.
    pub(super) fn step(
        &mut self,
        me: u64,
        directory: &Directory,
        now: Duration,
    ) -> Option<UpgradeStep> {
        self.members.retain(|id, _| !directory.has_dropped(*id));
        if directory.has_updates() {
            return None;
        }
        let is_final = |id| {
            self.members
                .get(&id)
                .is_some_and(AnnouncedFeatures::is_final)
        };
        let is_upgraded = |id| {
            self.members
                .get(&id)
                .is_some_and(|it| it.is_upgraded_at(now))
        };
        let is_awaited = |id| {
            if is_final(me) {
                !is_final(id)
            } else {
                !is_upgraded(id)
            }
        };
        let missing = directory.servers().iter().filter(|it| is_awaited(it.id));
        let missing: Vec<_> = missing
            .map(|it| format!("server {} ({})", it.id, it.arrival.address))
            .collect();
        if missing.is_empty() && is_final(me) {
            let version = directory.version();
            return Some(UpgradeStep::Propose(Command::EnableUpdates { version }));
        }
        if missing.is_empty() {
            let latest_start = self.members.values().map(|it| it.since).max()?;
            let has_run_since =
                |it: &AnnouncedFeatures| it.is_final() || it.last >= latest_start + OVERLAP_TIME;
            return self
                .members
                .values()
                .all(has_run_since)
                .then_some(UpgradeStep::PreventRollback);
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
    fn members_that_are_upgraded_in_turn_can_all_be_rolled_back() {
        let mut directory = Directory::default();
        (0..3).for_each(|_| add_server(&mut directory));
        let mut upgrade = Upgrade::default();
        let mut now = Duration::ZERO;
        let mut prevents_rollback = |upgraded: &[u64]| {
            (0..20).any(|_| {
                now += Duration::from_millis(100);
                for id in upgraded {
                    upgrade.receive(*id, FEATURE_UPDATES, now);
                }
                upgrade.step(1, &directory, now) == Some(UpgradeStep::PreventRollback)
            })
        };
        for upgraded in [[1, 2], [1, 3], [1, 2]] {
            assert!(!prevents_rollback(&upgraded));
        }
        assert!(prevents_rollback(&[1, 2, 3]));
    }

    #[test]
    fn updates_wait_for_a_member_that_is_rolled_back_or_joins_meanwhile() {
        let (mut directory, mut upgrade, mut now) =
            (Directory::default(), Upgrade::default(), Duration::ZERO);
        let mut step = |directory: &Directory, features: &[u64]| {
            for _ in 0..4 {
                now += REPORT_TIME / 4;
                for (id, features) in (1..).zip(features) {
                    upgrade.receive(id, *features, now);
                }
            }
            upgrade.step(1, directory, now)
        };
        add_server(&mut directory);
        add_server(&mut directory);
        assert_eq!(step(&directory, &[FEATURE_UPDATES]), None);
        let report = step(&directory, &[FEATURE_UPDATES]);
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

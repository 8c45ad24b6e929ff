//! Decides when a cluster raises its [feature level](FeatureLevel). This module has no I/O.
//!
//! The directories of f114f96 and b2cc451 have no updates, and neither has one whose founder died right after the bootstrap.
//! Those of 0.1.3 have no limits on returned values. An older server can still connect, but cannot apply the new proposals.
//! So the directory's leader waits until every member has announced them. Gone servers count until they are dropped, because they may return.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::announcement::{FEATURE_RETURN_LIMITS, FEATURE_UPDATES};
use crate::directory::{Command, Directory, FeatureLevel};

/// How long the same servers must be missing before the operator is told.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// The next step towards a higher level.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GateStep {
    /// Tell the operator for which servers updates wait, each with its id and address.
    Report(Vec<(u64, String)>),
    /// Propose this, if this member leads the directory. The command fails if a server has joined meanwhile.
    Propose(Command),
}

/// One member's knowledge of the others' features.
#[derive(Debug, Default)]
pub(super) struct UpdateGate {
    /// The features that each member has announced last.
    announced: BTreeMap<u64, u64>,
    missing: Vec<(u64, String)>,
    report_at: Option<Duration>,
}

impl UpdateGate {
    /// Takes the features of an announcement.
    pub(super) fn receive(&mut self, from: u64, features: u64) {
        self.announced.insert(from, features);
    }

    /// The next step of the member `me`, at its monotonic time `now`.
    pub(super) fn step(
        &mut self,
        me: u64,
        directory: &Directory,
        now: Duration,
    ) -> Option<GateStep> {
        if directory.feature_level() == FeatureLevel::ReturnLimits {
            self.announced.clear();
            return None;
        }
        let lacking = |feature: u64| {
            let has_feature = |id| self.announced.get(&id).is_some_and(|it| it & feature != 0);
            let servers = directory.servers().iter();
            let servers = servers.filter(|server| server.id != me && !has_feature(server.id));
            Vec::from_iter(servers.map(|server| (server.id, server.arrival.address.clone())))
        };
        let version = directory.version();
        if lacking(FEATURE_RETURN_LIMITS).is_empty() {
            return Some(GateStep::Propose(Command::EnableReturnLimits { version }));
        }
        if directory.feature_level() == FeatureLevel::Updates {
            return None;
        }
        let missing = lacking(FEATURE_UPDATES);
        if missing.is_empty() {
            return Some(GateStep::Propose(Command::EnableUpdates { version }));
        }
        if missing != self.missing {
            self.missing = missing;
            self.report_at = Some(now + REPORT_TIME);
        }
        self.report_at.take_if(|at| *at <= now)?;
        Some(GateStep::Report(self.missing.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::announcement::FEATURES;
    use crate::directory::{CommandRefusal, ServerDescription};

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

    fn proposal(gate: &mut UpdateGate, directory: &Directory) -> Command {
        match gate.step(1, directory, Duration::ZERO) {
            Some(GateStep::Propose(command)) => command,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_member_without_updates_blocks_them_and_is_reported_once() {
        let mut directory = Directory::default();
        (0..3).for_each(|_| add_server(&mut directory));
        let mut gate = UpdateGate::default();
        gate.receive(2, FEATURE_UPDATES);
        gate.receive(3, 1);
        let steps = [0, 1, 2].map(|periods| gate.step(1, &directory, periods * REPORT_TIME));
        let report = GateStep::Report(vec![(3, "kv3:1".to_owned())]);
        assert_eq!(steps, [None, Some(report), None]);
    }

    #[test]
    fn updates_wait_for_a_member_that_joins_meanwhile() {
        let mut directory = Directory::default();
        add_server(&mut directory);
        let mut gate = UpdateGate::default();
        let outdated = proposal(&mut gate, &directory);
        add_server(&mut directory);
        assert_eq!(directory.apply(outdated), Err(CommandRefusal::Changed));
        assert_eq!(gate.step(1, &directory, Duration::ZERO), None);
        assert_eq!(directory.encode()[0], 2);

        gate.receive(2, FEATURE_UPDATES);
        let command = proposal(&mut gate, &directory);
        assert!(directory.apply(command).is_ok());
        assert_eq!(gate.step(1, &directory, Duration::ZERO), None);
        assert_eq!(directory.encode()[0], 3);
        let recovered = Directory::decode(&directory.reincarnated().encode());
        assert!(recovered.is_ok_and(|it| it.feature_level() == FeatureLevel::Updates));
    }

    #[test]
    fn return_limits_wait_for_the_last_upgraded_member() {
        let mut directory = Directory::default();
        (0..3).for_each(|_| add_server(&mut directory));
        let version = directory.version();
        assert!(directory.apply(Command::EnableUpdates { version }).is_ok());
        let mut gate = UpdateGate::default();
        gate.receive(2, FEATURES);
        gate.receive(3, FEATURES & !FEATURE_RETURN_LIMITS);
        assert_eq!(gate.step(1, &directory, Duration::ZERO), None);
        gate.receive(3, FEATURES);
        let command = proposal(&mut gate, &directory);
        assert!(directory.apply(command).is_ok());
        assert_eq!(directory.encode()[0], 4);
        let stored = Directory::decode(&directory.encode());
        assert!(stored.is_ok_and(|it| it.feature_level() == FeatureLevel::ReturnLimits));
    }
}

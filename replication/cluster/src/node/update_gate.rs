//! Decides when a cluster whose directory has no updates enables them. This module has no I/O.
//!
//! The directories of f114f96 and b2cc451 have no updates, and neither has one whose founder died right after the bootstrap.
//! A server of b2cc451 can still connect, but cannot apply updates. So the directory's leader waits until every member has
//! announced them. Gone servers count until they are dropped, because they may return.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::announcement::FEATURE_UPDATES;
use crate::directory::{Command, Directory};

/// How long the same servers must be missing before the operator is told.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// The next step towards updates.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GateStep {
    /// Tell the operator which servers the cluster waits for, each with its id and address.
    Report(Vec<(u64, String)>),
    /// Propose this, if this member leads the directory. The command fails if a server has joined meanwhile.
    Propose(Command),
}

/// One member's knowledge of the others' support for updates.
#[derive(Debug, Default)]
pub(super) struct UpdateGate {
    /// The members that have announced updates.
    announced: BTreeSet<u64>,
    missing: Vec<(u64, String)>,
    report_at: Option<Duration>,
}

impl UpdateGate {
    /// Takes the features of an announcement.
    pub(super) fn receive(&mut self, from: u64, features: u64) {
        if features & FEATURE_UPDATES != 0 {
            self.announced.insert(from);
        }
    }

    /// The next step of the member `me`, at its monotonic time `now`.
    pub(super) fn step(
        &mut self,
        me: u64,
        directory: &Directory,
        now: Duration,
    ) -> Option<GateStep> {
        if directory.has_updates() {
            self.announced.clear();
            return None;
        }
        let missing: Vec<_> = directory
            .servers()
            .iter()
            .filter(|server| server.id != me && !self.announced.contains(&server.id))
            .map(|server| (server.id, server.arrival.address.clone()))
            .collect();
        if missing.is_empty() {
            let version = directory.version();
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
        gate.receive(3, !FEATURE_UPDATES);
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
        assert!(recovered.is_ok_and(|it| it.has_updates()));
    }
}

//! Makes this member's announcements, and acts on those of all members: it sets the clock, and takes the steps of an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use batchkv_journal::notice;
use batchkv_store::Exportable;

use super::member_clocks::MemberClocks;
use super::shared::NodeShared;
use super::upgrade::{Upgrade, UpgradeStep};
use crate::announcement::{
    Announcement, FEATURE_NO_ROLLBACK, FEATURE_ROOM, FEATURE_UPDATES, HAS_DUPLICATES,
};
use crate::directory::{Command, Directory};
use crate::gossip::LocalReplica;
use crate::state_machines::ProposalContext;

/// A part of the event loop.
pub(super) struct Announcer<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    clocks: MemberClocks,
    upgrade: Upgrade,
    /// Whether the identity that older programs refuse is durable.
    is_upgrade_durable: Arc<AtomicBool>,
}

impl<E: Exportable, P: ProposalContext> Announcer<E, P> {
    pub(super) fn new(shared: Arc<NodeShared<E, P>>) -> Self {
        let is_upgraded = shared.identity.lock().is_upgraded;
        Self {
            shared,
            clocks: MemberClocks::default(),
            upgrade: Upgrade::default(),
            is_upgrade_durable: Arc::new(is_upgraded.into()),
        }
    }

    pub(super) fn announcement(&self) -> Announcement {
        // In this order, a copy that has lowered the room is always announced.
        let memory = self.shared.room.own();
        // Deletes may not reach a full disk, so caches would evict all records for this server's sake.
        let is_room_distorted =
            self.shared.room.imports.has_duplicates() || self.shared.disks.is_full();
        Announcement {
            features: self.features()
                | self.shared.disks.features()
                | (u64::from(is_room_distorted) * HAS_DUPLICATES),
            memory,
            unix_nanos: Some(self.shared.wall_clock.unix_nanos()),
        }
    }

    fn features(&self) -> u64 {
        let is_final = self.is_upgrade_durable.load(Ordering::Relaxed);
        FEATURE_ROOM | FEATURE_UPDATES | (u64::from(is_final) * FEATURE_NO_ROLLBACK)
    }

    pub(super) fn receive(&mut self, from: u64, announcement: Announcement) {
        let now = self.shared.started.elapsed();
        self.shared.room.receive(from, announcement, now);
        self.shared.disks.receive(from, announcement.features);
        self.upgrade.receive(from, announcement.features, now);
        if let Some(wall) = announcement.unix_nanos.map(Duration::from_nanos) {
            self.clocks.receive(from, wall, self.shared.clock.elapsed());
        }
    }

    pub(super) fn set_clock(&mut self, directory: &Directory, local: &BTreeMap<u32, LocalReplica>) {
        let shared = &self.shared;
        let others = directory.servers().iter().filter(|it| it.id != shared.id);
        let others = others.map(|it| (it.id, it.state)).collect();
        let commits_alone = local.values().any(|it| it.status.voters().eq([shared.id]));
        // In this order a pause between the two readings cannot advance the time.
        let wall = Duration::from_nanos(shared.wall_clock.unix_nanos());
        let now = shared.clock.elapsed();
        if let Some(message) = self.clocks.choose((wall, now), &others, commits_alone) {
            notice!(WARN, shared.notice, "{message}");
        }
        if let Some(origin) = self.clocks.origin {
            shared.clock.set_origin(origin);
        }
    }

    /// Takes the next step of an upgrade. Returns the command that the directory's leader must propose, if one is due.
    pub(super) fn upgrade(&mut self, directory: &Directory) -> Option<Command> {
        let shared = &self.shared;
        if directory.has_updates() && shared.clock.enable_updates() {
            let message = "all members have deadlines, counters and conditions: the cluster accepts them, and refuses older servers";
            notice!(INFO, shared.notice, "{message}");
        }
        self.upgrade
            .receive(shared.id, self.features(), shared.started.elapsed());
        match self
            .upgrade
            .step(shared.id, directory, shared.started.elapsed())?
        {
            UpgradeStep::Report(message) => notice!(WARN, shared.notice, "{message}"),
            UpgradeStep::PreventRollback => self.prevent_rollback(),
            UpgradeStep::Propose(command) => return Some(command),
        }
        None
    }

    fn prevent_rollback(&self) {
        if std::mem::replace(&mut self.shared.identity.lock().is_upgraded, true) {
            return;
        }
        let (shared, is_durable) = (
            Arc::clone(&self.shared),
            Arc::clone(&self.is_upgrade_durable),
        );
        tokio::spawn(async move {
            // A failed disk ends the server.
            is_durable.store(
                shared.save_identity(|_| {}).await.is_ok(),
                Ordering::Relaxed,
            );
            shared.wake.notify_one();
        });
    }
}

//! Makes this member's announcements, and acts on those of all members: it sets the clock, and enables updates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use batchkv_journal::notice;
use batchkv_store::Exportable;

use super::member_clocks::MemberClocks;
use super::shared::NodeShared;
use super::update_gate::{GateStep, UpdateGate};
use crate::announcement::{Announcement, FEATURES, HAS_DUPLICATES};
use crate::directory::{Command, Directory, FeatureLevel};
use crate::gossip::LocalReplica;
use crate::state_machines::ProposalContext;

/// A part of the event loop.
pub(super) struct Announcer<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    clocks: MemberClocks,
    gate: UpdateGate,
}

impl<E: Exportable, P: ProposalContext> Announcer<E, P> {
    pub(super) fn new(shared: Arc<NodeShared<E, P>>) -> Self {
        Self {
            shared,
            clocks: MemberClocks::default(),
            gate: UpdateGate::default(),
        }
    }

    pub(super) fn announcement(&self) -> Announcement {
        // In this order, a copy that has lowered the free memory is always announced.
        let memory = self.shared.member_memory.own();
        // Deletes may not reach a full disk, so caches would evict all records for this server's sake.
        let is_memory_distorted =
            self.shared.member_memory.imports.has_duplicates() || self.shared.disks.is_full();
        Announcement {
            features: FEATURES
                | self.shared.disks.features()
                | self.shared.durability.lock().own.features()
                | (u64::from(is_memory_distorted) * HAS_DUPLICATES),
            memory,
            unix_nanos: Some(self.shared.wall_clock.unix_nanos()),
        }
    }

    pub(super) fn receive(&mut self, from: u64, announcement: Announcement) {
        let now = self.shared.started.elapsed();
        self.shared.member_memory.receive(from, announcement, now);
        self.shared.disks.receive(from, announcement.features);
        let directory = self.shared.directory();
        self.shared
            .durability
            .lock()
            .receive(&directory, from, announcement.features);
        self.gate.receive(from, announcement.features);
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

    /// Follows the directory's feature level. Returns the command that the directory's leader must propose to raise it, if that is due.
    pub(super) fn enable_updates(&mut self, directory: &Directory) -> Option<Command> {
        let shared = &self.shared;
        let level = directory.feature_level();
        let had_updates = shared.clock.has(FeatureLevel::Updates);
        shared.clock.enable(level);
        if level >= FeatureLevel::Updates && !had_updates {
            let message =
                "all members have expiry times, counters and conditions: the cluster accepts them";
            notice!(INFO, shared.notice, "{message}");
        }
        match self
            .gate
            .step(shared.id, directory, shared.started.elapsed())?
        {
            GateStep::Propose(command) => Some(command),
            GateStep::Report(missing) => {
                let servers = missing
                    .iter()
                    .map(|(id, address)| format!("server {id} ({address})"));
                notice!(
                    WARN,
                    shared.notice,
                    "the cluster refuses updates such as expiry times and counters until all its members run this version: start or remove {}",
                    Vec::from_iter(servers).join(", ")
                );
                None
            }
        }
    }
}

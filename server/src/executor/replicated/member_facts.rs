//! Answers the questions of the Redis port and of `status` about the cluster.

use std::sync::Arc;

use batchkv_cluster::announcement::FreeMemory;
use batchkv_protocol::availability::{AvailabilityView, RedisAddresses, Responder};
use batchkv_protocol::interruptions::Interruptions;
use batchkv_store::{Exportable, Keyspace, memory_limit};
use tokio::sync::watch;

use super::ReplicatedShared;
use crate::executor::SendFuture;
use crate::executor::confirmed_replicas::ConfirmedReplicas;
use crate::executor::member_api::MemberApi;

impl<E: Exportable> ReplicatedShared<E> {
    fn own_keyspace(&self, replicas: &ConfirmedReplicas) -> Option<Keyspace> {
        let mut keyspace = Keyspace::default();
        for partition in 0..self.map.live().partitioning().partitions() {
            keyspace += &self.engine.keyspace(replicas.slot(partition)?)?;
        }
        (self.generation() == replicas.generation).then_some(keyspace)
    }

    /// Describes the memory of the member with the least free memory.
    pub(super) fn least_memory(&self) -> Option<String> {
        let servers = self.member_memory.of_servers(self.id).into_iter();
        let (id, memory) = servers.min_by_key(|(_, memory)| memory.free_memory_bytes)?;
        Some(memory_shortage(id, memory))
    }
}

fn memory_shortage(id: u64, memory: FreeMemory) -> String {
    let shortage = memory_limit::shortage(memory.free_memory_bytes, memory.max_bytes);
    format!("server {id}: {shortage}")
}

impl<E: Exportable> MemberApi for ReplicatedShared<E> {
    fn availability(&self) -> watch::Receiver<AvailabilityView> {
        self.service.availability()
    }

    fn interruptions(&self) -> Arc<Interruptions> {
        self.service.interruptions()
    }

    fn announce_redis(&self, addresses: RedisAddresses) {
        self.service.announce_redis(addresses);
    }

    fn note_failover_client(&self) {
        self.service.note_failover_client();
    }

    fn keyspace(&self, replicas: &ConfirmedReplicas) -> Option<Keyspace> {
        self.own_keyspace(replicas)
            .or_else(|| self.service.totals().keyspace)
    }

    fn expired(&self) -> Option<u64> {
        self.service.totals().expired
    }

    fn evicted(&self) -> Option<u64> {
        self.service.totals().evicted
    }

    fn acknowledging_followers(&self) -> u64 {
        self.service.totals().acknowledging_followers
    }

    fn full_servers(&self) -> Vec<u64> {
        self.member_memory.full_servers(self.id)
    }

    fn full_disks(&self) -> Vec<u64> {
        Vec::from_iter(self.disks.full_servers(self.id))
    }

    fn shortages(&self) -> Vec<String> {
        let servers = self.member_memory.of_servers(self.id).into_iter();
        let full =
            servers.filter(|(_, it)| memory_limit::is_full(it.free_memory_bytes, it.max_bytes));
        let memories = full.map(|(id, memory)| memory_shortage(id, memory));
        memories.chain(self.service.disk_shortages()).collect()
    }

    fn waiting_snapshots(&self) -> Vec<String> {
        self.service.waiting_snapshots()
    }

    fn has_return_limits(&self) -> bool {
        self.clock.has_return_limits()
    }

    fn ask_members(&self, question: Vec<u8>) -> SendFuture<'_, Option<Vec<u8>>> {
        Box::pin(self.service.ask_members(question))
    }

    fn answer_members(&self, responder: Responder) {
        self.service.answer_members(responder);
    }
}

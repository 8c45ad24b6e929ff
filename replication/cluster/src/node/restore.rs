//! Restores the store and the directory from a server's disk at startup.

use super::identity::Identity;
use super::start_error::StartError;
use crate::directory::Directory;
use crate::incarnation;
use crate::replica::{Replica, ReplicaImport};
use crate::state_machines::{PartitionSlots, directory_after};
use batchkv_consensus::{CommittedEntry, RecoveredJournal, Restore};
use batchkv_journal::Durability;
use batchkv_store::Exportable;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Creates a store for a number of partitions.
pub(super) trait EngineFactory<E>: Fn(u32) -> E + Send + 'static {}

impl<E, F: Fn(u32) -> E + Send + 'static> EngineFactory<E> for F {}

/// A server's records, and their locations.
pub(super) struct RestoredStore<E> {
    pub(super) engine: Arc<E>,
    pub(super) slots: Arc<PartitionSlots>,
    /// By partition, each with the group that it belongs to.
    replicas: BTreeMap<u32, (u32, Replica<E>)>,
    /// By group.
    imports: BTreeMap<u32, ReplicaImport<E>>,
}

impl<E: Exportable> RestoredStore<E> {
    /// Creates an empty store.
    pub(super) fn new(new_engine: &impl EngineFactory<E>, partitions: u32) -> Self {
        let slots = PartitionSlots::new(partitions);
        Self {
            engine: Arc::new(new_engine(slots.engine_partitions())),
            slots: Arc::new(slots),
            replicas: BTreeMap::new(),
            imports: BTreeMap::new(),
        }
    }

    /// Takes the restored replicas, by partition.
    pub(super) fn take_replicas(&mut self) -> BTreeMap<u32, Replica<E>> {
        let replicas = std::mem::take(&mut self.replicas).into_iter();
        replicas
            .map(|(partition, (_, replica))| (partition, replica))
            .collect()
    }

    /// The partition that a group is an incarnation of, and the location of its records.
    fn place(&self, group: u32) -> (u32, u32) {
        let (partition, _) = incarnation::of_group(group);
        (partition, self.slots.of(partition))
    }
}

/// The state that a server starts from.
pub(super) struct RestoredServer<E, F> {
    pub(super) new_engine: F,
    pub(super) identity: Option<Identity>,
    pub(super) directory: Directory,
    /// The group that the directory belongs to.
    directory_group: u32,
    /// The part of a directory snapshot read so far.
    directory_import: Vec<u8>,
    pub(super) store: Option<RestoredStore<E>>,
    pub(super) journal: Option<RecoveredJournal>,
    /// The server's previous identity, if other servers have replaced it.
    pub(super) replaced: Option<FormerMember>,
}

/// A former member that was replaced.
#[derive(Debug)]
pub(super) struct FormerMember {
    pub(super) cluster: u128,
    pub(super) server: u64,
    /// Client addresses of the other servers.
    pub(super) others: Vec<String>,
}

impl<E: Exportable, F: EngineFactory<E>> RestoredServer<E, F> {
    /// The state of a new server, without data.
    pub(super) fn empty(new_engine: F) -> Self {
        Self {
            new_engine,
            identity: None,
            directory: Directory::default(),
            directory_group: incarnation::directory(0),
            directory_import: Vec::new(),
            store: None,
            journal: None,
            replaced: None,
        }
    }

    /// Reads a data directory. A server that was replaced, or that did not know its cluster's partitions yet, starts as
    /// a new one. The replacement may be recorded only in its copy of the cluster's directory, because a disk failure
    /// can prevent the update of its identity.
    pub(super) fn read(new_engine: F, durability: Durability) -> Result<Self, StartError> {
        let mut found = Self::empty(new_engine);
        let path = durability.directory.clone();
        let journal = batchkv_consensus::restore(durability, &mut found);
        found.journal = Some(journal.map_err(|cause| StartError::Kept { path, cause })?);
        // The journal may end within a copy.
        let unfinished = found
            .store
            .iter_mut()
            .flat_map(|store| std::mem::take(&mut store.imports));
        unfinished.for_each(|(_, import)| import.abandon());
        let is_member = |it: &Identity| {
            it.partitions > 0 && !it.is_replaced && !found.directory.has_dropped(it.server)
        };
        if !found.identity.as_ref().is_some_and(is_member) {
            found.discard();
        }
        Ok(found)
    }

    /// Discards all data, so that the server is a new one. If it was a member, it remembers the other servers, which
    /// can let it join.
    pub(super) fn discard(&mut self) {
        let directory = std::mem::take(&mut self.directory);
        let was_member = |it: &Identity| it.partitions > 0;
        self.replaced = self
            .identity
            .take()
            .filter(was_member)
            .map(|it| FormerMember {
                cluster: it.cluster,
                server: it.server,
                others: { directory.servers().iter() }
                    .filter(|other| other.id != it.server)
                    .map(|other| other.arrival.address.clone())
                    .collect(),
            });
        self.directory_group = incarnation::directory(0);
        self.directory_import = Vec::new();
        self.store = None;
        if let Some(journal) = &mut self.journal {
            journal.forget();
        }
    }

    fn store(&mut self) -> Result<&mut RestoredStore<E>, String> {
        let missing = "a partition comes before the number of partitions";
        self.store.as_mut().ok_or_else(|| missing.to_owned())
    }
}

impl<E: Exportable, F: EngineFactory<E>> Restore for RestoredServer<E, F> {
    fn metadata(&mut self, metadata: &[u8]) -> Result<(), String> {
        let identity = Identity::decode(metadata).map_err(|error| error.to_string())?;
        if self.store.is_none() && identity.partitions > 0 {
            self.store = Some(RestoredStore::new(&self.new_engine, identity.partitions));
        }
        self.identity = Some(identity);
        Ok(())
    }

    fn begin(&mut self, group: u32) -> Result<(), String> {
        if is_directory(group) {
            self.directory_import.clear();
            return Ok(());
        }
        let store = self.store()?;
        let (partition, _) = store.place(group);
        let import = ReplicaImport::begin(Arc::clone(&store.engine), store.slots.spare(partition));
        store.imports.insert(group, import);
        Ok(())
    }

    fn chunk(&mut self, group: u32, chunk: Bytes) -> Result<(), String> {
        if is_directory(group) {
            self.directory_import.extend_from_slice(&chunk);
            return Ok(());
        }
        let import = self.store()?.imports.get_mut(&group);
        let import = import.ok_or("a chunk of no state")?;
        import.take(&chunk).map_err(|error| error.to_string())
    }

    fn install(&mut self, group: u32) -> Result<(), String> {
        if is_directory(group) {
            let directory = Directory::decode(&self.directory_import);
            self.directory = directory.map_err(|error| error.to_string())?;
            self.directory_group = group;
            return Ok(());
        }
        let store = self.store()?;
        let import = store
            .imports
            .remove(&group)
            .ok_or("a state without chunks")?;
        let replica = import.finish().map_err(|error| error.to_string())?;
        let (partition, _) = store.place(group);
        store.replicas.insert(partition, (group, replica));
        store.engine.clear(store.slots.swap(partition));
        Ok(())
    }

    fn apply(&mut self, group: u32, entry: CommittedEntry<()>) -> Result<(), String> {
        let proposals = entry.proposals.iter().map(|proposal| &proposal.bytes[..]);
        if is_directory(group) {
            for bytes in proposals {
                // The proposer was answered before the restart, or is gone.
                let _reply = directory_after(&mut self.directory, bytes);
            }
            return Ok(());
        }
        let store = self.store()?;
        let (partition, slot) = store.place(group);
        let new = || (group, Replica::new(Arc::clone(&store.engine), slot));
        let (_, replica) = store.replicas.entry(partition).or_insert_with(new);
        let applied = replica.apply(entry.index, entry.time_millis, proposals, |_, _| {});
        applied.map_err(|fault| fault.to_string())
    }

    fn forget(&mut self, group: u32) {
        if is_directory(group) {
            // A later incarnation may have replaced it already.
            if self.directory_group == group {
                self.directory = Directory::default();
            }
        } else if let Some(store) = &mut self.store {
            if let Some(import) = store.imports.remove(&group) {
                import.abandon();
            }
            let (partition, slot) = store.place(group);
            // A later incarnation may have replaced it already.
            let is_there = |(there, _): &(u32, _)| *there == group;
            if store.replicas.get(&partition).is_some_and(is_there) {
                store.replicas.remove(&partition);
                store.engine.clear(slot);
            }
        }
    }
}

fn is_directory(group: u32) -> bool {
    incarnation::of_directory(group).is_some()
}

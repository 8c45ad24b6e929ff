//! What a worker measures of a cluster beside operations: retries, pauses and the freshness of answers. And how many operations
//! fit a group.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use batchkv_client::Reads;
use batchkv_client::internal::cluster::partition_group::Sending;
use batchkv_client::internal::routing_table::RoutingTable;
use batchkv_protocol::Freshness;
use batchkv_protocol::request::GROUP_BYTES_MAX;
use batchkv_report::measurement::cluster::{Retries, Staleness, Trouble};
use batchkv_report::measurement::cluster_figures::ClusterFigures;
use batchkv_report::measurement::counts::Account;
use batchkv_workload::{Kind, Spec};

use crate::command::consistency_levels::ConsistencyLevels;
use crate::load::server_registry::ServerRegistry;
use crate::load::step::StepKind;
use crate::load::update_state::{HEAD_BYTES, HEAD_BYTES_MAX};

/// Time limit for a group to be settled, from the moment that it could be sent first.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
/// The same for a group of the load, which the run needs. Partitions remember its client for twice as long.
pub(super) const LOAD_DEADLINE: Duration = Duration::from_secs(60);
/// Tag, and the length of a key.
const KEY_FRAMING_BYTES: usize = 2;
/// The length of a value.
const VALUE_FRAMING_BYTES: usize = 5;

/// A partition of a cluster has one buffer for operations that write, and one for reads, which need no log.
pub(super) const WAYS: usize = 2;

/// Where a cluster's operations of `partition` go, of all destinations. Both halves of a read-modify-write go the same way.
#[inline(always)]
pub(super) fn destination(partition: u32, kind: StepKind) -> usize {
    partition as usize * WAYS
        + usize::from(!matches!(
            kind,
            StepKind::Get
                | StepKind::Scan
                | StepKind::VersionedGet
                | StepKind::CounterGet
                | StepKind::LeftoverGet
                | StepKind::SurveyGet
        ))
}

/// A worker's view of a cluster.
#[derive(Debug)]
pub(super) struct ClusterStats {
    registry: Arc<ServerRegistry>,
    /// The place of each connection's server.
    places: RefCell<Vec<usize>>,
    /// Groups that were sent.
    groups: Cell<u64>,
    /// What it took to get answers: since the first request, and in the present second.
    total: Cell<Trouble>,
    second: Cell<Trouble>,
    pub(super) levels: ConsistencyLevels,
    /// Whether reads go to the leader, whatever the level says.
    reads_new: Cell<bool>,
    staleness: RefCell<Staleness>,
    /// The longest put of the workload, in bytes of a group.
    put_bytes_max: usize,
    /// What a get takes beside its key. The fills that follow a group must fit one group, too.
    get_bytes: usize,
    /// Bytes from which on a buffer cannot take another operation; `None` if no group can take one.
    full_bytes: Option<usize>,
}

impl ClusterStats {
    /// The cluster of the servers in `registry`, asked for `levels`.
    pub(super) fn new(
        registry: Arc<ServerRegistry>,
        levels: ConsistencyLevels,
        spec: &Spec,
        is_cache: bool,
    ) -> Self {
        let key_bytes = KEY_FRAMING_BYTES + spec.keys().key_bytes_max();
        let head_bytes = usize::from(spec.needs_updates()) * HEAD_BYTES_MAX;
        let put_bytes_max =
            key_bytes + head_bytes + VALUE_FRAMING_BYTES + spec.value_sizes().bytes_max();
        // Both halves of a read-modify-write go into the same group.
        let pair = spec.mix().share(Kind::ReadModifyWrite) > 0.0;
        let next_bytes = put_bytes_max + usize::from(pair) * key_bytes;
        Self {
            registry,
            places: RefCell::default(),
            groups: Cell::default(),
            total: Cell::default(),
            second: Cell::default(),
            levels,
            reads_new: Cell::new(false),
            staleness: RefCell::default(),
            put_bytes_max,
            get_bytes: KEY_FRAMING_BYTES + usize::from(is_cache) * (put_bytes_max - key_bytes),
            full_bytes: GROUP_BYTES_MAX.checked_sub(next_bytes),
        }
    }

    /// Whether an operation of the workload fits a group beside others, as both halves of a read-modify-write must.
    pub(super) fn fits_a_group(&self) -> bool {
        self.full_bytes.is_some()
    }

    /// What a step takes in a group at most, in bytes.
    #[inline]
    pub(super) fn step_bytes(&self, kind: StepKind, key_bytes: usize) -> usize {
        match kind {
            StepKind::Get
            | StepKind::ModifyGet
            | StepKind::Delete
            | StepKind::Scan
            | StepKind::CounterGet
            | StepKind::LeftoverGet
            | StepKind::SurveyGet => self.get_bytes + key_bytes,
            StepKind::Increment => KEY_FRAMING_BYTES + key_bytes + VALUE_FRAMING_BYTES + HEAD_BYTES,
            // The conditional puts that follow a group must fit one group, too.
            StepKind::VersionedGet
            | StepKind::ConditionalPut
            | StepKind::Update
            | StepKind::Insert
            | StepKind::ModifyPut
            | StepKind::Load => self.put_bytes_max,
        }
    }

    /// Whether steps of so many bytes are so long that no further operation fits.
    #[inline]
    pub(super) fn is_full(&self, bytes: usize) -> bool {
        bytes > self.full_bytes.unwrap_or(0)
    }

    /// The capacity to ask for, in bytes, for a group of so many steps.
    pub(super) fn group_bytes(&self, steps: usize) -> usize {
        match steps {
            // It may be longer than any group of several.
            1 => self.put_bytes_max,
            _ => GROUP_BYTES_MAX,
        }
    }

    /// Counts a group that is about to be sent. Returns the place of its server.
    pub(super) fn sent(&self, sending: Sending, routes: &RoutingTable) -> usize {
        match sending.is_resent {
            false => self.groups.set(self.groups.get() + 1),
            true => self.count(&Trouble {
                resent: 1,
                redirected: sending.is_redirected.into(),
                ..Trouble::default()
            }),
        }
        let mut places = self.places.borrow_mut();
        // Connections are numbered in the order of their first use.
        if sending.connection == places.len() {
            places.push(self.place(sending.server, routes));
        }
        places[sending.connection]
    }

    fn place(&self, server: u32, routes: &RoutingTable) -> usize {
        let known = self.registry.place(server);
        known.unwrap_or_else(|| {
            // Only maps say where servers are, so it is there now.
            self.registry.named(&routes.servers());
            self.registry.place(server).unwrap_or(0)
        })
    }

    /// The place of each connection's server.
    pub(super) fn places(&self) -> Vec<usize> {
        self.places.borrow().clone()
    }

    /// Which replicas may answer groups without writes.
    pub(super) fn reads(&self) -> Reads {
        match self.reads_new.get() {
            true => Reads::Linearizable,
            false => self.levels.reads,
        }
    }

    /// Whether reads from now on must return the newest values. An audit checks the cluster, not some replica.
    pub(super) fn read_new(&self, reads_new: bool) {
        self.reads_new.set(reads_new);
    }

    /// Registers the freshness of answers.
    pub(super) fn fresh(&self, freshness: Freshness, operations: u64) {
        if freshness.behind > 0 {
            self.count(&Trouble {
                stale: operations,
                ..Trouble::default()
            });
        }
        self.staleness.borrow_mut().note(freshness, operations);
    }

    /// Counts what it takes to get answers.
    pub(super) fn count(&self, more: &Trouble) {
        for sum in [&self.total, &self.second] {
            let mut trouble = sum.get();
            trouble.add(more);
            sum.set(trouble);
        }
    }

    /// What it took since the last call.
    pub(super) fn take_trouble(&self) -> Trouble {
        self.second.take()
    }

    /// The worker's part of the run's figures; `accounts` are those of its connections.
    pub(super) fn figures(&self, accounts: &[(usize, Account)]) -> ClusterFigures {
        let (total, reads_any) = (self.total.get(), self.levels.reads == Reads::Any);
        ClusterFigures {
            retries: Retries {
                groups: self.groups.get(),
                resent: total.resent,
                redirected: total.redirected,
                longest_pause_secs: total.longest_pause_millis as f64 / 1e3,
            },
            connections_lost: accounts.iter().filter(|(_, it)| it.is_lost).count() as u64,
            staleness: reads_any.then(|| self.staleness.take()),
            ..ClusterFigures::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use batchkv_workload::{KeyBuf, KeyStyle, Options};
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn cluster(options: Options) -> ClusterStats {
        let registry = Arc::new(ServerRegistry::new(&[]));
        ClusterStats::new(
            registry,
            ConsistencyLevels::default(),
            &Spec::new(options).unwrap(),
            false,
        )
    }

    proptest! {
        /// Whatever operations come, what was asked for until a buffer is full fits a group, a pair more as well.
        #[test]
        fn a_full_buffer_fits_a_group(
            puts in vec(any::<bool>(), 1..2000),
            value_bytes in 1..15_000_usize,
            pairs in any::<bool>(),
        ) {
            let mix = ["read=0.5,update=0.5", "read=0.5,rmw=0.5"][usize::from(pairs)];
            let cluster = cluster(Options {
                mix: Some(mix.parse().unwrap()),
                value_sizes: value_bytes.to_string().parse().unwrap(),
                key_style: KeyStyle::User,
                ..Options::default()
            });
            let key_bytes = KeyBuf::new(KeyStyle::User, 1).as_bytes().len();
            let (get, put) = (StepKind::Get, StepKind::Update);
            let mut bytes = 0;
            for is_put in puts {
                if is_put && pairs {
                    bytes += cluster.step_bytes(get, key_bytes);
                }
                bytes += cluster.step_bytes(if is_put { put } else { get }, key_bytes);
                prop_assert!(bytes <= GROUP_BYTES_MAX);
                if cluster.is_full(bytes) {
                    break;
                }
            }
        }
    }
}

//! Earlier names of this crate's items, so that programs that use them still compile.

use crate::node::{Node, OwnershipListener, StartError};
use crate::replica::ReplicaFault;
use crate::state_machines::ProposalContext;
use crate::{Directory, GroupRefusal, Replica};
use batchkv_store::Exportable;
use std::sync::Arc;

#[expect(non_upper_case_globals, reason = "it stands for an earlier variant")]
impl GroupRefusal {
    /// Earlier name of [`SessionExpired`](Self::SessionExpired).
    #[doc(hidden)]
    pub const StreamExpired: Self = Self::SessionExpired;
}

#[expect(non_upper_case_globals, reason = "it stands for an earlier variant")]
impl ReplicaFault {
    /// Earlier name of [`Superseded`](Self::Superseded).
    #[doc(hidden)]
    pub const BegunAnew: Self = Self::Superseded;
}

impl Directory {
    /// Earlier name of [`reincarnated`](Self::reincarnated).
    #[doc(hidden)]
    pub fn begun_anew(&self) -> Self {
        self.reincarnated()
    }
}

impl<E: Exportable> Replica<E> {
    /// Earlier name of [`reincarnate`](Self::reincarnate).
    #[doc(hidden)]
    pub fn begin_anew(&mut self, incarnation: u64) -> Self {
        self.reincarnate(incarnation, 0)
    }
}

impl<E: Exportable> Replica<E> {
    /// Earlier name of [`is_falling_behind`](Self::is_falling_behind).
    #[doc(hidden)]
    pub fn is_pressed(&self, id: crate::replica::SnapshotId) -> bool {
        self.is_falling_behind(id)
    }
}

impl StartError {
    /// Earlier name of [`is_transient`](Self::is_transient).
    #[doc(hidden)]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Earlier name of [`set_ownership_listener`](Self::set_ownership_listener).
    #[doc(hidden)]
    pub fn tell(&self, owners: Arc<dyn OwnershipListener>) {
        self.set_ownership_listener(owners)
    }
}

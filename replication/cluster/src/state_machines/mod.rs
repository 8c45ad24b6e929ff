//! Adapters that let consensus apply entries to the crate's state machines, and the worker threads that do the work.
//!
//! A node's consensus thread passes a partition's entries to the one worker that the partition belongs to. While it waits for the
//! answers, it continues with other groups. It applies only short entries itself, if that worker is idle.

mod directory;
mod import_memory;
mod import_resources;
mod inline_apply;
mod partition;
mod partition_size;
mod partition_slots;
mod proposal_context;
mod snapshot_admission;
mod worker_state;
#[cfg_attr(feature = "simulation", path = "workers_simulation.rs")]
mod workers;

pub use self::directory::DirectoryMachine;
pub(crate) use self::directory::DirectoryReceiver;
pub(crate) use self::directory::directory_after;
pub(crate) use self::import_memory::ImportMemory;
pub use self::import_resources::ContainerMemory;
pub(crate) use self::import_resources::ImportResources;
pub(crate) use self::partition::PartitionSnapshot;
pub use self::partition::{PartitionMachine, PartitionView};
pub use self::partition_slots::PartitionSlots;
pub use self::proposal_context::{AppliedPosition, ProposalContext};
pub(crate) use self::snapshot_admission::PartitionFacts;
pub use self::workers::Workers;

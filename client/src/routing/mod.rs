//! Decides which server gets which operation, and sends batches to servers outside a cluster.

pub(crate) mod at_most_once;
pub mod grouping;
pub mod host_checks;
pub(crate) mod routed_operation;
pub(crate) mod router;
pub mod routing_table;

//! The recorded operations of a run: their file, the check of linearizability, and the audit for lost writes.

pub mod audit;
pub mod history_row;
pub mod increments;
pub mod linearizability;
pub mod value;

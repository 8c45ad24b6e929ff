//! The recorded operations of a run: their file, the check of linearizability, the audit for lost writes, and the reads
//! of members.

pub mod audit;
pub mod history_row;
pub mod increments;
pub mod linearizability;
pub mod member_reads;
mod record_history;
pub mod value;
pub mod violation;

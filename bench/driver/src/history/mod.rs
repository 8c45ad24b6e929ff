//! What a worker records of its operations, for the check of linearizability and the audit.

pub(crate) mod read_sample;
pub(crate) mod recorder;
pub(crate) mod unsettled_loads;
pub(crate) mod write_log;
pub(crate) mod write_watermarks;

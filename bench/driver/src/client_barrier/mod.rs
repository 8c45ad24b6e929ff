//! Synchronises the clients of a run.

pub(crate) mod barrier;

//! A set of futures of one type that a single task awaits together.

pub(crate) use batchkv_retry::FutureSet;

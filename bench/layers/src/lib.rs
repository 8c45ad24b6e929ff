//! The parts that the program `batchkv-bench` and the benchmarks in `benches/` share: the standard job, and the layers that
//! it passes through.

pub mod codec_cost;
pub mod session_harness;
pub mod standard_job;

//! What is made of a load: the results of a run, their files, the verdict, and the summary for people. It knows neither
//! sockets nor the client library: numbers go in, and files come out.
//!
//! ```text
//! terminal/      the printed summary
//! analysis/      the merge of several clients, the bottleneck, and advice
//! formats/       a run's files
//! verdict/       the rules that decide whether a run is valid
//! history/       recorded operations, the check of linearizability, the audit for lost writes
//! measurement/   data types: counts, latencies, clocks
//! text           numbers as text
//! ```
//!
//! The program code of each folder uses only the folders below it.
//!
//! This crate is internal to batchkv, and its interface may change in any version.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    reason = "only the load driver uses this crate, and the names of figures say what they are"
)]

pub mod analysis;
pub mod formats;
pub mod history;
pub mod measurement;
pub mod terminal;
pub mod text;
pub mod verdict;

//! What is made of a load: the results of a run, their files, the verdict, and the summary for people. It knows neither
//! sockets nor the client library: numbers go in, and files come out.
//!
//! ```text
//! files/         a run's files and their merge; the printed summary
//!  |  verdict/      the rules that decide whether a run is valid
//!  |  history/      recorded operations, the check of linearizability, the audit for lost writes
//!  '> measurement/  data types: counts, latencies, clocks
//! text           numbers as text
//! ```
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    reason = "only the load driver uses this crate, and the names of figures say what they are"
)]

pub mod files;
pub mod history;
pub mod measurement;
pub mod text;
pub mod verdict;

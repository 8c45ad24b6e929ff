//! Compares a replica with a model, with copies during writes, on each engine.

mod cases;
mod copied_replica;
mod history;
mod model;
mod snapshots;

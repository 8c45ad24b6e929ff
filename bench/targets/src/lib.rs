//! Other stores for the load driver, which itself speaks only the protocol of batchkv.
//!
//! ```text
//!  driver --- request frames --> relay --- commands --> store        one relay for each connection of the driver
//!         <--- answer frames ---       <--- replies ---
//! ```
//!
//! - `target`: the interface for the driver, which gives it `run_settings`. Each shard is a target of its own.
//! - `session`: says hello to the driver, and reports the store's status.
//! - `relay`: translates operations and answers, and moves the bytes. It follows a store that moves its keys.
//! - `regrouping`: sorts operations for multi-key commands. `held_answers` keeps the answers until they are due.
//! - `address`: `redis://127.0.0.1:6379`. `access` connects to its `endpoint`, again after a failover, and finds
//!   out which optional commands the store takes. It also chooses among the members of a replicated store.
//! - `fault_plan`: the times at which a silent member is left.
//!   `single_commands` serves the checks of a store, and the readers of members.
//! - `contract`: tries the rules that a store must keep, and explains a breach. `options` lift some of these rules.
//!   `features` finds the optional parts that a store lacks.
//! - `store`: what the file of a store provides. `stores` has these files, and their list.
//!   `text` has what their protocols share, and `traffic` counts their bytes.
//!
//! A relay runs in the task of the driver's connection, behind a `pipe` in memory. So the driver's checks of its own load include it.
//!
//! This crate is internal to batchkv, and its interface may change in any version.
#![forbid(unsafe_code)]

mod access;
mod address;
mod contents;
mod contract;
mod control_frames;
mod endpoint;
mod fault_plan;
mod features;
mod held_answers;
mod options;
mod pipe;
mod regrouping;
mod relay;
mod run_settings;
mod session;
mod single_commands;
mod store;
mod stores;
mod target;
mod text;
pub mod traffic;
mod update;

pub use access::FAILOVER_TIME;
pub use address::StoreAddress;
pub use contents::{CacheUsage, Contents, SampledRecord};
pub use contract::{Diagnosis, Occasion};
pub use fault_plan::{FaultPlan, RECOVERY_TIME, SILENCE_LIMIT};
pub use pipe::MemberInUse;
pub use run_settings::RunSettings;
pub use single_commands::{MemberConnection, SingleAnswer};
pub use store::Fault;
pub use target::Target;

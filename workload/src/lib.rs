//! The workload of batchkv: the operations, their keys and values, and the checks of the answers.
//!
//! The crate is pure: it has no I/O, clock or threads, and does not depend on the protocol or a server. Everything follows from
//! a [`Spec`] and a seed, with the same bits on every machine.
//!
//! ```text
//! Options --Spec::new--> Spec --+--> LoadOrder ------> record          (load)
//!  (typed)            (valid)   +--> Stream::next ---> kind, record    (run)
//!                                        ^ Inserts (per worker)
//! record --KeyFormat--> key --values::write--> value ...answer... values::check --> Stamp
//!                                                     StaleReadDetector (a word a record) <---+
//! ```
//!
//! Start reading at [`spec`] (the options), then `chooser` (the choice of records), `stream` (the hot loop) and [`zipf`]
//! (its core, which samples the distributions of [`distribution`]). No two modules use each other; all use `error`.
//!
//! - Checks of answers: [`values`], `stale_reads` and [`presence`]. [`history`] checks all operations on a key of the
//!   [`watchlist`].
//! - Division among workers: `load` and `inserts` define which worker writes which record.
//! - Form of operations: [`keys`] turns records into keys, which may begin with a [`key_prefix`]. [`scans`] defines
//!   the lengths of scans. Increments change [`counters`]. A [`ValueFormat`] can make values printable.
//! - Comparison of runs: [`expected`] computes the share of operations for each part of the keys. [`mod@fingerprint`] tells
//!   whether two runs have the same workload.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

mod alias;
mod chooser;
pub mod counters;
pub mod distribution;
mod error;
pub mod expected;
pub mod fingerprint;
mod formatted_keys;
mod hash;
pub mod history;
mod inserts;
pub mod key_prefix;
pub mod keys;
mod load;
mod mix;
pub mod permutation;
pub mod presence;
pub mod random;
pub mod scans;
pub mod sizes;
pub mod skew;
pub mod spec;
mod stale_reads;
mod stream;
mod value_format;
pub mod values;
pub mod watchlist;
mod word_table;
mod worker_position;
pub mod zipf;

pub use chooser::ChooserName;
pub use error::SpecError;
pub use expected::expected_shares;
pub use fingerprint::fingerprint;
pub use formatted_keys::{FormattedKey, FormattedKeys};
pub use inserts::Inserts;
pub use key_prefix::KeyPrefix;
pub use keys::{KeyBuf, KeyFormat, KeyStyle, RecordKey};
pub use load::LoadOrder;
pub use mix::{Kind, Mix};
pub use presence::{Certainty, Presence};
pub use sizes::ValueSizes;
pub use skew::{Bucket, SkewSample};
pub use spec::{Options, Spec, Workload};
pub use stale_reads::{Floor, StaleReadDetector, Ticket};
pub use stream::{Identity, Operation, Phase, Stream};
pub use value_format::ValueFormat;
pub use values::{Stamp, ValueFault, Writer};
pub use watchlist::WatchList;
pub use worker_position::WorkerPosition;

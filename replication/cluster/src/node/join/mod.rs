//! How a server becomes a member: it returns under its old id, joins a cluster, or founds one.
//!
//! ```text
//!  other servers --> prejoin_listener -- request -->  candidate  <-- round, time -- driver --> requests --> seeds
//!                                     <-- answer ---  (no I/O)   --- decision ---->
//! ```
//!
//! [`candidate`] is the state machine, and has the rules of founding. [`round`] and [`survey`] evaluate the answers to a new
//! and to a returning server. These three have no sockets and read no clock. [`founding`] continues once the founder is a
//! member: it decides when, and with which voters, the partitions begin.

mod candidate;
pub(super) mod driver;
mod founding;
mod prejoin_listener;
pub(super) mod requests;
mod round;
pub(super) mod survey;

//! Read indexes for many groups at once, on leaders and followers. One message per peer asks for the state of all groups.
//!
//! ```text
//!  ReadPoller::read_points, any thread -> a round of waiting reads -> one poll per peer -> reports -> `confirm` for each group
//! ```
//!
//! A leader's commit index is a read index if these hold. None of them needs a clock.
//!
//! 1. Each report was made after the read arrived.
//! 2. A majority of each set of voters reports the leader's term. So no later leader had committed anything before the read.
//! 3. The commit index is of the leader's own term, so it covers all that earlier leaders have committed.
//! 4. The leader reports a commit index before any member can apply it. So it covers all that other reads have seen.
//!
//! A read asks only as many peers as a majority needs. If one of them is late, it asks the next, and later reads prefer that one.
//! Each peer has one poll in flight. A silent peer delays a read for a few milliseconds, unless the read needs its report.

mod confirm;
mod peer_choice;
mod poller;
pub(crate) mod report;

pub use poller::ReadPoller;

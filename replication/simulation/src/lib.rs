//! Replaces the operating system where whole servers run in one thread. It is only built with the feature `simulation`.
//!
//! ```text
//!  product code ----> its one module for the system ---->  sockets, files, threads, the system's randomness
//!                                  |  with the feature
//!                                  '------------------->  net (streams), disk, clock, tasks, random
//! ```
//!
//! A thread has one simulated world at a time. [`begin`] creates it from a seed, and all its randomness comes from that seed.
//! Time is tokio's paused clock. [`mutant`] has deliberate faults that tests must detect.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

pub mod answer_mutant;
pub mod budget_mutant;
pub mod clock;
pub mod disk;
pub mod mutant;
pub mod net;

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::time::Duration;

thread_local! {
    static RANDOM: RefCell<Xoshiro256PlusPlus> = RefCell::new(Xoshiro256PlusPlus::seed_from_u64(0));
    static HAS_STALLS: Cell<bool> = const { Cell::new(true) };
}

/// Resets this thread's simulated world: its random numbers, a network without listeners and faults, and no disks.
pub fn begin(seed: u64, mutant: Option<mutant::Mutant>) {
    RANDOM.set(Xoshiro256PlusPlus::seed_from_u64(seed));
    HAS_STALLS.set(true);
    mutant::choose(mutant);
    answer_mutant::choose(None);
    budget_mutant::choose(None);
    net::begin();
    disk::begin();
    clock::begin();
}

/// Returns the next random number of this thread's world.
#[must_use]
pub fn random() -> u64 {
    RANDOM.with_borrow_mut(Xoshiro256PlusPlus::next_u64)
}

/// Returns a random number below `n`, which must not be 0.
#[must_use]
pub fn below(n: u64) -> u64 {
    random() % n
}

/// Returns a random duration of at most `longest`.
#[must_use]
pub fn up_to(longest: Duration) -> Duration {
    Duration::from_micros(below(longest.as_micros() as u64 + 1))
}

/// Simulates a thread that gets no core for a while: one in `one_in` calls sleeps for up to `longest`.
pub async fn stall(one_in: u64, longest: Duration) {
    if HAS_STALLS.get() && below(one_in) == 0 {
        tokio::time::sleep(up_to(longest)).await;
    }
}

/// From now on no thread of this world [stalls](stall), so that a test can check a bound that delays would break.
pub fn end_stalls() {
    HAS_STALLS.set(false);
}

//! The wall clocks of simulated machines. Each differs from the true time by an offset that the test sets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The true time at the first look at a clock, in milliseconds since 1970.
const FIRST_MILLIS: u64 = 1_800_000_000_000;

thread_local! {
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    static OFFSETS: RefCell<BTreeMap<u64, i64>> = const { RefCell::new(BTreeMap::new()) };
}

pub(crate) fn begin() {
    BEGAN.take();
    OFFSETS.take();
}

/// The true time, in milliseconds since 1970.
#[must_use]
pub fn true_millis() -> u64 {
    let began = BEGAN.get().unwrap_or_else(Instant::now);
    BEGAN.set(Some(began));
    FIRST_MILLIS + began.elapsed().as_millis() as u64
}

/// The time by a machine's clock, in milliseconds since 1970.
#[must_use]
pub fn millis(machine: u64) -> u64 {
    let offset = OFFSETS.with_borrow(|all| all.get(&machine).copied());
    true_millis().saturating_add_signed(offset.unwrap_or(0))
}

/// Sets a machine's clock this far ahead of the true time.
pub fn set_offset(machine: u64, millis: i64) {
    OFFSETS.with_borrow_mut(|all| all.insert(machine, millis));
}

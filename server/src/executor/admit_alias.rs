//! `Executor::admit` has the alias `rule`. Executors implement either name and callers use either, so each defaults to the other.
//! The compiler cannot require one of two methods.

use std::cell::Cell;

/// Executors that wrap each other nest their calls, but never this deeply.
const DEPTH_MAX: u32 = 32;

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Calls `admit` for the alias.
///
/// # Panics
/// If the executor implements neither name. Its stack would overflow otherwise.
pub(super) fn without_recursion<T>(admit: impl FnOnce() -> T) -> T {
    let depth = DEPTH.get();
    assert!(depth < DEPTH_MAX, "an Executor must implement `admit`");
    let _restore = RestoreDepth(depth);
    DEPTH.set(depth + 1);
    admit()
}

struct RestoreDepth(u32);

impl Drop for RestoreDepth {
    fn drop(&mut self) {
        DEPTH.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nest(calls: u32) -> u32 {
        match calls {
            0 => 0,
            _ => without_recursion(|| nest(calls - 1)) + 1,
        }
    }

    #[test]
    fn only_endless_calls_panic_and_the_thread_stays_usable() {
        let panic = std::panic::catch_unwind(|| nest(u32::MAX)).unwrap_err();
        assert!(panic.downcast_ref::<&str>().unwrap().contains("`admit`"));
        assert_eq!(nest(DEPTH_MAX), DEPTH_MAX);
    }
}

//! Summarises the lengths of values as a set of size classes, like those of memcached. Clients exchange such a set as one number.

/// Each class is this much larger than the previous one, as with memcached's default.
pub(crate) const GROWTH_FACTOR: f64 = 1.25;
/// The memory that a store needs for a record besides its key and value. Redis needs up to this much, and memcached less.
pub(crate) const OVERHEAD_BYTES: f64 = 100.0;

/// Bit `n` is set if the set has class `n`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SizeClasses(pub(crate) u64);

impl SizeClasses {
    /// The classes of all lengths between these two.
    pub(crate) fn between(bytes_min: usize, bytes_max: usize) -> Self {
        Self(
            (class(bytes_min)..=class(bytes_max))
                .map(|it| 1 << it)
                .sum(),
        )
    }

    pub(super) fn insert(&mut self, value_bytes: usize) {
        self.0 |= 1 << class(value_bytes);
    }

    pub(crate) fn count_missing_from(self, other: Self) -> u32 {
        (self.0 & !other.0).count_ones()
    }

    /// An upper bound on the lengths in the set, or 0 if the set is empty.
    pub(crate) fn bytes_max(self) -> f64 {
        let first_unused_class = u64::BITS - self.0.leading_zeros();
        OVERHEAD_BYTES * (GROWTH_FACTOR.powf(first_unused_class.into()) - 1.0)
    }
}

fn class(value_bytes: usize) -> u32 {
    let class = (1.0 + value_bytes as f64 / OVERHEAD_BYTES).log(GROWTH_FACTOR);
    (class as u32).min(u64::BITS - 1)
}

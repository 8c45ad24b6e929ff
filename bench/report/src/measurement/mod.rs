//! Data types of a measurement: counts and times. The workers, the verdict and the result files use them.

pub mod clock_offset;
pub mod cluster;
pub mod cluster_figures;
pub mod counts;
pub mod latency;
pub mod pauses;
pub(crate) mod statistics;

/// Adds the named fields of one value to those of another.
macro_rules! add_fields {
    ($sum:ident, $other:ident: $($field:ident)+) => { $($sum.$field += $other.$field;)+ };
}
pub(crate) use add_fields;

/// Adds one list of counts to another, which becomes as long as the longer one.
pub fn add_each(sum: &mut Vec<u64>, counts: &[u64]) {
    sum.resize(sum.len().max(counts.len()), 0);
    for (sum, count) in sum.iter_mut().zip(counts) {
        *sum += count;
    }
}

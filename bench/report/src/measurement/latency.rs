//! Latencies of operations: in total, in parts, and by kind of operation.
//!
//! ```text
//! generated ---- fill ----> batch ready ---- queue ----> frame written ---- service ----> answer decoded
//!     +------------------------------------ total --------------------------------------------+
//! service = server (from reading the frame to finishing its answers; servers report it with each frame of answers)
//!         + network (the rest, both ways)
//! ```
//!
//! A batch is ready when it is full, or when its oldest operation has waited long enough. Operations can still join a ready
//! batch that waits to be sent. They have no fill time, and their queue time begins when they join.
//!
//! An operation that a closed loop prepares while its window is full counts as generated when that window gets a free slot.
//!
//! The operations of an open loop are generated at the time of their arrival by the schedule. So their total is the response
//! time, and their service is the service time.

use std::time::{Duration, Instant};

use batchkv_workload::Kind;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2Serializer};
use serde::{Deserialize, Serialize};

/// The longest latency that is distinguished from longer ones, in nanoseconds: ten minutes.
const LATENCY_NANOS_MAX: u64 = 600_000_000_000;

/// A part of an operation's latency, or all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LatencyPart {
    /// From the generation of the operation to the decoding of its answer.
    Total,
    /// Until the batch was ready: full, or its oldest operation had waited long enough.
    Fill,
    /// From there until the frame was written. It includes the wait for the window and for a connection.
    Queue,
    /// From there until the answer was decoded: network and server.
    Service,
    /// The server's part of the service time, if the server reports it.
    Server,
    /// The rest of the service time.
    Network,
}

impl LatencyPart {
    pub(crate) const ALL: [Self; 6] = [
        Self::Total,
        Self::Fill,
        Self::Queue,
        Self::Service,
        Self::Server,
        Self::Network,
    ];

    /// Whether the part is known only if the servers report their time.
    pub(crate) fn is_told(self) -> bool {
        matches!(self, Self::Server | Self::Network)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Total => "total",
            Self::Fill => "fill",
            Self::Queue => "queue",
            Self::Service => "service",
            Self::Server => "server",
            Self::Network => "network",
        }
    }

    /// The total and the service, which stand side by side, are exact to 0.1 %.
    /// The other parts are exact to 1 %, which takes an eighth of the memory.
    fn significant_digits(self) -> u8 {
        match self {
            Self::Total | Self::Service => 3,
            _ => 2,
        }
    }

    /// Converts a histogram to this driver's bounds, so that histograms with other bounds can be added and compared. Values
    /// beyond the greatest bucket count there.
    pub(crate) fn of_our_bounds(self, read: &Histogram<u64>) -> Histogram<u64> {
        let mut histogram = self.histogram();
        for bucket in read.iter_recorded() {
            histogram.saturating_record_n(bucket.value_iterated_to(), bucket.count_at_value());
        }
        histogram
    }

    /// An empty histogram for this part.
    pub(crate) fn histogram(self) -> Histogram<u64> {
        Histogram::new_with_bounds(1, LATENCY_NANOS_MAX, self.significant_digits())
            .expect("the bounds and digits are among the allowed ones")
    }
}

/// The instants that the operations of a frame share.
#[derive(Debug, Clone, Copy)]
pub struct FrameTimes {
    /// When the batch was full, or its oldest operation had waited long enough.
    pub ready: Instant,
    pub written: Instant,
    pub answered: Instant,
}

impl FrameTimes {
    /// The fill, queue and service times of an operation that was generated at `start`. Their sum is its total.
    pub fn parts(&self, start: Instant) -> [Duration; 3] {
        [
            self.ready.saturating_duration_since(start),
            self.written
                .saturating_duration_since(self.ready.max(start)),
            self.answered.saturating_duration_since(self.written),
        ]
    }
}

/// Latencies of operations and their parts, in nanoseconds.
#[derive(Debug, Clone)]
pub struct Latencies {
    parts: [Histogram<u64>; LatencyPart::ALL.len()],
    /// The total of each kind. An empty histogram counts as none.
    kinds: [Option<Histogram<u64>>; Kind::ALL.len()],
}

impl PartialEq for Latencies {
    fn eq(&self, other: &Self) -> bool {
        let is_equal = |kind| self.of_kind(kind) == other.of_kind(kind);
        self.parts == other.parts && Kind::ALL.into_iter().all(is_equal)
    }
}

/// The buckets of [`Latencies`] that have values. Adding them takes time only for these buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SparseLatencies {
    parts: [Buckets; LatencyPart::ALL.len()],
    kinds: [Buckets; Kind::ALL.len()],
}

/// Pairs of a value and its count.
type Buckets = Vec<(u64, u64)>;

/// Packed latencies, which take a few kilobytes instead of a megabyte. They are stored for each second.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PackedLatencies {
    parts: [Vec<u8>; LatencyPart::ALL.len()],
    kinds: [Vec<u8>; Kind::ALL.len()],
}

impl PackedLatencies {
    /// Whether the part has no values.
    pub(crate) fn is_empty(&self, part: LatencyPart) -> bool {
        self.parts[part as usize].is_empty()
    }

    /// The size in bytes.
    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.parts.iter().chain(&self.kinds).map(Vec::len).sum()
    }

    /// The original histogram of a part.
    pub(crate) fn histogram(&self, part: LatencyPart) -> Histogram<u64> {
        unpacked(&self.parts[part as usize], part).unwrap_or_else(|| part.histogram())
    }

    pub(crate) fn has_kind(&self, kind: Kind) -> bool {
        !self.kinds[kind as usize].is_empty()
    }

    /// See [`Latencies::of_kind`].
    pub(crate) fn of_kind(&self, kind: Kind) -> Option<Histogram<u64>> {
        unpacked(&self.kinds[kind as usize], LatencyPart::Total)
    }

    pub fn unpack(&self) -> Latencies {
        Latencies {
            parts: LatencyPart::ALL.map(|part| self.histogram(part)),
            kinds: Kind::ALL.map(|kind| self.of_kind(kind)),
        }
    }
}

fn unpacked(mut bytes: &[u8], part: LatencyPart) -> Option<Histogram<u64>> {
    if bytes.is_empty() {
        return None;
    }
    let read = Deserializer::new().deserialize(&mut bytes);
    Some(part.of_our_bounds(&read.expect("what was packed can be unpacked")))
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            parts: LatencyPart::ALL.map(LatencyPart::histogram),
            kinds: Default::default(),
        }
    }
}

impl Latencies {
    /// A placeholder without latencies, which takes hardly any memory.
    pub fn nothing() -> Self {
        let smallest = || Histogram::new_with_bounds(1, 2, 1);
        Self {
            parts: LatencyPart::ALL.map(|_| smallest().expect("these are the least bounds")),
            kinds: Default::default(),
        }
    }

    /// Removes all values, and keeps the memory.
    pub fn clear(&mut self) {
        for histogram in self.parts.iter_mut().chain(self.kinds.iter_mut().flatten()) {
            histogram.reset();
        }
    }

    pub fn of(&self, part: LatencyPart) -> &Histogram<u64> {
        &self.parts[part as usize]
    }

    /// Replaces the histogram of a part.
    pub(crate) fn set(&mut self, part: LatencyPart, histogram: Histogram<u64>) {
        self.parts[part as usize] = histogram;
    }

    /// Records the duration of a part for a number of operations.
    #[inline]
    pub fn record(&mut self, part: LatencyPart, took: Duration, operations: u64) {
        self.parts[part as usize].saturating_record_n(nanos(took), operations);
    }

    /// Records the total of operations under their kind. The caller also records it as [`LatencyPart::Total`].
    #[inline]
    pub fn record_kind(&mut self, kind: Kind, total: Duration, operations: u64) {
        if operations > 0 {
            self.of_kind_mut(kind)
                .saturating_record_n(nanos(total), operations);
        }
    }

    /// The totals of a kind; `None` if it has no operation.
    pub fn of_kind(&self, kind: Kind) -> Option<&Histogram<u64>> {
        let totals = self.kinds[kind as usize].as_ref();
        totals.filter(|totals| !totals.is_empty())
    }

    #[inline]
    fn of_kind_mut(&mut self, kind: Kind) -> &mut Histogram<u64> {
        self.kinds[kind as usize].get_or_insert_with(|| LatencyPart::Total.histogram())
    }

    pub(crate) fn add_kind(&mut self, kind: Kind, totals: &Histogram<u64>) {
        if !totals.is_empty() {
            *self.of_kind_mut(kind) += totals;
        }
    }

    pub fn pack(&self) -> PackedLatencies {
        let mut serializer = V2Serializer::new();
        let mut pack = |histogram: &Histogram<u64>| {
            let mut bytes = Vec::new();
            if !histogram.is_empty() {
                let written = serializer.serialize(histogram, &mut bytes);
                written
                    .expect("counts of operations fit the format, and a vector takes everything");
            }
            bytes
        };
        PackedLatencies {
            parts: self.parts.each_ref().map(&mut pack),
            kinds: Kind::ALL.map(|kind| self.of_kind(kind).map(&mut pack).unwrap_or_default()),
        }
    }

    /// Moves all values out, and keeps the memory.
    pub fn take_sparse(&mut self) -> SparseLatencies {
        let buckets = |histogram: &Histogram<u64>| -> Buckets {
            let recorded = histogram.iter_recorded();
            recorded
                .map(|it| (it.value_iterated_to(), it.count_at_value()))
                .collect()
        };
        let sparse = SparseLatencies {
            parts: self.parts.each_ref().map(buckets),
            kinds: Kind::ALL.map(|kind| self.of_kind(kind).map(buckets).unwrap_or_default()),
        };
        self.clear();
        sparse
    }

    /// As [`add`](Self::add).
    pub fn add_sparse(&mut self, other: &SparseLatencies) {
        for (sum, buckets) in self.parts.iter_mut().zip(&other.parts) {
            for &(value, count) in buckets {
                sum.saturating_record_n(value, count);
            }
        }
        for kind in Kind::ALL {
            for &(value, count) in &other.kinds[kind as usize] {
                self.of_kind_mut(kind).saturating_record_n(value, count);
            }
        }
    }

    /// Adds the other histograms, bucket by bucket.
    pub fn add(&mut self, other: &Self) {
        for (sum, other) in self.parts.iter_mut().zip(&other.parts) {
            *sum += other;
        }
        for kind in Kind::ALL {
            if let Some(totals) = other.of_kind(kind) {
                self.add_kind(kind, totals);
            }
        }
    }

    /// The mean and the percentiles of a part in microseconds; `None` when it has no values.
    pub(crate) fn micros(&self, part: LatencyPart) -> Option<LatencyMicros> {
        LatencyMicros::of(self.of(part))
    }
}

#[inline]
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Latencies in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LatencyMicros {
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
    pub p95: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
}

impl LatencyMicros {
    /// `None` for an empty histogram.
    pub(crate) fn of(histogram: &Histogram<u64>) -> Option<Self> {
        let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
        (!histogram.is_empty()).then(|| Self {
            mean: histogram.mean() / 1e3,
            p50: at(0.5),
            p90: at(0.9),
            p95: at(0.95),
            p99: at(0.99),
            p999: at(0.999),
            max: histogram.max() as f64 / 1e3,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_second_is_the_same_and_small() {
        let mut latencies = Latencies::default();
        for k in 0..2_000_u64 {
            for part in [LatencyPart::Total, LatencyPart::Fill, LatencyPart::Service] {
                latencies.record(part, Duration::from_nanos(50_000 + 997 * k), 40 + k % 7);
            }
        }
        latencies.record(LatencyPart::Total, Duration::from_secs(3_600), 1);
        let packed = latencies.pack();
        assert_eq!(packed.unpack(), latencies);
        assert!(packed.is_empty(LatencyPart::Server));
        assert!(packed.bytes() < 16 << 10, "{}", packed.bytes());
        assert_eq!(Latencies::default().pack().bytes(), 0);
    }

    #[test]
    fn cleared_latencies_equal_new_ones() {
        let mut latencies = Latencies::default();
        latencies.record(LatencyPart::Total, Duration::from_secs(1), 3);
        latencies.record_kind(Kind::Delete, Duration::from_secs(1), 3);
        latencies.clear();
        assert_eq!(latencies, Latencies::default());
        assert_eq!(latencies.of(LatencyPart::Total).max(), 0);
        assert_eq!(latencies.pack().bytes(), 0);
    }

    /// Arrivals every millisecond, batches of four, linger 10 ms. The next batch can be sent after 6 ms.
    #[test]
    fn the_parts_of_a_given_schedule() {
        let begin = Instant::now();
        let millis = |ms: u64| begin + Duration::from_millis(ms);
        let parts = |way: &FrameTimes, at: u64| way.parts(millis(at)).map(|part| part.as_millis());
        // The batch is full with the arrival at 3. It is sent at 6 and answered at 8.
        let full = FrameTimes {
            ready: millis(3),
            written: millis(6),
            answered: millis(8),
        };
        assert_eq!(parts(&full, 0), [3, 3, 2]);
        assert_eq!(parts(&full, 3), [0, 3, 2]);
        // The linger of the arrival at 0 ends at 10. The batch can be sent at 16, and includes the arrival at 12.
        let overdue = FrameTimes {
            ready: millis(10),
            written: millis(16),
            answered: millis(17),
        };
        assert_eq!(parts(&overdue, 0), [10, 6, 1]);
        assert_eq!(parts(&overdue, 12), [0, 4, 1]);
    }
}

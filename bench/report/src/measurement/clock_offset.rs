//! One time axis for all nodes of a run: the clock of client 0.
//!
//! Clocks are compared as in NTP. A node records when it sent a request and when the answer arrived; the other clock's reading
//! lies between the two. Of several readings the one with the shortest round trip counts. Half of that round trip is the bound
//! of its error.

use serde::{Deserialize, Serialize};

/// The number of readings in one comparison.
pub const READINGS: usize = 8;

/// The relation of another clock to this node's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Offset {
    /// Add this to this node's time to get the other clock's time.
    pub secs: f64,
    /// The error bound of the offset.
    pub bound_secs: f64,
}

/// The rate of another clock against this node's.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Rate {
    /// The seconds that it gains per second of this node's clock.
    pub(crate) gains: f64,
    /// The error bound of the rate.
    pub(crate) bound: f64,
}

impl Rate {
    /// The rate from two comparisons that are `secs` apart by this node's clock; `None` if they are too close together.
    pub fn between(first: Offset, last: Offset, secs: f64) -> Option<Self> {
        (secs > 0.0).then(|| Self {
            gains: (last.secs - first.secs) / secs,
            bound: (first.bound_secs + last.bound_secs) / secs,
        })
    }
}

impl Offset {
    /// The offset from one reading: when the request was sent, the other clock's time, and when the answer arrived.
    pub fn reading(asked_secs: f64, said_secs: f64, answered_secs: f64) -> Self {
        Self {
            secs: said_secs - (asked_secs + answered_secs) / 2.0,
            bound_secs: (answered_secs - asked_secs) / 2.0,
        }
    }

    /// The offset in whole nanoseconds.
    pub fn nanos(self) -> i64 {
        (self.secs * 1e9) as i64
    }

    /// The reading with the smallest error bound.
    pub fn best(readings: impl IntoIterator<Item = Self>) -> Option<Self> {
        let closer = |a: &Self, b: &Self| a.bound_secs.total_cmp(&b.bound_secs);
        readings.into_iter().min_by(closer)
    }

    /// This offset, with an error bound that covers a later one, because clocks drift.
    pub fn covering(self, later: Self) -> Self {
        let bound_secs = (later.secs - self.secs).abs() + later.bound_secs;
        Self {
            bound_secs: bound_secs.max(self.bound_secs),
            ..self
        }
    }

    /// Add this to the other clock's time to get a third clock's time, by way of this node's clock.
    pub fn back_to(self, third: Self) -> Self {
        Self {
            secs: third.secs - self.secs,
            bound_secs: third.bound_secs + self.bound_secs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_way_decides_and_bounds_the_error() {
        // The other clock is 100 s ahead, and its readings are taken at different points of the round trip.
        let readings = [
            (10.0, 110.9, 11.0),
            (20.0, 120.01, 20.04),
            (30.0, 130.0, 31.0),
        ];
        let offsets = readings.map(|(asked, said, came)| Offset::reading(asked, said, came));
        let best = Offset::best(offsets).unwrap();
        assert!((best.secs - 99.99).abs() < 1e-9 && (best.bound_secs - 0.02).abs() < 1e-9);
        assert!((best.secs - 100.0).abs() <= best.bound_secs);
    }

    #[test]
    fn a_bound_covers_drift_and_both_ways() {
        let offset = |secs, bound_secs| Offset { secs, bound_secs };
        let covered = offset(5.0, 0.001).covering(offset(5.25, 0.125));
        assert_eq!(covered, offset(5.0, 0.375));
        assert_eq!(
            offset(7.0, 1.0).back_to(offset(2.0, 0.5)),
            offset(-5.0, 1.5)
        );
    }

    #[test]
    fn a_clock_of_double_speed_gains_a_second_in_each() {
        let offset = |secs| Offset {
            secs,
            bound_secs: 0.01,
        };
        let rate = Rate::between(offset(5.0), offset(15.0), 10.0).unwrap();
        assert_eq!((rate.gains, rate.bound), (1.0, 0.002));
        assert_eq!(Rate::between(offset(5.0), offset(15.0), 0.0), None);
    }
}

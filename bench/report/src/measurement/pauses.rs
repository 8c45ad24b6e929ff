//! The times in which a client has waited without any successful answer. They show the outage of each fault.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A shorter pause is not kept. Of the pauses that begin within this time, only the one that ends last is kept.
const PAUSE_SECS_MIN: f64 = 0.1;

/// Begin and end of each pause, in seconds of the measured window.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<[f64; 2]>", into = "Vec<[f64; 2]>")]
pub struct Pauses(BTreeMap<i64, [f64; 2]>);

impl Pauses {
    pub fn add(&mut self, begin_secs: f64, end_secs: f64) {
        if end_secs - begin_secs < PAUSE_SECS_MIN {
            return;
        }
        let pause = [begin_secs, end_secs].map(|secs| (1e3 * secs).round() / 1e3);
        let kept = self
            .0
            .entry((pause[0] / PAUSE_SECS_MIN) as i64)
            .or_insert(pause);
        if pause[1] > kept[1] {
            *kept = pause;
        }
    }

    /// Adds those of another worker, or another client.
    pub fn add_all(&mut self, other: &Self) {
        for [begin_secs, end_secs] in other.0.values() {
            self.add(*begin_secs, *end_secs);
        }
    }
}

impl From<Vec<[f64; 2]>> for Pauses {
    fn from(listed: Vec<[f64; 2]>) -> Self {
        let mut pauses = Self::default();
        for [begin_secs, end_secs] in listed {
            pauses.add(begin_secs, end_secs);
        }
        pauses
    }
}

impl From<Pauses> for Vec<[f64; 2]> {
    fn from(pauses: Pauses) -> Self {
        pauses.0.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_pauses_are_dropped_and_close_ones_are_joined() {
        let pauses = Pauses::from(vec![
            [5.01, 6.0],
            [1.0, 1.05],
            [5.05, 7.0],
            [5.02, 5.5],
            [9.0, 9.5],
        ]);
        assert_eq!(Vec::from(pauses), [[5.05, 7.0], [9.0, 9.5]]);
    }
}

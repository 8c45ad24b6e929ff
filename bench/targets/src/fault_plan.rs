//! The times at which the launcher disturbs the servers of a run.

use std::ops::Range;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// After a fault's end, a store has this long to recover. Operations that fail until then are no fault of the store.
pub const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// During a fault and its recovery, the client leaves a member that owes a reply and sends no byte for this long.
pub const SILENCE_LIMIT: Duration = Duration::from_secs(1);

/// The planned faults, like `5..13,18..18,20..inf`. Clones share the start of the measured window.
#[derive(Debug, Clone, Default)]
pub struct FaultPlan {
    /// In seconds of the measured window.
    spans: Vec<Range<f64>>,
    window_start: Arc<OnceLock<Instant>>,
}

impl FaultPlan {
    /// Sets the instant from which the faults' times count. Before that call, no fault is under way.
    pub fn begin(&self, window_start: Instant) {
        self.window_start.get_or_init(|| window_start);
    }

    /// The seconds from the window's start to this instant, negative before it; `None` until the start is set.
    #[must_use]
    pub fn secs_at(&self, instant: Instant) -> Option<f64> {
        let start = *self.window_start.get()?;
        let after = instant.saturating_duration_since(start);
        let before = start.saturating_duration_since(instant);
        Some(after.as_secs_f64() - before.as_secs_f64())
    }

    /// Whether a fault, or the recovery from one, is under way at this instant.
    #[must_use]
    pub fn covers(&self, instant: Instant) -> bool {
        let Some(secs) = self.secs_at(instant) else {
            return false;
        };
        let recovery_secs = RECOVERY_TIME.as_secs_f64();
        let mut spans = self.spans.iter();
        spans.any(|span| (span.start..span.end + recovery_secs).contains(&secs))
    }

    /// Whether the client may leave a silent member `now`. The operations that it abandons must still be covered.
    pub(crate) fn limits_silence(&self, now: Instant) -> bool {
        self.covers(now) && self.covers(now + SILENCE_LIMIT)
    }
}

impl FromStr for FaultPlan {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let span = |word: &str| {
            let (begin, end) = word.split_once("..")?;
            let span: Range<f64> = begin.parse().ok()?..end.parse().ok()?;
            (0.0 <= span.start && span.start <= span.end).then_some(span)
        };
        let spans: Option<Vec<_>> = text.split(',').map(span).collect();
        Ok(Self {
            spans: spans.ok_or("allowed are spans of seconds like 5..13,18..inf")?,
            window_start: Arc::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_covers_each_fault_and_its_recovery() {
        let plan: FaultPlan = "5..8,30.5..30.5,60..inf".parse().unwrap();
        let start = Instant::now();
        let at = |secs: f64| start + Duration::from_secs_f64(secs);
        assert!(!plan.covers(at(6.0)));
        plan.clone().begin(start);
        let secs = [4.9, 5.0, 17.9, 18.1, 30.6, 40.6, 9000.0];
        assert_eq!(
            secs.map(|secs| plan.covers(at(secs))),
            [false, true, true, false, true, false, true]
        );
        assert!(plan.limits_silence(at(16.9)) && !plan.limits_silence(at(17.1)));
        for wrong in ["", "5", "8..5", "-1..2", "1..nan"] {
            assert!(wrong.parse::<FaultPlan>().is_err(), "{wrong}");
        }
    }
}

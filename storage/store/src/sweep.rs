//! Finds the expired records that nobody reads. The caller removes them as a read would, through its log if it has one.

use std::time::Duration;

use batchkv_protocol::Refusal;
use batchkv_protocol::record::Meta;

use crate::engine::{ExportCursor, Exportable, KeyPage};

/// Most keys that one step finds.
const STEP_KEYS: usize = 4096;
/// A step that finds this many keys is worth a quarter of a core. Others get a fiftieth.
const PRODUCTIVE_KEYS: usize = 256;

/// One pass over a partition. A partition has one at a time. Dropping it early is harmless.
#[derive(Debug)]
pub struct Sweep {
    partition: u32,
    cursor: Option<ExportCursor>,
    /// The earliest deadline of the live records so far.
    earliest: Option<u64>,
}

impl Sweep {
    /// Time between two looks for partitions with expired records.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Begins a pass, if a record may be expired at `now`.
    pub fn begin(engine: &dyn Exportable, partition: u32, now: u64) -> Option<Self> {
        let earliest = engine.earliest_deadline(partition);
        earliest.has_passed(now).then(|| {
            earliest.begin_sweep();
            Self {
                partition,
                cursor: Some(ExportCursor::default()),
                earliest: None,
            }
        })
    }

    /// The next keys whose records are expired at `now`; `None` at the end. The caller removes them before the next call.
    ///
    /// # Errors
    /// When the engine's files cannot be read.
    pub fn step(
        &mut self,
        engine: &dyn Exportable,
        now: u64,
    ) -> Result<Option<Vec<Box<[u8]>>>, Refusal> {
        let Some(cursor) = &self.cursor else {
            let bound = engine.earliest_deadline(self.partition);
            bound.end_sweep(self.earliest);
            return Ok(None);
        };
        let mut is_expired = |meta: Meta| {
            if meta.deadline >= now && self.earliest.is_none_or(|it| meta.deadline < it) {
                self.earliest = Some(meta.deadline);
            }
            meta.is_expired(now)
        };
        let mut page = KeyPage::new(b"", STEP_KEYS, &mut is_expired);
        self.cursor = engine.keys(self.partition, cursor, &mut page)?;
        Ok(Some(page.keys.into_iter().map(|(key, _)| key).collect()))
    }

    /// The pause after a step that has found and removed `keys` in the CPU time `work`.
    #[must_use]
    pub fn pause(work: Duration, keys: usize) -> Duration {
        // One slow step must not stop the sweep for minutes.
        work.min(Duration::from_millis(200)) * if keys >= PRODUCTIVE_KEYS { 3 } else { 49 }
    }
}

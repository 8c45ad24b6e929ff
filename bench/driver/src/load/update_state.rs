//! A worker's state for puts with a time to live, increments, compare-and-sets and the fills of a cache.

use std::cell::{Cell, RefCell};
use std::mem;
use std::time::{Duration, Instant};

use batchkv_protocol::record::{Expiry, Update};
use batchkv_report::history::increments::IncrementAudit;
use batchkv_targets::Target;
use batchkv_workload::Kind;

use crate::command::config::Config;

/// An encoded increment, or a put with a time to live up to its value: four tags and a number.
pub(super) const HEAD_BYTES: usize = 12;
/// The same with a version.
pub(super) const HEAD_BYTES_MAX: usize = HEAD_BYTES + 8;
/// A record may expire this much early or late: servers read their clocks once for many operations, and leaders' clocks differ.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(250);
/// Records share this many slots for their last replaced version.
const VERSION_SLOTS: usize = 1 << 14;

pub(super) struct UpdateState {
    /// Whether the run has `--cache`.
    pub(super) is_cache: bool,
    /// Whether the survey sends its gets as updates, which no store joins into an `MGET`. That command shows a hash as missing.
    pub(super) surveys_by_updates: bool,
    /// Present with `--ttl`.
    pub(super) lifetime: Option<Lifetime>,
    pub(super) increment: [u8; HEAD_BYTES],
    pub(super) audit: RefCell<IncrementAudit>,
    /// A put of the run, without its value.
    pub(super) put: Update<'static>,
    /// A buffer to encode a conditional put.
    pub(super) head: RefCell<Vec<u8>>,
    /// Records with the versions that conditional puts have replaced. Empty if acknowledged writes may be lost.
    replaced: RefCell<Vec<(u64, u64)>>,
}

/// How long a record lives after a put.
pub(super) struct Lifetime {
    pub(super) put_head: [u8; HEAD_BYTES],
    pub(super) shortest: Duration,
    pub(super) longest: Duration,
    /// No client of the run wrote before this.
    pub(super) run_start: Instant,
    /// All clients' loads were acknowledged by then; `None` before that, and without a load.
    pub(super) loaded_by: Cell<Option<Instant>>,
}

impl UpdateState {
    pub(super) fn new(config: &Config) -> Self {
        let (spec, may_lose) = (&config.spec, config.levels.may_lose());
        let put = Update::put(&[]).expiry(spec.ttl().map_or(Expiry::Never, Expiry::after));
        let rounding = config.targets.first().and_then(Target::expiry_error);
        let tolerance = EXPIRY_TOLERANCE + rounding.unwrap_or_default();
        let checks_versions = spec.mix().share(Kind::CompareAndSet) > 0.0 && !may_lose;
        Self {
            is_cache: config.cache,
            surveys_by_updates: config.targets.iter().any(Target::may_join_gets),
            lifetime: spec.ttl().map(|ttl| Lifetime {
                put_head: encoded(put),
                shortest: ttl.saturating_sub(tolerance),
                longest: ttl + tolerance,
                run_start: config.created,
                loaded_by: Cell::new(None),
            }),
            increment: encoded(Update::increment(1)),
            audit: RefCell::new(IncrementAudit {
                counters: spec.counters(),
                may_lose,
                ..IncrementAudit::default()
            }),
            put,
            head: RefCell::default(),
            replaced: RefCell::new(vec![(0, 0); VERSION_SLOTS * usize::from(checks_versions)]),
        }
    }

    /// Registers that a conditional put has replaced `version`. Returns whether another one did so before. Only version 0, of an
    /// absent record, can return.
    pub(super) fn replace_version(&self, record: u64, version: u64) -> bool {
        let mut replaced = self.replaced.borrow_mut();
        let slot = replaced.get_mut(record as usize % VERSION_SLOTS);
        version != 0
            && slot.is_some_and(|it| mem::replace(it, (record, version)) == (record, version))
    }
}

fn encoded(update: Update<'_>) -> [u8; HEAD_BYTES] {
    let mut bytes = Vec::new();
    update.encode(&mut bytes);
    bytes
        .try_into()
        .expect("the update has one number and no value")
}

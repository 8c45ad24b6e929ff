//! Lets the workers [survey](crate::load::survey) every key that the run may write. The clients divide the keys among them.
//!
//! Inserts have no last key. Each client reads ahead for its own inserts, and its workers then insert nothing beyond those keys.

use std::fmt::Display;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use batchkv_targets::{CacheUsage, Contents};
use batchkv_workload::Kind;
use batchkv_workload::counters::{COUNTERS_MAX, FIRST_RECORD};

use super::Run;
use super::progress::Activity;
use crate::load::control::Command;
use crate::load::survey::overwrites_records;

/// The keys that each client reads in the first round. The survey ends after a round with a finding, so a refusal is quick.
const ROUND_KEYS_MIN: u64 = 1 << 16;
/// Each round doubles up to this size, since the workers hold a list of its keys.
const ROUND_KEYS_MAX: u64 = 1 << 21;
/// The least number of keys in which the survey looks for further records of earlier runs.
const FURTHER_KEYS_MIN: u64 = 1 << 10;
/// The read-ahead stops at this multiple of the expected inserts, or of their expected time, whichever comes first.
const INSERT_MARGIN: f64 = 4.0;
/// Every key that the contract's cases write contains this text.
const TEST_KEY_TEXT: &str = "batchkv-";

/// The survey's inputs for estimating the risk of evictions.
#[derive(Debug, Clone, Copy)]
pub(super) struct SurveyResult {
    /// Present if the store evicts.
    pub(super) cache: Option<CacheUsage>,
    /// An upper bound on the number of keys that all clients write.
    pub(super) written_keys: u64,
    /// The record after the last one that this client has read. `None` if the run's database is empty.
    pub(super) first_unread: Option<u64>,
    /// The survey skips the records below this number, because the run writes only new keys.
    pub(super) skipped_records: u64,
}

/// The bounds of one client's read-ahead for a phase of the run. They include the margin.
struct InsertPhase {
    inserts_max: f64,
    time_limit: Duration,
}

impl Run {
    /// Leaves its findings in `user_records`. `None` if the run has a new store to itself.
    pub(super) async fn survey(&mut self) -> anyhow::Result<Option<SurveyResult>> {
        let Some(contents) = self.contents_unless_new().await? else {
            return Ok(None);
        };
        let spec = self.config.spec.clone();
        let records = if overwrites_records(&self.config) {
            spec.records()
        } else {
            0
        };
        // A run that only reads can fill an evicting Redis with copies of one long value of the user.
        let evicts_for_replies = contents.cache.is_some_and(|it| it.counts_buffers);
        let surveyed = if evicts_for_replies {
            spec.records()
        } else {
            records
        };
        let clients = u64::from(self.config.position.clients);
        let own_inserts: f64 = self.insert_phases().iter().map(|it| it.inserts_max).sum();
        let mut inserts = (own_inserts as u64).saturating_mul(clients);
        let mut first_unread = None;
        let mut skipped_records = 0;
        let has_keys = surveyed + spec.counters() > 0 || inserts > 0;
        if contents.first_keys.is_none_or(|keys| !keys.is_empty()) {
            if has_keys {
                self.progress.begin(Activity::Survey, Instant::now());
            }
            first_unread = Some(self.read_in_rounds(0..surveyed, None).await);
            let counters = FIRST_RECORD..FIRST_RECORD + spec.counters();
            self.read_in_rounds(counters, None).await;
            if inserts > 0 {
                let end = self.read_ahead_of_inserts().await;
                first_unread = Some(end);
                skipped_records = spec.records() - surveyed;
                // A user who agrees to overwrite the finding has given up the other keys, too.
                if self.user_records.count == 0 {
                    self.broadcast(Command::LimitInserts(end));
                    inserts = inserts.min(end - spec.records());
                }
            }
        }
        Ok(Some(SurveyResult {
            cache: contents.cache,
            written_keys: inserts.saturating_add(records + spec.counters()),
            first_unread,
            skipped_records,
        }))
    }

    /// Counts the records and counters of earlier runs that are not at the keys that this run writes.
    pub(super) async fn survey_further_records(&mut self, survey: SurveyResult) {
        let Some(first_unread) = survey.first_unread else {
            return;
        };
        self.progress.begin(Activity::Survey, Instant::now());
        self.read_while_found(0..survey.skipped_records, 0).await;
        self.read_while_found(0..FIRST_RECORD, first_unread).await;
        let counters = FIRST_RECORD..FIRST_RECORD + COUNTERS_MAX;
        self.read_while_found(counters, FIRST_RECORD + self.config.spec.counters())
            .await;
    }

    /// Reads `records` from `first` on, in steps that double. It stops after a step without a value of an earlier run.
    async fn read_while_found(&mut self, records: Range<u64>, mut first: u64) {
        let clients = u64::from(self.config.position.clients);
        loop {
            let found_before = self.user_records.of_benchmark;
            let keys = (first - records.start)
                .max(FURTHER_KEYS_MIN)
                .next_multiple_of(clients);
            first = self
                .read_in_rounds(first..records.end.min(first + keys), None)
                .await;
            if self.user_records.of_benchmark == found_before {
                return;
            }
        }
    }

    /// A store that the launcher has started is new, unless it shows a record, for example from its files.
    async fn contents_unless_new(&mut self) -> anyhow::Result<Option<Contents>> {
        // A store may have no connection left beside those of the workers, so the earlier answer is reused.
        // Only a cache is asked again, because the workers' connections have taken some of its memory.
        if let Some(contents) = self.early_contents.take_if(|it| it.cache.is_none()) {
            return Ok(Some(contents));
        }
        if self.config.started_store.is_none() {
            return self.contents().await.map(Some);
        }
        // A store that does not even tell its name may not survive further questions.
        if !self.outcome.snapshots.settings(0).contains_key("store") {
            return Ok(None);
        }
        let contents = self.contents().await?;
        let mut keys = contents.first_keys.iter().flatten();
        let has_records = keys.any(|key| !key.contains(TEST_KEY_TEXT))
            || contents.cache.is_some_and(|it| it.has_other_databases);
        Ok(has_records.then_some(contents))
    }

    /// # Errors
    /// When a store fails to send its statistics.
    pub(super) async fn contents(&self) -> anyhow::Result<Contents> {
        let failure = |store: &dyn Display, cause: &dyn Display| {
            anyhow!(
                "{store} did not tell what it holds: {cause}. The benchmark did not start, because it might destroy your records. \
                 Try again, or accept that risk with --overwrite"
            )
        };
        if !self.config.has_targets() {
            let cause = "it has not answered a status request, perhaps because it has reached its --max-connections";
            let contents = self.outcome.snapshots.first_contents();
            return contents.map_err(|host| failure(&host, &cause));
        }
        let mut servers = Vec::new();
        for target in &self.config.targets {
            let contents = target.contents().await;
            servers.push(contents.map_err(|fault| failure(target, &fault))?);
        }
        Ok(Contents::of_servers(servers))
    }

    /// The warm-up and the measured window.
    fn insert_phases(&self) -> [InsertPhase; 2] {
        let config = &self.config;
        let factor = INSERT_MARGIN * config.spec.mix().share(Kind::Insert);
        let ops_per_sec = config
            .offer
            .map_or(u64::MAX as f64, |offer| offer.ops_per_sec);
        let own_share = |all| all as f64 / f64::from(config.position.clients);
        let phase = |secs: u64, operations_max: f64| InsertPhase {
            inserts_max: (factor * operations_max.min(ops_per_sec * secs as f64)).ceil(),
            time_limit: Duration::from_secs_f64(factor * secs as f64),
        };
        [
            phase(config.warmup_secs, f64::MAX),
            phase(
                config.measured_secs,
                config.operations.map_or(f64::MAX, own_share),
            ),
        ]
    }

    /// Returns the first record that was not read.
    async fn read_ahead_of_inserts(&mut self) -> u64 {
        let clients = u64::from(self.config.position.clients);
        let first = self.config.spec.records();
        let mut end = self
            .read_in_rounds(first..first + clients * ROUND_KEYS_MIN, None)
            .await;
        for phase in self.insert_phases() {
            let keys = (phase.inserts_max as u64).min((FIRST_RECORD - end) / clients) * clients;
            end = self
                .read_in_rounds(end..end + keys, Some(phase.time_limit))
                .await;
        }
        end
    }

    /// Reads this client's share of `records`, unless a finding or the time limit comes first. Returns the first unread record.
    ///
    /// With n clients, each one takes every nth record. A round has a multiple of n keys, so a client reads the keys that it will insert.
    async fn read_in_rounds(&mut self, records: Range<u64>, time_limit: Option<Duration>) -> u64 {
        let began = Instant::now();
        let clients = u64::from(self.config.position.clients);
        let mut round_keys = ROUND_KEYS_MIN;
        let mut first = records.start;
        while first < records.end
            && self.user_records.count == 0
            && !self.is_ending()
            && time_limit.is_none_or(|limit| began.elapsed() < limit)
        {
            let end = records.end.min(first + clients * round_keys);
            self.command(Command::Survey { first, end });
            self.all_done(None).await;
            first = end;
            round_keys = ROUND_KEYS_MAX.min(2 * round_keys);
        }
        first
    }
}

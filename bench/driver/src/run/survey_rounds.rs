//! Lets the workers [survey](crate::load::survey) every key that the run may write. The clients divide the keys among them.
//!
//! Inserts have no last key. Each client reads ahead for its own inserts, and its workers then insert nothing beyond those keys.

use std::ops::Range;
use std::time::{Duration, Instant};

use batchkv_targets::Contents;
use batchkv_workload::Kind;
use batchkv_workload::counters::FIRST_RECORD;

use super::Run;
use super::progress::Activity;
use crate::load::control::Command;
use crate::load::survey::overwrites_records;

/// The keys that each client reads in the first round. The survey ends after a round with a finding, so a refusal is quick.
const ROUND_KEYS_MIN: u64 = 1 << 16;
/// Each round doubles up to this size, since the workers hold a list of its keys.
const ROUND_KEYS_MAX: u64 = 1 << 21;
/// The read-ahead stops at this multiple of the expected inserts, or of their expected time, whichever comes first.
const INSERT_MARGIN: f64 = 4.0;
/// The keys of the client's own tests of a store have this text.
const TEST_KEY_TEXT: &str = "batchkv-";

impl Run {
    /// Leaves its findings in `user_records`. Returns an upper bound on the number of keys that the run may write.
    /// `None` if the run writes nothing, or has a new store to itself.
    pub(super) async fn survey(&mut self) -> Option<u64> {
        let spec = self.config.spec.clone();
        let has_inserts = spec.mix().share(Kind::Insert) > 0.0;
        let records = if overwrites_records(&self.config) {
            spec.records()
        } else {
            0
        };
        let mut keys = records + spec.counters();
        if keys == 0 && !has_inserts {
            return None;
        }
        if !self.may_have_records().await {
            // Another database of a running store may have records, which a cache would evict.
            let keys_max = if has_inserts { u64::MAX } else { keys };
            return self.config.started_store.is_none().then_some(keys_max);
        }
        self.progress.begin(Activity::Survey, Instant::now());
        self.read_in_rounds(0..records, None).await;
        let counters = FIRST_RECORD..FIRST_RECORD + spec.counters();
        self.read_in_rounds(counters, None).await;
        if has_inserts {
            let end = self.read_ahead_of_inserts().await;
            keys += end - spec.records();
            // A user who agrees to overwrite the finding has given up the other keys, too.
            if self.user_records.count == 0 {
                self.broadcast(Command::LimitInserts(end));
            }
        }
        Some(keys)
    }

    /// A running store must prove that it is empty. One that the launcher has started must show a record, for example from its files.
    async fn may_have_records(&self) -> bool {
        if self.config.started_store.is_none() {
            let keys = self.contents().await.first_keys;
            return keys.is_none_or(|keys| !keys.is_empty());
        }
        // A store that does not even tell its name may not survive further questions.
        if !self.outcome.snapshots.settings(0).contains_key("store") {
            return false;
        }
        let keys = self.contents().await.first_keys.unwrap_or_default();
        keys.iter().any(|key| !key.contains(TEST_KEY_TEXT))
    }

    pub(super) async fn contents(&self) -> Contents {
        if !self.config.has_targets() {
            return self.outcome.snapshots.first_contents();
        }
        let mut servers = Vec::new();
        for target in &self.config.targets {
            servers.push(target.contents().await);
        }
        Contents::of_servers(servers)
    }

    /// Returns the first record that was not read.
    async fn read_ahead_of_inserts(&mut self) -> u64 {
        let config = &self.config;
        let clients = u64::from(config.position.clients);
        let factor = INSERT_MARGIN * config.spec.mix().share(Kind::Insert);
        let ops_per_sec = config.offer.map_or(f64::MAX, |offer| offer.ops_per_sec);
        let counted = config
            .operations
            .map_or(f64::MAX, |all| all as f64 / clients as f64);
        let phases = [
            (config.warmup_secs as f64, f64::MAX),
            (config.measured_secs as f64, counted),
        ];
        let first = config.spec.records();
        let mut end = self
            .read_in_rounds(first..first + clients * ROUND_KEYS_MIN, None)
            .await;
        for (secs, operations_max) in phases {
            let inserts = factor * operations_max.min(ops_per_sec * secs);
            let keys = (inserts as u64).min((FIRST_RECORD - end) / clients) * clients;
            let time_limit = Duration::from_secs_f64(factor * secs);
            end = self.read_in_rounds(end..end + keys, Some(time_limit)).await;
        }
        end
    }

    /// Reads this client's share of `records`, unless a finding or the time limit comes first. Returns the first record that was not
    /// read. A round's number of keys is a multiple of the number of clients, so each client reads the keys that it will insert.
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

//! Decides whether a run may overwrite the records that the [survey](super::survey_rounds) has found.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::ops::BitOr;
use std::thread;

use anyhow::{Context, bail};
use batchkv_targets::{CacheUsage, Contents};
use batchkv_workload::Spec;
use nix::unistd::{getpgrp, tcgetpgrp};
use tokio::sync::oneshot;

use super::Run;
use super::eviction_risk::{MemoryDemand, Shortage, operations_in_flight};
use super::survey_rounds::SurveyResult;
use crate::command::config::Overwrite;
use crate::command::key_output::escaped;
use crate::load::size_classes::SizeClasses;
use crate::load::survey::is_sample_of_benchmark;
use crate::observation::snapshots::Snapshots;
use crate::terminal::grouped;

const OVERWRITE_CURE: &str = "An unused --key-prefix, such as bench:, gives the benchmark keys of its own, and with --overwrite the run may destroy these values.";
const READ_CURE: &str = "The run only reads these values, but Redis evicts records to make space for long replies. \
                         Use an empty store, or accept that risk with --overwrite.";
const EVICTION_CURE: &str = "Use an empty or larger store, or lower --records, --in-flight and --batch-size. \
                             If the run inserts, limit it with --operations. \
                             With --overwrite, the run may destroy these records.";
const FULL_CURE: &str = "The store is over three quarters full, so even reads may make it evict. Use an empty or larger store. \
                         With --overwrite, the run may destroy these records.";
const DENIED_FINDING: &str = "this user may not run INFO, so the client cannot tell whether the store evicts records when it is full";
const DENIED_CURE: &str = "Allow it with ACL SETUSER NAME +info. With --overwrite or your consent, the client checks no keys, \
                           and the run may overwrite or evict any record. In that case, give it an unused --key-prefix.";
const SAME_KEYS_CURE: &str = "An unused --key-prefix, such as bench:, gives the benchmark keys of its own. \
                              With --overwrite, the run may destroy these records.";

/// The run has ended before its first write, because of this finding.
#[derive(Debug, thiserror::Error)]
#[error("{finding}. The benchmark did not start, and wrote no record.\n{cure}")]
pub(crate) struct OverwriteRefused {
    finding: String,
    cure: &'static str,
}

impl OverwriteRefused {
    pub(crate) fn report(&self) {
        let details = [("finding", self.finding.as_str()), ("cure", self.cure)];
        batchkv_cli::failure::report("overwrite-refused", &self.to_string(), &details);
    }
}

impl Run {
    /// Redis evicts records to make space for connections and replies.
    /// So this check runs before the workers connect and before the survey, and judges a small sample of the records.
    ///
    /// # Errors
    /// When the run must not connect its workers.
    pub(super) async fn guard_evicting_redis(&mut self) -> anyhow::Result<()> {
        let is_running_store = self.config.has_targets() && self.config.started_store.is_none();
        if !is_running_store || self.has_consent {
            return Ok(());
        }
        let contents = self.contents().await?;
        let refusal = refusal_of_reads(&self.config.spec, &contents);
        self.early_contents = Some(contents);
        match refusal {
            Some(refusal) => self.ask_for_consent(refusal).await,
            None => Ok(()),
        }
    }

    /// # Errors
    /// When the run must not write.
    pub(super) async fn guard_user_records(&mut self) -> anyhow::Result<()> {
        let survey = if self.has_consent {
            None
        } else {
            self.survey().await?
        };
        let refusal = self.refusal(survey).await?;
        let Some(refusal) = refusal.filter(|_| !self.has_consent) else {
            return Ok(());
        };
        self.ask_for_consent(refusal).await?;
        if self.config.has_targets() {
            // Another store may have closed the idle connections meanwhile.
            self.outcome.snapshots = Snapshots::default();
            self.connect().await?;
        }
        Ok(())
    }

    /// # Errors
    /// Unless a user at a terminal gives up the records.
    async fn ask_for_consent(&mut self, refusal: OverwriteRefused) -> anyhow::Result<()> {
        let Some(mut terminal) = terminal().filter(|_| self.config.overwrite == Overwrite::Ask)
        else {
            bail!(refusal);
        };
        write!(
            terminal,
            "{}.\n{}\nGive up these records? [y/N] ",
            refusal.finding, refusal.cure
        )?;
        let answer = self.read_answer().await?;
        if !answer.ends_with('\n') {
            writeln!(terminal)?;
        }
        if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            bail!("the benchmark did not start, and wrote no record");
        }
        self.has_consent = true;
        Ok(())
    }

    /// Reports both dangers, overwriting and eviction, because one consent covers both.
    /// All clients get the same verdict.
    async fn refusal(
        &mut self,
        survey: Option<SurveyResult>,
    ) -> anyhow::Result<Option<OverwriteRefused>> {
        let overwrite = self.lowest_finding_of_clients().await;
        let overwrite = overwrite.map(|record| self.finding(record));
        let Some(demand) = self.memory_demand(survey).await else {
            return Ok(None);
        };
        let cache = survey.and_then(|it| it.cache).filter(|it| it.records > 0);
        let shortage = cache.and_then(|it| demand.shortage(it));
        let endangered = cache.filter(|_| shortage.is_some());
        let at_risk = self.records_at_risk_of_eviction(survey, endangered).await?;
        let eviction = at_risk.map(|records| {
            let figures = shortage.map(shortage_figures).unwrap_or_default();
            eviction_finding("this run", records) + &figures
        });
        let only_reads = survey.is_some_and(|it| it.written_keys == 0);
        let (finding, cure) = match (overwrite, eviction) {
            (None, None) => return Ok(None),
            (Some(overwrite), None) if only_reads => (overwrite, READ_CURE),
            (Some(overwrite), None) => (overwrite, OVERWRITE_CURE),
            (None, Some(eviction)) => (eviction, EVICTION_CURE),
            (Some(overwrite), Some(eviction)) => {
                (format!("{overwrite}. Also, {eviction}"), EVICTION_CURE)
            }
        };
        Ok(Some(OverwriteRefused { finding, cure }))
    }

    /// Counts the records that the run could evict, and that no benchmark is known to have written.
    /// Pass `None` as `cache` if the run evicts nothing. Every client must call this function, because it contains barriers.
    async fn records_at_risk_of_eviction(
        &mut self,
        survey: Option<SurveyResult>,
        cache: Option<CacheUsage>,
    ) -> anyhow::Result<Option<u64>> {
        if self.other_records(cache).await?.is_none() {
            return Ok(None);
        }
        // The unrecognised records may come from an earlier run with more keys.
        if let Some(survey) = survey {
            self.survey_further_records(survey).await;
        }
        self.other_records(cache).await
    }

    /// `None` if the run ends while the clients exchange their findings.
    async fn memory_demand(&mut self, survey: Option<SurveyResult>) -> Option<MemoryDemand> {
        let sizes = self.config.spec.value_sizes();
        let own_sizes = SizeClasses::between(sizes.bytes_min(), sizes.bytes_max());
        let SizeClasses(found) = self.user_records.earlier_sizes;
        Some(MemoryDemand {
            written_keys: survey.map_or(0, |it| it.written_keys),
            reusable_keys: self.sum_over_clients(self.user_records.reusable).await?,
            operations_in_flight: operations_in_flight(&self.config),
            record_bytes: self.config.spec.record_bytes(),
            own_sizes,
            earlier_sizes: SizeClasses(self.reduce_over_clients(found, u64::bitor).await?),
            has_load: self.config.load,
        })
    }

    /// The number of the cache's records that the clients have not recognised so far. `None` if there are none.
    async fn other_records(&mut self, cache: Option<CacheUsage>) -> anyhow::Result<Option<u64>> {
        let Some(of_benchmark) = self.sum_over_clients(self.user_records.of_benchmark).await else {
            return Ok(None);
        };
        let records = match cache {
            Some(before) => self.records_after_survey(before).await?,
            None => 0,
        };
        let others = records.saturating_sub(of_benchmark);
        let others = self.reduce_over_clients(others, u64::max).await;
        Ok(others.filter(|others| *others > 0))
    }

    /// Counts the cache's records again, because a full Redis evicts some for the survey's buffers.
    async fn records_after_survey(&self, before: CacheUsage) -> anyhow::Result<u64> {
        let after = self.contents().await?.cache.unwrap_or(before);
        // The caller subtracts the recognised records from this total. Some of them may have expired since the survey.
        // So the total includes the expirations. Otherwise each of them would cancel out one of the user's records.
        Ok(after.records + after.expired.saturating_sub(before.expired))
    }

    async fn sum_over_clients(&mut self, own: u64) -> Option<u64> {
        self.reduce_over_clients(own, u64::saturating_add).await
    }

    /// No client gets past this barrier, and so none writes, before all have surveyed their shares.
    /// A run that ends meanwhile has no finding, and writes nothing.
    async fn lowest_finding_of_clients(&mut self) -> Option<u64> {
        const NO_FINDING: u64 = u64::MAX;
        let own = self.user_records.lowest.unwrap_or(NO_FINDING);
        let lowest = self.reduce_over_clients(own, u64::min).await?;
        (lowest != NO_FINDING).then_some(lowest)
    }

    fn finding(&self, record: u64) -> String {
        let key = escaped(self.config.spec.keys().key(record).as_bytes());
        // The record may be another client's finding.
        let count = self.user_records.count.max(1);
        let holds = if count == 1 {
            "holds a value"
        } else {
            "hold values"
        };
        let (unread, cause) = match &self.user_records.read_failure {
            Some(reason) => ("cannot be read or ", format!(". A read failed: {reason}")),
            None => ("", String::new()),
        };
        format!(
            "at least {} of the run's keys {unread}{holds} that no benchmark wrote; the first is the key '{key}'{cause}",
            grouped(count)
        )
    }

    /// A line from the terminal. It is empty if a signal ends the run first.
    async fn read_answer(&mut self) -> anyhow::Result<String> {
        let (sender, mut answer) = oneshot::channel();
        // The runtime would wait at its end for a blocking task, but not for a thread.
        thread::Builder::new().spawn(move || {
            let mut line = String::new();
            sender.send(io::stdin().read_line(&mut line).map(|_| line))
        })?;
        while !self.is_ending() {
            tokio::select! {
                line = &mut answer => return line?.context("the answer cannot be read"),
                _ = self.event(None) => {}
            }
        }
        match self.outcome.failures.first() {
            Some(failure) => bail!("{failure}"),
            None => Ok(String::new()),
        }
    }
}

/// Reads endanger the user's records if the store may be full, or if they may return the user's values, whose lengths are unknown.
fn refusal_of_reads(spec: &Spec, contents: &Contents) -> Option<OverwriteRefused> {
    if contents.denies_statistics {
        return Some(OverwriteRefused {
            finding: DENIED_FINDING.to_owned(),
            cure: DENIED_CURE,
        });
    }
    let cache = contents
        .cache
        .filter(|it| it.counts_buffers && it.records > 0)?;
    let mut of_user = contents
        .sample
        .iter()
        .filter(|record| !is_sample_of_benchmark(spec, record))
        .peekable();
    let may_hold_user_records =
        of_user.peek().is_some() || contents.sample.is_empty() || cache.has_other_databases;
    if cache.free_bytes == 0 && may_hold_user_records {
        return Some(OverwriteRefused {
            finding: eviction_finding("this run", cache.records),
            cure: FULL_CURE,
        });
    }
    let record = of_user.find(|record| spec.keys().has_record_form(record.key.as_bytes()))?;
    let key = escaped(record.key.as_bytes());
    let eviction = eviction_finding("replies with long values", cache.records);
    Some(OverwriteRefused {
        finding: format!(
            "the key '{key}' has the form of the run's keys, and holds a value that no benchmark wrote. Also, {eviction}"
        ),
        cure: SAME_KEYS_CURE,
    })
}

fn eviction_finding(cause: &str, records: u64) -> String {
    format!(
        "the store evicts records when it is full, and {cause} may fill it, which puts up to {} of its records at risk",
        grouped(records)
    )
}

fn shortage_figures(shortage: Shortage) -> String {
    let mib = |bytes: f64| bytes / f64::from(1 << 20);
    format!(
        ". The run's records may need {:.1} MiB and its replies {:.1} MiB, but only {:.1} MiB are free below three quarters of the limit",
        mib(shortage.records_bytes),
        mib(shortage.replies_bytes),
        mib(shortage.free_bytes)
    )
}

/// The place for the question, if a user can answer it. Reading the terminal would stop a job in the background.
fn terminal() -> Option<Box<dyn Write>> {
    let is_in_background = tcgetpgrp(io::stdin()).is_ok_and(|group| group != getpgrp());
    if !io::stdin().is_terminal() || is_in_background {
        return None;
    }
    if io::stderr().is_terminal() {
        return Some(Box::new(io::stderr()));
    }
    // The error output goes to a log. Opening fails if the process has left its terminal's session.
    let terminal = File::options().write(true).open("/dev/tty").ok()?;
    Some(Box::new(terminal))
}

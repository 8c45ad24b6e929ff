//! Tries another store's contract.
//!
//! A store that the launcher has started gets all cases before the run. A running store gets two gets before the run, all cases
//! when the run has trouble, and else the case of the order after the run.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use batchkv_targets::{Diagnosis, Occasion, Target};
use tokio::time::sleep;

use super::Run;
use super::progress::Activity;
use crate::terminal::say;

/// A running store gets its diagnosis when it has answered nothing for this long before the workload.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The stall time during the calibration of the load. It is longer, because a slow store needs up to 4 s for a round.
const CALIBRATION_STALL_TIME: Duration = Duration::from_secs(6);
/// The time between two lines of progress. A fast store's cases end before the first line.
const PROGRESS_PAUSE: Duration = Duration::from_secs(4);

/// The run has not begun, because the store breaks its contract. The text has several lines.
#[derive(Debug, thiserror::Error)]
#[error("{target} cannot be measured.\n{text}")]
pub(crate) struct ContractBreach {
    target: String,
    text: String,
}

/// The run has not begun, because the store lacks a feature that it needs.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unsupported(String);

impl ContractBreach {
    fn new(target: &Target, text: String) -> Self {
        let target = target.to_string();
        Self { target, text }
    }
}

fn warn(text: &str) {
    say(format_args!("warning: {text}"));
}

async fn show_progress() -> Infallible {
    let began = Instant::now();
    loop {
        sleep(PROGRESS_PAUSE).await;
        let secs = began.elapsed().as_secs();
        say(format_args!(
            "contract {secs:>4} s  the client still tries the rules of the protocol"
        ));
    }
}

impl Run {
    /// Makes sure that the targets can be measured.
    ///
    /// # Errors
    /// When one cannot, or the run ends meanwhile.
    pub(super) async fn check_targets(&mut self) -> anyhow::Result<()> {
        let config = Arc::clone(&self.config);
        if let Some(target) = config.targets.first().filter(|it| it.chooses_member()) {
            self.choose_member(target).await?;
        }
        if let Some(target) = config.targets.first().filter(|_| config.is_for_check)
            && let Some(feature) = target.first_unsupported().await
        {
            bail!(Unsupported(feature));
        }
        if config.started_store.is_some() {
            // All shards run the same program.
            if let Some(target) = config
                .targets
                .first()
                .filter(|_| config.position.client == 0)
            {
                self.try_contract(target).await?;
            }
            self.await_clients().await?;
        }
        for target in &config.targets {
            let checked = target.check().await;
            if let Some(breach) = checked.as_ref().err().filter(|it| it.is_breach()) {
                bail!(ContractBreach::new(target, breach.to_string()));
            }
            if let Err(fault) = &checked
                && let Some(text) = self.diagnosis(target, Occasion::Trouble).await
            {
                let text = format!("{text}\nThe run's own connection had failed first: {fault}");
                bail!(ContractBreach::new(target, text));
            }
            for warning in checked.with_context(|| format!("{target} cannot be measured"))? {
                warn(&warning);
            }
            if let Some(text) = self.diagnosis(target, Occasion::Connect).await {
                warn(&format!("the run on {target} will probably fail.\n{text}"));
            }
        }
        Ok(())
    }

    async fn try_contract(&mut self, target: &Target) -> anyhow::Result<()> {
        let id = self.next_diagnosis_id();
        let diagnosis = tokio::select! {
            // A case may end the store, and with it the launcher ends this client.
            biased;
            diagnosis = target.try_contract(Occasion::BeforeRun, id, warn) => diagnosis,
            never = show_progress() => match never {},
            () = self.signals.next() => bail!("interrupted before the run began"),
        };
        match self.take_diagnosis(diagnosis) {
            Some(text) => bail!(ContractBreach::new(target, text)),
            None => Ok(()),
        }
    }

    /// A store without deletes keeps the cases' keys, so each diagnosis needs new ones.
    fn next_diagnosis_id(&mut self) -> u16 {
        self.diagnoses += 1;
        (self.outcome.run as u16).wrapping_add(self.diagnoses as u16)
    }

    /// Returns the text of a breach that allows no run. A wrong order allows one, and makes it INVALID.
    fn take_diagnosis(&mut self, diagnosis: Diagnosis) -> Option<String> {
        match diagnosis {
            Diagnosis::WrongOrder { text, finding } => {
                warn(&text);
                self.outcome.wrong_order = Some(finding);
                None
            }
            Diagnosis::WrongReply(text)
            | Diagnosis::NoReply(text)
            | Diagnosis::OnlyFirstConnection(text) => Some(text),
            _ => None,
        }
    }

    /// Client 0 tries a running store. The run's trouble gets only one explanation.
    async fn diagnosis(&mut self, target: &Target, occasion: Occasion) -> Option<String> {
        let is_own_job = self.config.started_store.is_none() && self.config.position.client == 0;
        let is_trouble = occasion == Occasion::Trouble;
        let is_known = self.outcome.wrong_order.is_some() || (is_trouble && self.has_diagnosis);
        if !is_own_job || is_known {
            return None;
        }
        let began = Instant::now();
        let diagnosis = target
            .try_contract(occasion, self.next_diagnosis_id(), warn)
            .await;
        let is_silent = matches!(
            diagnosis,
            Diagnosis::NoReply(_) | Diagnosis::OnlyFirstConnection(_)
        );
        if is_silent && self.has_answer_after(began) {
            // The cases have only waited for the workers' batches.
            return None;
        }
        let text = self.take_diagnosis(diagnosis);
        self.has_diagnosis |= is_trouble && text.is_some();
        text
    }

    /// Takes the workers' waiting reports, and says whether they have an answer after this instant.
    fn has_answer_after(&mut self, instant: Instant) -> bool {
        while let Ok(message) = self.reports.try_recv() {
            self.take(message);
        }
        self.last_answer > instant
    }

    /// Shows the rules that a running store breaks, as the likely cause of the run's trouble.
    pub(super) async fn explain_trouble(&mut self) {
        for target in &Arc::clone(&self.config).targets {
            if let Some(text) = self.diagnosis(target, Occasion::Trouble).await {
                warn(&format!(
                    "this is the likely cause of the trouble with {target}.\n{text}"
                ));
            }
        }
    }

    /// Explains the first stall before the workload. The run waits on, because the store may only be slow.
    pub(super) async fn explain_stall(&mut self) {
        let stall_time = match self.progress.activity() {
            Activity::Survey | Activity::Load => STALL_TIME,
            Activity::Calibration => CALIBRATION_STALL_TIME,
            _ => return,
        };
        let quiet_since = self.last_answer.max(self.progress.began());
        if !self.has_stalled && quiet_since.elapsed() > stall_time {
            self.has_stalled = true;
            self.explain_trouble().await;
        }
    }

    /// After the workers' connections have closed: explains a failed run, and tries the order in a pipeline after any other.
    pub(super) async fn diagnose_after_run(&mut self) {
        if self.outcome.interrupted {
            return;
        }
        if self.outcome.has_faults() {
            return self.explain_trouble().await;
        }
        for target in &Arc::clone(&self.config).targets {
            // `diagnosis` puts a wrong order into the outcome. The run was correct, so no other breach matters.
            self.diagnosis(target, Occasion::AfterRun).await;
        }
    }
}

//! Tries the rules of docs/your-store.md on a store, and explains each breach.
//!
//! - `rules`: each rule, the usual cause of its breach, and the flags that avoid it.
//! - `cases`: the commands that try the rules. A case has its own connection and its own key.
//! - `attempt`: executes a case, and judges the replies with the relay's own parser.
//! - `breach`: the text for the user.
//!
//! A silent case does not hold up the others, so one diagnosis names all flags that the store needs.

mod attempt;
mod breach;
mod cases;
mod rules;

use std::mem;
use std::time::{Duration, Instant};

use self::attempt::{Attempt, CaseResult};
use self::breach::{Breach, Symptom, report};
use self::cases::Case;
use self::rules::Rule;
use crate::access::StoreAccess;
use crate::store::StoreProtocol;

/// After this time without a byte, a case counts as silent. Four silent cases still leave the cause within 10 s.
const SUSPICION_TIME: Duration = Duration::from_millis(1500);
/// Before a run, a silent case gets this much more time, because the store may only be slow.
const SILENCE_TIME: Duration = Duration::from_secs(20);
const HANG_UP_REPEATS_MAX: usize = 2;

/// The reason for a diagnosis, which decides its cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The store is starting: only whether it answers a get, on one connection and then on another.
    Start {
        /// After this time without a byte, a case counts as silent.
        silence_time: Duration,
    },
    /// A running store, before its run: only the gets of a missing key, and on a second connection.
    /// Without these cases, the client would take a wrong reply for a user's value, or would wait without a message.
    Connect,
    /// All rules that the run needs.
    BeforeRun,
    /// The same rules on a running store, whose run has failed or hangs.
    Trouble,
    /// Only the order in a pipeline, which the checks of a run cannot see.
    AfterRun,
}

/// The result of the cases. A text has several lines, with the cause and the cure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diagnosis {
    /// No case has found a breach.
    Passed,
    /// The store has no contract, or refuses commands because of its state.
    NotTried,
    /// The first case got no connection.
    NoConnection,
    /// The only breach is the order in a pipeline. So a run can go on, but its figures are wrong.
    WrongOrder {
        /// The whole explanation.
        text: String,
        /// One sentence for the verdict.
        finding: String,
    },
    /// A reply was not the one that was due.
    WrongReply(String),
    /// Each breach is a silence, a lost connection or an error. A store that is still starting may do that.
    NoReply(String),
    /// The store has answered on one connection, and then not on a new one. Another diagnosis would find only silence.
    OnlyFirstConnection(String),
}

/// See [`Target::try_contract`](crate::Target::try_contract).
pub(crate) async fn diagnose<P: StoreProtocol>(
    access: &StoreAccess,
    occasion: Occasion,
    id: u16,
    warn: fn(&str),
) -> Diagnosis {
    let Some(protocol) = P::of_contract() else {
        return Diagnosis::NotTried;
    };
    let mut examination = Examination {
        access,
        protocol,
        occasion,
        key_start: format!("{}batchkv-{id:04x}", access.run().key_prefix),
        is_direct: access.is_direct(),
        attempts: 0,
        suspicion_time: match occasion {
            Occasion::Start { silence_time } => silence_time,
            _ => SUSPICION_TIME,
        },
        suspects: Vec::new(),
    };
    let mut cases = cases::of(occasion, access.run(), &access.options);
    loop {
        let left = match examination.try_all(cases).await {
            Ok(left) => left,
            Err(untried) => return untried,
        };
        let is_only_silent = examination
            .breaches()
            .all(|it| it.is_silence() || it.is_of_order());
        let has_silence = examination.breaches().any(Breach::is_silence);
        if occasion != Occasion::BeforeRun || !has_silence || !is_only_silent {
            return examination.diagnosis();
        }
        let secs = SILENCE_TIME.as_secs();
        let likely = report(examination.breaches(), access);
        warn(&format!(
            "{likely}\nThe store may only be slow, so the client waits up to {secs} s more."
        ));
        if !examination.wait_for_silent_cases().await {
            return examination.diagnosis();
        }
        warn("The store has answered after all.");
        cases = left;
    }
}

struct Examination<'a, P> {
    access: &'a StoreAccess,
    protocol: P,
    occasion: Occasion,
    /// It is short, because a simple server may limit its keys to 16 bytes.
    key_start: String,
    /// Whether a bare connection to the address reaches the records. If not, it needs a login, or the server that the store names.
    is_direct: bool,
    attempts: usize,
    suspicion_time: Duration,
    /// The attempts that have found a breach. A silent one can still go on.
    suspects: Vec<(Attempt<P>, Breach)>,
}

impl<P: StoreProtocol> Examination<'_, P> {
    fn breaches(&self) -> impl Iterator<Item = &Breach> + Clone {
        self.suspects.iter().map(|(_, breach)| breach)
    }

    /// Returns the cases that an earlier breach has made pointless, or the reason why the store allows no case.
    async fn try_all(&mut self, cases: Vec<Case>) -> Result<Vec<Case>, Diagnosis> {
        let mut left = Vec::new();
        let mut is_stuck = false;
        for case in cases {
            if is_stuck || self.breaches().any(|it| it.rule.has_cure_of(case.rule)) {
                left.push(case);
                continue;
            }
            let is_first = self.attempts == 0;
            let (attempt, result) = self.try_one(case.clone()).await;
            let breach = match result {
                CaseResult::NotTried if is_first && !attempt.has_connected() => {
                    return Err(Diagnosis::NoConnection);
                }
                CaseResult::NotTried if is_first => return Err(Diagnosis::NotTried),
                CaseResult::NotTried | CaseResult::Passed => continue,
                CaseResult::Breach(breach) if !breach.prevents_run() => continue,
                CaseResult::Breach(breach) => *breach,
            };
            // The run's own failure says that a store has stopped answering.
            if breach.rule == Rule::MissingKey && breach.is_silence() && self.access.has_answered()
            {
                return Err(Diagnosis::NotTried);
            }
            is_stuck = breach.rule.is_basic();
            if breach.rule == Rule::NextConnection && !self.suspects.is_empty() {
                // An earlier case has ended the server, or still blocks it.
                left.push(case);
            } else {
                self.suspects.push((attempt, breach));
            }
        }
        Ok(left)
    }

    async fn try_one(&mut self, case: Case) -> (Attempt<P>, CaseResult) {
        let (attempt, result) = self.attempt_despite_hang_ups(&case).await;
        let needs_opening = match &result {
            CaseResult::Passed => false,
            CaseResult::NotTried => attempt.is_refused_by_state(),
            CaseResult::Breach(breach) => {
                breach.rule.is_basic() && breach.symptom == Symptom::Error
            }
        };
        if !self.is_direct || !needs_opening {
            return (attempt, result);
        }
        // A sentinel, a member of a cluster and a store with a password refuse a bare get.
        match self.access.open::<P>().await {
            Ok(connections) => drop(connections),
            // The run's own connections report that fault, with its cure.
            Err(fault) if fault.is_of_login || self.is_unopened_after_get(&attempt) => {
                return (attempt, CaseResult::NotTried);
            }
            Err(_) => return (attempt, result),
        }
        self.is_direct = false;
        self.attempt_despite_hang_ups(&case).await
    }

    /// Whether a failure to open has another cause than the attempt's error, as when sentinels name no primary.
    fn is_unopened_after_get(&self, attempt: &Attempt<P>) -> bool {
        attempt.rule() == Some(Rule::MissingKey) && self.access.has_answered()
    }

    /// A run survives a store that closes a connection now and then. So a hang-up counts only if no attempt gets its replies.
    async fn attempt_despite_hang_ups(&mut self, case: &Case) -> (Attempt<P>, CaseResult) {
        let (mut furthest, mut furthest_result) = self.attempt(case.clone()).await;
        if !furthest_result.is_hang_up() {
            return (furthest, furthest_result);
        }
        for _ in 0..HANG_UP_REPEATS_MAX {
            let (attempt, result) = self.attempt(case.clone()).await;
            // A hang-up was chance if a later attempt gets further. If it has ended the server, none does.
            let is_further = attempt.exchanges_left() < furthest.exchanges_left();
            let is_hang_up = result.is_hang_up();
            if is_further || result.has_all_replies() {
                (furthest, furthest_result) = (attempt, result);
            }
            if !is_hang_up {
                break;
            }
        }
        (furthest, furthest_result)
    }

    async fn attempt(&mut self, case: Case) -> (Attempt<P>, CaseResult) {
        self.attempts += 1;
        let key = format!("{}-{}", self.key_start, self.attempts);
        let mut attempt = Attempt::new(self.protocol.clone(), case, key, self.is_direct);
        let result = attempt.advance(self.access, self.suspicion_time).await;
        let outlasts_run = matches!(self.occasion, Occasion::Trouble | Occasion::AfterRun);
        if outlasts_run && self.access.survives_unknown_commands() {
            attempt.delete_key(self.access).await;
        }
        (attempt, result)
    }

    /// Returns whether the store was only slow.
    async fn wait_for_silent_cases(&mut self) -> bool {
        let began = Instant::now();
        let mut was_slow = true;
        for (mut attempt, mut breach) in mem::take(&mut self.suspects) {
            if breach.is_silence() && was_slow {
                breach = match attempt.advance(self.access, SILENCE_TIME).await {
                    CaseResult::Breach(later) if later.prevents_run() => *later,
                    _ => continue,
                };
                was_slow = breach.is_of_order();
            }
            self.suspects.push((attempt, breach));
        }
        self.suspicion_time = SILENCE_TIME.min(2 * (self.suspicion_time + began.elapsed()));
        was_slow
    }

    fn diagnosis(&self) -> Diagnosis {
        let text = report(self.breaches(), self.access);
        let is_wrong_reply =
            |it: &Breach| matches!(it.symptom, Symptom::Malformed | Symptom::WrongAnswer);
        match &self.suspects[..] {
            [] => Diagnosis::Passed,
            [(_, only)] if only.is_of_order() => Diagnosis::WrongOrder {
                text,
                finding: only.order_finding(),
            },
            _ if self.breaches().any(is_wrong_reply) => Diagnosis::WrongReply(text),
            [(_, only)] if only.rule == Rule::NextConnection => {
                Diagnosis::OnlyFirstConnection(text)
            }
            _ => Diagnosis::NoReply(text),
        }
    }
}

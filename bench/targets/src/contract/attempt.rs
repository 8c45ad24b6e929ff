//! Executes a case. An attempt that has stopped at a silence can go on later.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use batchkv_protocol::{Answer, Operation, Refusal};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::breach::{Breach, Symptom};
use super::cases::{Case, CaseCommand, Exchange};
use super::rules::Rule;
use crate::access::StoreAccess;
use crate::store::{ATTEMPT_PAUSE, ATTEMPTS_MAX, Fault, Reply, StoreProtocol, StoreStream};

/// The pause between the two pieces of a command, in which the server reads the first.
const PIECE_PAUSE: Duration = Duration::from_millis(30);
/// The pause before the client repeats a get that found no value, or an old one. The store may apply a write after its reply.
const APPLY_PAUSE: Duration = Duration::from_millis(100);
/// The time to connect, and to delete a case's key.
const DELETE_TIME: Duration = Duration::from_millis(500);

pub(super) enum CaseResult {
    Passed,
    /// The store cannot be reached, or its state forbids the case.
    NotTried,
    Breach(Box<Breach>),
}

impl CaseResult {
    /// Whether the store has answered each command, correctly or not.
    pub(super) fn has_all_replies(&self) -> bool {
        match self {
            Self::Passed => true,
            Self::NotTried => false,
            Self::Breach(breach) => breach.symptom == Symptom::WrongAnswer,
        }
    }

    pub(super) fn is_hang_up(&self) -> bool {
        matches!(self, Self::Breach(breach) if breach.symptom == Symptom::HangUp)
    }
}

pub(super) struct Attempt<P> {
    protocol: P,
    key: String,
    is_direct: bool,
    /// The current exchange and the later ones.
    exchanges: VecDeque<Exchange>,
    /// The last connection carries the current exchange.
    streams: Vec<StoreStream>,
    /// The bytes of the latest set.
    last_set: Option<Vec<u8>>,
    /// Present once the current exchange has begun.
    transfer: Option<Transfer>,
    /// How often the current exchange was repeated.
    repeats: u32,
    /// The reply to its first sending, if it was repeated.
    first_came: Option<Vec<u8>>,
}

/// The progress of one sending of an exchange.
#[derive(Default)]
struct Transfer {
    /// The bytes of each command.
    commands: Vec<Vec<u8>>,
    unsent: Vec<u8>,
    /// The number of bytes at the end of `unsent` that are sent after [`PIECE_PAUSE`].
    late_bytes: usize,
    came: Vec<u8>,
    /// For each answered command: the end of its reply in `came`.
    reply_ends: Vec<usize>,
    parsed_bytes: usize,
    /// The first command with a wrong answer or an error, and which of both it got.
    wrong: Option<(usize, Symptom)>,
    /// Whether an error has a known meaning, so that a repetition would get it again.
    has_final_error: bool,
    is_refused_by_state: bool,
}

impl<P: StoreProtocol> Attempt<P> {
    pub(super) fn new(protocol: P, case: Case, key: String, is_direct: bool) -> Self {
        Self {
            protocol,
            key,
            is_direct,
            exchanges: case.exchanges.into(),
            streams: Vec::new(),
            last_set: None,
            transfer: None,
            repeats: 0,
            first_came: None,
        }
    }

    /// The rule of the exchange at which the attempt has stopped.
    pub(super) fn rule(&self) -> Option<Rule> {
        self.exchanges.front().map(|exchange| exchange.rule)
    }

    pub(super) fn exchanges_left(&self) -> usize {
        self.exchanges.len()
    }

    /// For an attempt that has stopped: whether its last exchange got a connection.
    pub(super) fn has_connected(&self) -> bool {
        self.transfer.is_some()
    }

    pub(super) fn is_refused_by_state(&self) -> bool {
        self.transfer
            .as_ref()
            .is_some_and(|it| it.is_refused_by_state)
    }

    /// Goes on until the case ends, or no byte has moved for `silence_time`.
    pub(super) async fn advance(
        &mut self,
        access: &StoreAccess,
        silence_time: Duration,
    ) -> CaseResult {
        while let Some(exchange) = self.exchanges.front().cloned() {
            let rule = exchange.rule;
            let mut transfer = match self.transfer.take() {
                Some(silent) => silent,
                None => self.begin(&exchange),
            };
            let connections = if rule == Rule::SecondConnection { 2 } else { 1 };
            if self.streams.len() < connections {
                match timeout(silence_time, self.connect(access)).await {
                    Ok(Ok(stream)) => self.streams.push(stream),
                    // The run's own connections report a store that is down, or that refuses the login.
                    _ if rule == Rule::MissingKey || !self.is_direct => {
                        return CaseResult::NotTried;
                    }
                    Ok(Err(_)) => return self.breach(&exchange, transfer, Symptom::NoConnection),
                    Err(_) => {
                        return self.breach(&exchange, transfer, Symptom::Silence(silence_time));
                    }
                }
            }
            if let Err(symptom) = self.transfer(&exchange, &mut transfer, silence_time).await {
                return self.breach(&exchange, transfer, symptom);
            }
            if transfer.is_refused_by_state {
                self.transfer = Some(transfer);
                return CaseResult::NotTried;
            }
            let Some((_, symptom)) = transfer.wrong.filter(|(_, it)| exchange.counts(*it)) else {
                self.exchanges.pop_front();
                self.repeats = 0;
                self.first_came = None;
                continue;
            };
            if transfer.has_final_error || self.repeats >= exchange.repeats_max(symptom) {
                return self.breach(&exchange, transfer, symptom);
            }
            self.repeats += 1;
            self.first_came.get_or_insert(transfer.came);
            let is_error = symptom == Symptom::Error;
            sleep(if is_error {
                ATTEMPT_PAUSE * self.repeats
            } else {
                APPLY_PAUSE
            })
            .await;
        }
        CaseResult::Passed
    }

    /// Ends the attempt, and removes its record. A store without deletes keeps it.
    pub(super) async fn delete_key(&mut self, access: &StoreAccess) {
        // After a breach, the attempt's connections may be out of step, or block the server.
        self.streams.clear();
        let Some(mut protocol) = P::of_contract().filter(|_| self.last_set.is_some()) else {
            return;
        };
        let key = self.key.as_bytes().into();
        let mut command = Vec::new();
        let delete = async {
            let mut stream = self.connect(access).await?;
            protocol.ask(Operation::Delete { key }, &mut command)?;
            stream.socket.write_all(&command).await?;
            poll_fn(|context| stream.received.poll_read(&mut stream.socket, context)).await
        };
        // A failure only leaves a short record below the run's prefix, and must not hide the diagnosis.
        let _ = timeout(DELETE_TIME, delete).await;
    }

    async fn connect(&self, access: &StoreAccess) -> Result<StoreStream, Fault> {
        if self.is_direct {
            return access.connect(access.chosen_host()).await;
        }
        let mut stores = access.open::<P>().await?;
        let server = stores[0].protocol.server_of(self.key.as_bytes());
        Ok(stores.swap_remove(server).stream)
    }

    fn begin(&mut self, exchange: &Exchange) -> Transfer {
        let key = self.key.as_bytes().into();
        let mut commands = Vec::new();
        for command in &exchange.commands {
            let operation = match command {
                CaseCommand::Get(_) => Operation::Get { key },
                CaseCommand::Set(value) => Operation::Put { key, value },
            };
            let mut bytes = Vec::new();
            let asked = self.protocol.ask(operation, &mut bytes);
            asked.expect("every protocol has a get and a put");
            self.protocol.end_frame(true, &mut bytes);
            if matches!(command, CaseCommand::Set(_)) {
                self.last_set = Some(bytes.clone());
            }
            commands.push(bytes);
        }
        let unsent = commands.concat();
        Transfer {
            late_bytes: exchange.late_bytes.min(unsent.len()),
            unsent,
            commands,
            ..Transfer::default()
        }
    }

    /// Sends the commands, and takes all their replies.
    async fn transfer(
        &mut self,
        exchange: &Exchange,
        transfer: &mut Transfer,
        silence_time: Duration,
    ) -> Result<(), Symptom> {
        let stream = self.streams.last_mut().expect("the exchange has connected");
        loop {
            transfer.parse(&mut self.protocol, exchange)?;
            if !self.protocol.awaits_reply() {
                let is_exact =
                    transfer.parsed_bytes == transfer.came.len() && transfer.unsent.is_empty();
                return if is_exact {
                    Ok(())
                } else {
                    Err(Symptom::Malformed)
                };
            }
            if transfer.late_bytes > 0 && transfer.unsent.len() == transfer.late_bytes {
                sleep(PIECE_PAUSE).await;
                transfer.late_bytes = 0;
            }
            let moved = poll_fn(|context| transfer.poll_move(stream, context));
            let moved = timeout(silence_time, moved).await;
            moved.or(Err(Symptom::Silence(silence_time)))??;
        }
    }

    fn breach(&mut self, exchange: &Exchange, transfer: Transfer, symptom: Symptom) -> CaseResult {
        // A long pipeline that stops, or whose replies are malformed, shows nothing about the order.
        let is_cut_short = exchange.rule == Rule::Order && symptom != Symptom::WrongAnswer;
        let rule = if is_cut_short {
            Rule::LongPipeline
        } else {
            exchange.rule
        };
        let answered = transfer.reply_ends.len().min(exchange.commands.len() - 1);
        let failed = match transfer.wrong {
            Some((index, wrong)) if wrong == symptom => index,
            _ => answered,
        };
        let shown = Breach::shown_commands(exchange.commands.len(), failed);
        let came_from = shown
            .start
            .checked_sub(1)
            .map_or(0, |before| transfer.reply_ends[before]);
        let due = |command: &CaseCommand| P::contract_reply(&self.key, command.answer());
        let is_lone_get = matches!(exchange.commands[..], [CaseCommand::Get(_)]);
        let breach = Breach {
            rule,
            symptom,
            known_cause: self
                .protocol
                .take_refusal()
                .filter(|_| transfer.has_final_error && matches!(rule, Rule::LongValue { .. })),
            earlier_set: self.last_set.clone().filter(|_| is_lone_get),
            sent: transfer.commands[shown.clone()].to_vec(),
            late_bytes: exchange.late_bytes,
            first_shown: shown.start,
            commands: exchange.commands.len(),
            due: exchange.commands[shown].iter().flat_map(due).collect(),
            came: self
                .first_came
                .clone()
                .unwrap_or_else(|| transfer.came[came_from..].to_vec()),
        };
        self.transfer = Some(transfer);
        if !breach.is_silence() && !breach.is_of_order() {
            // A server of one connection at a time would else answer no later case.
            self.streams.clear();
        }
        CaseResult::Breach(Box::new(breach))
    }
}

impl Transfer {
    /// Writes or reads once. Both must go on together, or a long value and its reply would wait for each other.
    fn poll_move(
        &mut self,
        stream: &mut StoreStream,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Symptom>> {
        let ready_bytes = self.unsent.len() - self.late_bytes;
        let mut is_broken = false;
        if ready_bytes > 0 {
            match Pin::new(&mut stream.socket).poll_write(context, &self.unsent[..ready_bytes]) {
                Poll::Ready(Ok(count)) => {
                    self.unsent.drain(..count);
                    return Poll::Ready(Ok(()));
                }
                // The store's last words may still be there to read.
                Poll::Ready(Err(_)) => is_broken = true,
                Poll::Pending => {}
            }
        }
        match stream.received.poll_read(&mut stream.socket, context) {
            Poll::Ready(Ok(())) => {
                let held = stream.received.held();
                self.came.extend_from_slice(held);
                stream.received.consume(held.len());
                Poll::Ready(Ok(()))
            }
            Poll::Pending if !is_broken => Poll::Pending,
            _ => Poll::Ready(Err(Symptom::HangUp)),
        }
    }

    /// Judges the complete replies.
    fn parse(
        &mut self,
        protocol: &mut impl StoreProtocol,
        exchange: &Exchange,
    ) -> Result<(), Symptom> {
        while protocol.awaits_reply() {
            let rest = &self.came[self.parsed_bytes..];
            let Some((used, reply)) = protocol.reply(rest).or(Err(Symptom::Malformed))? else {
                break;
            };
            self.parsed_bytes += used;
            let Reply::Answer(answer) = reply else {
                if let Some(end) = self.reply_ends.last_mut() {
                    *end = self.parsed_bytes;
                }
                continue;
            };
            let index = self.reply_ends.len();
            self.reply_ends.push(self.parsed_bytes);
            let symptom = match answer {
                _ if answer == exchange.commands[index].answer() => continue,
                // A store that has evicted the key has not reordered its writes.
                Answer::Missing if exchange.rule == Rule::Order => continue,
                Answer::Refused(Refusal::Unsettled) => Symptom::Error,
                Answer::Refused(refusal) => {
                    let is_of_command =
                        refusal == Refusal::ValueTooLong || rest.starts_with(b"-ERR");
                    self.has_final_error = true;
                    self.is_refused_by_state |= !is_of_command;
                    Symptom::Error
                }
                _ => Symptom::WrongAnswer,
            };
            self.wrong.get_or_insert((index, symptom));
        }
        Ok(())
    }
}

impl CaseCommand {
    fn answer(&self) -> Answer<'_> {
        match self {
            Self::Get(Some(value)) => Answer::Value(value),
            Self::Get(None) => Answer::Missing,
            Self::Set(_) => Answer::Stored,
        }
    }
}

impl Exchange {
    /// Whether this symptom of the first wrong reply breaks the rule.
    fn counts(&self, symptom: Symptom) -> bool {
        match self.rule {
            // Each command has got its reply. The order has a case of its own.
            Rule::Pipeline => false,
            // A store may shed the load of a pipeline. After an error, no value is certain.
            Rule::Order => symptom != Symptom::Error,
            _ => true,
        }
    }

    /// How often the exchange is repeated before this symptom counts.
    fn repeats_max(&self, symptom: Symptom) -> u32 {
        match (symptom, self.rule) {
            (Symptom::Error, _) => ATTEMPTS_MAX - 1,
            (_, Rule::Order | Rule::Overwrite { .. }) => 0,
            _ => 1,
        }
    }
}

//! A copy of one record, on which commands run. One conditional write then stores their joint effect.

use std::sync::Arc;
use std::time::Duration;

use batchkv_protocol::Refusal;
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::{
    Change, Effect, Expiry, Meta, Record, Returns, Update, UpdateStatus, When, decide,
};
use batchkv_security::Rights;
#[cfg(feature = "simulation")]
use batchkv_simulation::answer_mutant::{self, AnswerMutant};

use super::answers::{Failure, ReplySink, Tally};
use super::client_counters::Lookups;
use super::commands::Command;
use super::operation_maker::Action;
use super::replies::{Error, Replies};
use super::reply_tag::Format;
use super::strings::{self, Plan};
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::dispatch::Store;

/// The store's clock for one key.
#[derive(Clone)]
pub(super) struct RecordClock {
    store: Arc<dyn Store>,
    partition: Option<u32>,
}

impl RecordClock {
    pub(super) fn new(store: &Arc<dyn Store>, key: Option<&[u8]>) -> Self {
        Self {
            store: Arc::clone(store),
            partition: key.map(|key| store.partitioning().of(key)),
        }
    }

    pub(super) fn now(&self) -> Option<Duration> {
        self.store.now(self.partition)
    }
}

#[derive(Clone)]
pub(super) struct BufferedRecord {
    value: Option<Arc<[u8]>>,
    deadline: u64,
    /// The version that was read; 0 if there was no record.
    version: u64,
    pub(super) clock: RecordClock,
    /// The clock's time after the read. It stands still, so that the record does not expire between two commands.
    now: u64,
    /// `None` until a command changes the record. A time to live stays relative: only the leader's clock may set deadlines.
    expiry: Option<Expiry>,
    has_new_value: bool,
    /// The write returns the old value only if that was short, because each replica keeps a copy of a returned value.
    returns: Returns,
    /// Whether a command has failed at the limit on values.
    pub(super) has_met_limit: bool,
    /// Those of the running job.
    pub(super) lookups: Lookups,
}

impl BufferedRecord {
    /// The record that a read has found alive, or its absence.
    pub(super) fn new(
        value: Option<&[u8]>,
        meta: Meta,
        clock: RecordClock,
    ) -> Result<Self, Failure> {
        let mut now = clock.now().ok_or(Failure::NoTime)?.as_millis() as u64;
        if meta.is_expired(now) {
            // Only the store expires a record. If it has done so since the read, the write's condition fails.
            now = meta.deadline;
        }
        Ok(Self {
            deadline: meta.deadline,
            version: meta.version,
            now,
            ..Self::without_deadline(value, clock)
        })
    }

    /// A record for jobs that store nothing and ask for no deadline. They need no time, so they also run on a member that has none.
    pub(super) fn without_deadline(value: Option<&[u8]>, clock: RecordClock) -> Self {
        let is_long = value.is_some_and(|value| value.len() > SHORT_BYTES_MAX);
        Self {
            returns: if is_long {
                Returns::Nothing
            } else {
                Returns::Old
            },
            value: value.map(Arc::from),
            deadline: 0,
            version: 0,
            clock,
            now: 0,
            expiry: None,
            has_new_value: false,
            has_met_limit: false,
            lookups: Lookups::default(),
        }
    }

    pub(super) fn is_unchanged_since(&self, version: u64) -> bool {
        self.expiry.is_none() && self.version == version
    }

    /// The write of all changes, if there are any. After a conflict its answer [may have](Self::returns) the record for the next attempt.
    pub(super) fn write(&self) -> Option<Update<'_>> {
        let change = match &self.value {
            None => Change::Remove,
            Some(value) if self.has_new_value => Change::Set(value),
            #[cfg(feature = "simulation")]
            Some(_) if answer_mutant::is(AnswerMutant::RenewalDropped) => return None,
            Some(_) => Change::Keep,
        };
        Some(
            Update::new(change)
                .expiry(self.expiry?)
                .when(When::Version(self.version))
                .returns(self.returns),
        )
    }

    /// The length of the value that [`write`](Self::write) stores, or 0.
    pub(super) fn written_bytes(&self) -> usize {
        let new_value = self.value.as_ref().filter(|_| self.has_new_value);
        new_value.map_or(0, |value| value.len())
    }

    /// Executes a command, given the arguments after its key.
    pub(super) fn execute(
        &mut self,
        command: &Command,
        arguments: &[impl AsRef<[u8]>],
        rights: Rights,
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let arguments: Vec<_> = arguments.iter().map(AsRef::as_ref).collect();
        self.has_met_limit |= arguments.iter().any(|it| it.len() > VALUE_BYTES_MAX);
        let old = self.value.as_deref().unwrap_or_default();
        let plan = strings::plan(command, &arguments, rights, &|| self.clock.now())?;
        if plan.is_lookup() {
            self.lookups.count(self.value.is_some());
        }
        match plan {
            Plan::Operation(action, format) => {
                let (update, format) = match action {
                    Action::Get if format == Format::Plain => (Update::get(), Format::Value),
                    Action::Get => (Update::get(), format),
                    Action::Put(value) => (Update::put(value), format),
                    Action::Delete => (Update::delete(), format),
                    Action::Update(update) => (update, format),
                };
                self.apply(update, format, replies)?;
            }
            Plan::ExpireIf(expiry, [nx, xx, gt, lt]) => {
                let new = expiry.deadline(0, self.now).map_err(Failure::from)?;
                let is_unmet = match self.deadline {
                    0 => xx || gt,
                    old => nx || gt && new <= old || lt && new >= old,
                };
                match is_unmet {
                    true => replies.integer(0),
                    false => self.apply(Update::expire(expiry), Format::LastCounted, replies)?,
                }
            }
            Plan::GetRange(first, last) => replies.text(strings::range(old, first, last)),
            Plan::SetRange(_, []) => replies.integer(old.len() as u64),
            Plan::SetRange(offset, bytes) => {
                let end = offset + bytes.len();
                self.has_met_limit |= end > VALUE_BYTES_MAX;
                Failure::of_value(end).map_or(Ok(()), Err)?;
                let mut new = old.to_vec();
                new.resize(end.max(old.len()), 0);
                new[offset..end].copy_from_slice(bytes);
                self.apply(Update::new(Change::Set(&new)), Format::Length, replies)?;
            }
            Plan::AddFloat(amount) => {
                let sum = strings::add_floats([self.value.as_deref().unwrap_or(b"0"), amount])?;
                self.apply(
                    Update::new(Change::Set(sum.as_bytes())).returns(Returns::New),
                    Format::Value,
                    replies,
                )?;
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        update: Update<'_>,
        format: Format,
        replies: &mut Replies<'_>,
    ) -> Result<(), Failure> {
        // No command names a version, so any two will do.
        let (meta, scratch) = (
            Meta {
                version: 1,
                deadline: self.deadline,
            },
            &mut Vec::new(),
        );
        let stored = self.value.as_deref().map(|value| Record { value, meta });
        let decided = decide(update, stored, self.now, 2, scratch);
        self.has_met_limit |= matches!(decided, Err(Refusal::AppendTooLong { .. }));
        let (effect, answer) = decided?;
        ReplySink {
            replies,
            tally: &mut Tally::default(),
        }
        .updated(format.tag(), &answer);
        let sets_deadline = matches!(update.expiry, Expiry::In(_) | Expiry::At(_))
            && answer.existed
            && answer.status != UpdateStatus::Unmet;
        match effect {
            // The deadline is the same only by this copy's time. The store decides by its own.
            Effect::Keep if sets_deadline => self.expiry = Some(update.expiry),
            Effect::Keep => {}
            Effect::Remove => {
                (self.value, self.deadline, self.expiry) = (None, 0, Some(Expiry::Never))
            }
            Effect::Write(new) => {
                self.expiry = Some(match update.expiry {
                    Expiry::KeepOrIn(millis) if self.deadline == 0 => Expiry::In(millis),
                    Expiry::Keep | Expiry::KeepOrIn(_) => self.expiry.unwrap_or(Expiry::Keep),
                    expiry => expiry,
                });
                self.deadline = new.meta.deadline;
                if update.change != Change::Keep {
                    (self.value, self.has_new_value) = (Some(new.value.into()), true);
                }
            }
        }
        Ok(())
    }
}

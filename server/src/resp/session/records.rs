//! Commands on single records that are no pipelined gets and sets, and the deletion of all records.

use batchkv_protocol::{AnswerSink as _, Key, Operation};
use batchkv_store::{ExportCursor, WINDOW_OPERATIONS};

use super::super::all_records::AllRecords;
use super::super::operations::Operations;
use super::super::pipeline::placed;
use super::super::replies::{Failure, Tally};
use super::{AdvanceContext, CurrentCommand, Session, Step};

/// Bytes of records that are read, and then deleted, in one step of `FLUSHALL`.
const FLUSH_BYTES: usize = 64 << 10;

impl<X: Operations> AdvanceContext<'_, '_, X> {
    /// Replies with the number of a cluster's records. Returns `false` if it is not known yet.
    pub(super) fn count_cluster(&mut self) -> bool {
        match self.executor.all_records(AllRecords::Count) {
            None => return false,
            Some(Ok(records)) => self.replies.integer(records),
            Some(Err(reason)) => self.replies.refuse(reason),
        }
        true
    }
}

impl Session {
    /// Reads a record, or the part of its value between two places.
    pub(super) fn get(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        key: &[u8],
        range: Option<[i64; 2]>,
    ) -> bool {
        let mark = context.replies.mark();
        let before = self.counters;
        // No record has such a key.
        let is_possible = Failure::of_key(key.len()).is_none();
        if is_possible {
            let key = Key::from(key);
            let get = [placed(0, self.partitioning, Operation::Get { key })];
            let (executor, replies) = (context.executor, &mut context.replies);
            if executor.apply(&get, replies, &mut self.counters) == 0 {
                return false;
            }
        }
        let executed = self.counters - before;
        match range {
            Some(range) if executed.hits > 0 => context.replies.cut(mark, range),
            Some(_) if executed.gets > 0 || !is_possible => {
                context.replies.rewind(mark);
                context.replies.text(b"");
            }
            None if !is_possible => context.replies.null(),
            _ => {}
        }
        true
    }

    /// Reads the length of a record's value.
    pub(super) fn strlen(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        key: &[u8],
    ) -> bool {
        let mut tally = Tally::default();
        if Failure::of_key(key.len()).is_none() {
            let key = Key::from(key);
            let get = [placed(0, self.partitioning, Operation::Get { key })];
            let executor = context.executor;
            if executor.apply(&get, &mut tally, &mut self.counters) == 0 {
                return false;
            }
        }
        match tally.failure {
            Some(failure) => context.replies.error(failure.to_string()),
            None => context.replies.integer(tally.value_bytes as u64),
        }
        true
    }

    /// Executes a `SET` that the pipeline did not take: it has options, or an impossible length.
    pub(super) fn set(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        key: &[u8],
        value: &[u8],
        options: &[&[u8]],
    ) -> bool {
        const UNSUPPORTED: [&str; 8] = ["EX", "PX", "EXAT", "PXAT", "KEEPTTL", "NX", "XX", "GET"];
        let replies = &mut context.replies;
        if let Some(option) = options.first() {
            let is_named = |name: &&&str| name.as_bytes().eq_ignore_ascii_case(option);
            match UNSUPPORTED.iter().find(is_named) {
                Some(option) => replies.refuse(format_args!(
                    "SET has no option '{option}' here: records do not expire, and writes have no conditions"
                )),
                None => replies.refuse("syntax error"),
            }
            return true;
        }
        if let Some(failure) = Failure::of_key(key.len()).or(Failure::of_value(value.len())) {
            replies.error(failure.to_string());
            return true;
        }
        let key = Key::from(key);
        let put = [placed(0, self.partitioning, Operation::Put { key, value })];
        context.executor.apply(&put, replies, &mut self.counters) > 0
    }

    /// Begins to delete all records.
    pub(super) fn begin_flush(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        options: &[&[u8]],
    ) {
        let is_known = |option: &&[u8]| {
            option.eq_ignore_ascii_case(b"sync") || option.eq_ignore_ascii_case(b"async")
        };
        if options.len() > 1 || !options.iter().all(is_known) {
            context.replies.refuse("syntax error");
        } else {
            self.current = Some(CurrentCommand::Flush(0, ExportCursor::default()));
        }
    }

    /// Deletes the next records of a partition. Other connections are served between two steps.
    #[cold]
    pub(super) fn flush(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        partition: u32,
        cursor: &ExportCursor,
    ) -> Step {
        let Some(records) = context.executor.records() else {
            match context.executor.all_records(AllRecords::Delete) {
                None => {
                    self.current = Some(CurrentCommand::Flush(partition, cursor.clone()));
                    return Step::Full;
                }
                Some(Ok(_)) => context.replies.ok(),
                Some(Err(reason)) => context.replies.refuse(reason),
            }
            return Step::Done;
        };
        let mut keys: Vec<Box<[u8]>> = Vec::new();
        let next = records.export(partition, cursor, FLUSH_BYTES, &mut |key, _| {
            keys.push(key.into());
        });
        let mut tally = Tally::default();
        for keys in keys.chunks(WINDOW_OPERATIONS) {
            let deletes = keys.iter().enumerate().map(|(number, key)| {
                let key = Key::from(key);
                placed(number, self.partitioning, Operation::Delete { key })
            });
            let window: Vec<_> = deletes.collect();
            context
                .executor
                .apply(&window, &mut tally, &mut self.counters);
        }
        self.frames += 1;
        let next = match next {
            Some(cursor) => Some((partition, cursor)),
            None => Some((partition + 1, ExportCursor::default()))
                .filter(|(partition, _)| *partition < self.partitioning.partitions()),
        };
        match (tally.failure, next) {
            (Some(failure), _) => context.replies.error(failure.to_string()),
            (None, None) => context.replies.ok(),
            (None, Some((partition, cursor))) => {
                self.current = Some(CurrentCommand::Flush(partition, cursor));
                return Step::Full;
            }
        }
        Step::Done
    }
}

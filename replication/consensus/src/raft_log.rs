//! The Raft log and the vote of one member, which it must not lose as long as it votes.
//!
//! [`MemoryLog`] has the entries; [`SharedLog`] is the storage that openraft uses. Without a disk a member loses both when
//! its process ends, and returns under a new id ([the crate root](crate) explains why). With a disk every change is first a
//! record of the node's [journal](crate::journal). The journal is only read at the start.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use tokio::time::sleep;

use crate::apply_backlog::ApplyBacklog;
use crate::journal::{EntrySource, GroupJournal, PersistentState, Record};
use crate::limits::{APPEND_BYTES, CAPACITY_POLL_TIME, PURGE_WAIT_MAX};
use crate::log_clock::LogClock;
use crate::log_pool::{LogPool, PooledLog};
use crate::memory_log::MemoryLog;
use crate::monotonic_clock;
use crate::poll::report::{Report, Reporter};
use crate::single_voter::{SingleVoter, SingleVoterTerm};
use crate::types::{Entry, FormerState, LogId, Membership, Types, Vote};

/// A log shared by openraft, its replication tasks and the group, with the log time of its newest entry.
#[derive(Clone)]
pub(crate) struct SharedLog {
    log: Rc<RefCell<MemoryLog>>,
    pub(crate) pooled: Rc<PooledLog>,
    vote: Rc<Cell<Option<Vote>>>,
    /// The last entry that this member knows to be committed. It is applied, or will be soon.
    committed: Rc<Cell<Option<LogId>>>,
    clock: Rc<RefCell<LogClock>>,
    /// `None` without a disk.
    journal: Option<GroupJournal>,
    /// Called with the ticket of each batch that this member proposed, once the batch is in the log.
    appended: Rc<dyn Fn(u64)>,
    /// Members that were sent a snapshot, each with the last entry of that snapshot. They next need the entries after it.
    copied: Rc<RefCell<BTreeMap<u64, u64>>>,
    /// The last entry that all members have, as far as the leader knows.
    shared: Rc<Cell<u64>>,
    /// The last entry of the newest purge, and the time until which new entries may wait for it.
    purge: Rc<Cell<(u64, Duration)>>,
    single_voter: Rc<SingleVoter>,
    pub(crate) reporter: Rc<Reporter>,
    pub(crate) backlog: Rc<RefCell<ApplyBacklog>>,
    has_diverged: Rc<Cell<bool>>,
}

impl SharedLog {
    /// Creates the log of member `node` from its `persistent` state, stored in `journal`. `appended` is called with the
    /// ticket of each batch that this member proposed, once the batch is in the log.
    pub(crate) fn new(
        (node, single_voter_term): (u64, SingleVoterTerm),
        persistent: PersistentState,
        journal: Option<GroupJournal>,
        pool: Rc<LogPool>,
        appended: impl Fn(u64) + 'static,
    ) -> Self {
        let single_voter = SingleVoter::new(node, single_voter_term, persistent.log.last());
        let applied = &persistent.meta;
        let reporter = Reporter::new(
            node,
            persistent.log.last(),
            applied.last_membership.membership(),
        );
        let unapplied = applied.last_log_id.map_or(0, |id| id.index + 1);
        reporter.appends(&persistent.log.read(unapplied, u64::MAX, usize::MAX));
        let log = Self {
            log: Rc::new(RefCell::new(persistent.log)),
            pooled: Rc::new(PooledLog::new(pool)),
            vote: Rc::new(Cell::new(persistent.vote)),
            committed: Rc::new(Cell::new(persistent.meta.last_log_id)),
            clock: Rc::default(),
            journal,
            appended: Rc::new(appended),
            copied: Rc::default(),
            shared: Rc::default(),
            purge: Rc::default(),
            single_voter: Rc::new(single_voter),
            reporter: Rc::new(reporter),
            backlog: Rc::default(),
            has_diverged: Rc::default(),
        };
        log.observe(persistent.time_millis);
        log.pooled.set(log.bytes());
        log
    }

    /// Returns the log time for an entry that is proposed now.
    pub(crate) fn time_millis(&self) -> u64 {
        self.clock.borrow().read(monotonic_clock::now())
    }

    /// Advances the clock to the log time of an entry or an installed snapshot.
    pub(crate) fn observe(&self, time_millis: u64) {
        self.clock
            .borrow_mut()
            .observe(time_millis, monotonic_clock::now());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.log.borrow().bytes()
    }

    fn change(&self, change: impl FnOnce(&mut MemoryLog)) {
        change(&mut self.log.borrow_mut());
        self.pooled.set(self.bytes());
    }

    pub(crate) fn purgeable(&self, keep: usize) -> Option<u64> {
        Some(self.log.borrow().purgeable(keep)?.index)
    }

    /// Returns the index of the last entry that all members have.
    pub(crate) fn shared(&self) -> u64 {
        self.shared.get()
    }

    pub(crate) fn set_shared(&self, index: u64) {
        self.shared.set(index);
    }

    /// Records that a snapshot at the entry `index` is sent to `member`.
    pub(crate) fn keep_for(&self, member: u64, index: u64) {
        self.copied.borrow_mut().insert(member, index);
    }

    /// Returns the entry of the last snapshot that `member` was sent, while entries are kept for it.
    pub(crate) fn kept_for(&self, member: u64) -> Option<u64> {
        self.copied.borrow().get(&member).copied()
    }

    /// Returns the last index, at most `last`, up to which the log may be purged. Members that were sent a snapshot must
    /// still find the entries that they need next. `matched` returns the last matching index of a member, or `None` for a
    /// node that is no longer a member.
    pub(crate) fn purgeable_beside(
        &self,
        last: u64,
        matched: impl Fn(u64) -> Option<Option<u64>>,
    ) -> Option<u64> {
        let first = self.log.borrow().first();
        let mut copied = self.copied.borrow_mut();
        copied.retain(|member, stands_at| {
            let matched = matched(*member);
            *stands_at = matched.flatten().unwrap_or(0).max(*stands_at);
            // If the log no longer has the entries that a member needs, the member needs another snapshot, and no entries are
            // kept for it.
            matched.is_some_and(|matched| matched < Some(last)) && *stands_at + 1 >= first
        });
        let last = copied.values().copied().fold(last, u64::min);
        (last >= first).then_some(last)
    }

    /// Records that all entries up to `last` are applied; `members` is the membership at that entry.
    pub(crate) fn applied(&self, last: LogId, members: &Membership) {
        self.committed.set(self.committed.get().max(Some(last)));
        self.single_voter.applied(self.vote.get(), last, members);
        self.reporter.applied(last, members);
        self.backlog.borrow_mut().release(last.index);
    }

    /// Whether entries after `applied` are committed.
    pub(crate) fn is_committed_after(&self, applied: Option<LogId>) -> bool {
        self.committed.get() > applied
    }

    /// The member's state for a poll; `None` if it has no vote, or has diverged.
    pub(crate) fn report(&self) -> Option<Report> {
        let vote = self.vote.get().filter(|_| !self.has_diverged())?;
        Some(self.reporter.report(vote, self.committed.get()))
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.log.borrow().last()
    }

    /// Returns the state to remember when the member leaves the group; `None` if it never had contact with other members.
    pub(crate) fn left(&self) -> Option<FormerState> {
        let last = self.last();
        self.vote.get().map(|vote| FormerState { vote, last })
    }

    /// Returns the group's journal, if the node has a disk.
    pub(crate) fn journal(&self) -> Option<&GroupJournal> {
        self.journal.as_ref()
    }

    /// Records that the entries up to `last` are about to be dropped.
    pub(crate) fn expect_purge(&self, last: u64) {
        self.purge
            .set((last, monotonic_clock::now() + PURGE_WAIT_MAX));
    }

    /// Openraft drops no entry that it is sending, so a member that hangs delays a purge until its request times out.
    fn waits_for_purge(&self) -> bool {
        let (last, until) = self.purge.get();
        self.pooled.is_pool_full()
            && self.log.borrow().first() <= last
            && monotonic_clock::now() < until
    }

    /// Whether the log should take more entries.
    pub(crate) fn has_capacity(&self, source: EntrySource) -> bool {
        let has_memory = self
            .pooled
            .has_capacity_beside(self.backlog.borrow().bytes())
            && !self.waits_for_purge();
        has_memory
            && self
                .journal()
                .is_none_or(|journal| !journal.is_behind(source))
    }

    pub(crate) async fn wait_for_capacity(&self, source: EntrySource) {
        while !self.has_capacity(source) {
            sleep(CAPACITY_POLL_TIME).await;
        }
    }

    /// Returns the vote, the index below which entries are committed, and the entries after `applied`.
    pub(crate) fn state_after(&self, applied: Option<LogId>) -> (Option<Vote>, u64, Vec<Entry>) {
        let from = applied.map_or(0, |id| id.index + 1);
        let entries = self.log.borrow().read(from, u64::MAX, usize::MAX);
        (self.vote.get(), self.committed_below(), entries)
    }

    /// Returns the index below which all entries are committed.
    fn committed_below(&self) -> u64 {
        self.committed.get().map_or(0, |id| id.index + 1)
    }

    /// Records that the member has again every entry that it may have acknowledged.
    pub(crate) fn recovered(&self) {
        self.journal.iter().for_each(GroupJournal::recovered);
    }

    /// Records that entries applied here contradict the log of the group's leader. No other member needs this member's state.
    pub(crate) fn diverge(&self) {
        self.has_diverged.set(true);
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.has_diverged.get()
    }

    /// Whether this member's log equals the leader's up to `last`, an entry of the leader's log.
    pub(crate) fn reaches(&self, last: LogId) -> bool {
        !self.contradicts(last) && self.log.borrow().has(last)
    }

    /// Whether a log with the entry `id` lacks an entry that was applied here. This only happens after a power loss of a
    /// majority. This member's state then differs from the one that the group has agreed on since.
    pub(crate) fn contradicts(&self, id: LogId) -> bool {
        let Some(committed) = self.committed.get() else {
            return false;
        };
        let is_other = || {
            let own = self.log.borrow().read(id.index, id.index + 1, 0);
            own.first().is_some_and(|own| own.log_id != id)
        };
        is_without(id, committed) || id.index < committed.index && is_other()
    }
}

/// Whether a log that has the entry `id` cannot have the entry `committed`: terms never decrease within a log.
fn is_without(id: LogId, committed: LogId) -> bool {
    let terms = id.leader_id.term.cmp(&committed.leader_id.term);
    match id.index.cmp(&committed.index) {
        Ordering::Less => terms.is_gt(),
        Ordering::Equal => terms.is_ne(),
        Ordering::Greater => terms.is_lt(),
    }
}

impl RaftLogReader<Types> for SharedLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.log.borrow().read(start, end, usize::MAX))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.log.borrow().read(start, end, APPEND_BYTES))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote.get())
    }
}

impl RaftLogStorage<Types> for SharedLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.log.borrow();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.single_voter.votes(vote);
        self.vote.set(Some(*vote));
        let Some(journal) = &self.journal else {
            return Ok(());
        };
        journal
            .writer
            .wait_durable(journal.append(&Record::Vote(*vote)))
            .await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let start = self.committed_below();
        self.committed.set(committed);
        let end = self.committed_below();
        if start < end {
            let entries = self.log.borrow().read(start, end, usize::MAX);
            self.backlog.borrow_mut().add(&entries);
        }
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let rounds = entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(round) => Some((round.ticket, round.time_millis)),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        let rounds: Vec<_> = rounds.collect();
        if let Some((_, time_millis)) = rounds.last() {
            self.observe(*time_millis);
        }
        self.log.borrow().check(&entries)?;
        self.single_voter.appends(&entries);
        self.reporter.appends(&entries);
        let journal = self.journal.as_ref();
        let committed = self.committed_below();
        let mark = journal.map(|journal| journal.entries(committed, &entries));
        self.change(|log| log.append(entries));
        match journal.zip(mark) {
            Some((journal, mark)) => journal.writer.when_durable(mark, callback),
            None => callback.io_completed(Ok(())),
        }
        let own = rounds.into_iter().filter(|(ticket, _)| *ticket != 0);
        own.for_each(|(ticket, _)| (self.appended)(ticket));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let end = last.map_or(0, |id| id.index + 1);
        if let Some(journal) = &self.journal {
            journal.append(&Record::Truncate { end });
        }
        self.change(|log| log.truncate(end));
        self.reporter.truncates(end);
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        self.change(|log| log.purge(last));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_something_that_was_committed_is_told_by_one_of_its_entries() {
        let id = LogId::new_term_index;
        let committed = id(3, 10);
        for (other, expected) in [
            (id(3, 10), false),
            (id(3, 9), false),
            (id(1, 4), false),
            (id(3, 11), false),
            (id(4, 11), false),
            // A leader's first entry, at an index where this member has another entry.
            (id(4, 10), true),
            (id(4, 9), true),
            (id(2, 10), true),
            (id(2, 11), true),
        ] {
            assert_eq!(is_without(other, committed), expected, "{other}");
        }
    }
}

//! Gets of a partition whose only voter is this member. They are executed as on a server outside a cluster, without a
//! read index.
//!
//! As long as the partition's consensus group reports a single voter, this server has applied all acknowledged writes,
//! and no other server can acknowledge any. The server checks this when a group begins, and again around each chunk,
//! because a partition may move away between two chunks.

use std::sync::atomic::Ordering;

use batchkv_cluster::ownership;
use batchkv_protocol::group_options;
use batchkv_protocol::{AnswerSink, Counters, GroupOptions};
use batchkv_store::{ChunkOperation, Exportable};

use super::{ReplicatedExecutor, refuse_gets, writes};
use crate::executor::Group;

/// Flags that have no effect on a group that only reads.
const OF_WRITES: u8 = group_options::ALL | group_options::LEADER;

impl<E: Exportable> ReplicatedExecutor<E> {
    /// Whether a group is read at once. It must only read, and this member must be the partition's single voter in the
    /// group's epoch.
    pub(super) fn may_read_immediately(&self, group: &Group<'_>) -> bool {
        let number = group.header.partition;
        let is_single_voter = || {
            let epoch = self.shared.groups.with(number, |running| {
                let term = running.handle.single_voter_term()?;
                Some(ownership::epoch(running.incarnation, term))
            });
            epoch.flatten() == Some(group.header.epoch)
        };
        let is_all_applied = || {
            let partition = self.partitions.get(number as usize);
            partition.is_some_and(|partition| partition.early.load(Ordering::Acquire) == 0)
        };
        group.header.flags & !OF_WRITES == 0
            && is_single_voter()
            && is_all_applied()
            && self.shared.expiry_time(number) == Ok(None)
            && !writes(group)
    }

    /// Executes gets of groups that [may be read](Self::may_read_immediately).
    pub(super) fn read_immediately(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut done = 0;
        for gets in chunk.chunk_by(|one, next| one.partition == next.partition) {
            let answered = self.read_partition(gets, answers, counters);
            done += answered;
            if answered < gets.len() {
                break;
            }
        }
        done
    }

    fn read_partition(
        &self,
        gets: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let (partition, mark) = (gets[0].partition, answers.mark());
        // While the closure runs, the consensus group does not end, and the records are not deleted.
        let read = self.shared.groups.with(partition, |running| {
            let term = running.handle.single_voter_term()?;
            let (slot, mut counted) = (self.shared.slots.of(partition), *counters);
            let read = self.shared.read(
                gets,
                &running.replica,
                slot,
                &GroupOptions::default(),
                answers,
                &mut counted,
            );
            (running.handle.single_voter_term() == Some(term)).then_some((read, counted))
        });
        match read.flatten() {
            Some((read, counted)) => {
                *counters = counted;
                read
            }
            None => {
                answers.rewind(mark);
                refuse_gets(gets, answers, counters)
            }
        }
    }
}

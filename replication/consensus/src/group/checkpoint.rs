//! Writes a group's part of a checkpoint while the group runs.
//!
//! A checkpoint has a part for each group: chunks of the state, then the state's position, the vote and the later entries.
//! All of them show the group at the same moment. The last record before this moment identifies it.

use std::future::ready;
use std::time::Duration;

use tokio::time::sleep;

use crate::dyn_state_machine::DynSnapshot;
use crate::journal::{CHUNK_PAUSE, CheckpointBlocks, GroupJournal, Record, SnapshotPosition};
use crate::limits::APPEND_BYTES;
use crate::raft_log::SharedLog;
use crate::state_machine_adapter::{Raft, StateMachineAdapter};
use crate::types::{Entry, Vote, entry_bytes};

/// While a group receives a snapshot, its part of a checkpoint waits. It checks again after this time.
const ARRIVAL_PAUSE: Duration = Duration::from_millis(50);
/// Most attempts to copy a state that changes faster than it is copied. The last attempt has no pauses, and stops the writes.
const COPY_TRIES_MAX: u32 = 3;

/// Writes a group's part of a checkpoint.
pub(super) async fn copy(
    raft: Raft,
    log: SharedLog,
    blocks: CheckpointBlocks,
) -> Result<(), String> {
    let Some(journal) = log.journal().cloned() else {
        return Err("it has no journal".to_owned());
    };
    for tries in 1..=COPY_TRIES_MAX {
        let (checkpoint, mut snapshot) = begin(&raft, &log, &journal).await?;
        let pause = (tries < COPY_TRIES_MAX).then_some(CHUNK_PAUSE);
        let copy = journal.copy_backlog.open();
        if tries == COPY_TRIES_MAX {
            copy.stop_group();
        }
        let may_pause = |bytes| copy.copied(bytes) && journal.writer.may_pause();
        if !copy_state(journal.group, &mut *snapshot, &blocks, pause, may_pause).await? {
            continue;
        }
        for record in checkpoint.records() {
            blocks.write(journal.group, &record).await?;
        }
        if let Some(intact) = journal.intact() {
            blocks.write(journal.group, &Record::Intact(intact)).await?;
        }
        return Ok(());
    }
    Err("it changes faster than it can be copied".to_owned())
}

/// Waits until the group receives no snapshot, and then returns its position and its state. Recovery reads the later journal
/// records after the checkpoint. If a snapshot had already begun, they would have its end without its beginning.
async fn begin(
    raft: &Raft,
    log: &SharedLog,
    journal: &GroupJournal,
) -> Result<(GroupCheckpoint, Box<dyn DynSnapshot>), String> {
    loop {
        let writer = &journal.writer;
        let (log, journal) = (log.clone(), journal.clone());
        let begun = raft.with_state_machine(move |adapter| {
            let is_idle = !journal.has_arriving();
            let begin = || {
                (
                    GroupCheckpoint::of(adapter, &log, &journal),
                    adapter.snapshot(),
                )
            };
            Box::pin(ready(is_idle.then(begin)))
        });
        match begun.await.map_err(|error| error.to_string())? {
            Some(begun) => return Ok(begun),
            None => writer.excuse_checkpoint(),
        }
        sleep(ARRIVAL_PAUSE).await;
    }
}

/// A group at one moment, without the state itself.
struct GroupCheckpoint {
    state: SnapshotPosition,
    vote: Option<Vote>,
    /// Entries below this index are committed.
    committed: u64,
    /// The entries after the state.
    entries: Vec<Entry>,
}

impl GroupCheckpoint {
    fn of(adapter: &StateMachineAdapter, log: &SharedLog, journal: &GroupJournal) -> Self {
        let (time_millis, meta) = adapter.position();
        let (vote, committed, entries) = log.state_after(meta.last_log_id);
        let state = SnapshotPosition {
            through: journal.writer.last(),
            time_millis,
            meta,
        };
        Self {
            state,
            vote,
            committed,
            entries,
        }
    }

    fn records(self) -> impl Iterator<Item = Record> {
        let committed = self.committed;
        let entries = in_pieces(self.entries).into_iter();
        { [Record::State(Box::new(self.state))].into_iter() }
            .chain(self.vote.map(Record::Vote))
            .chain(entries.map(move |entries| Record::Entries { committed, entries }))
    }
}

/// Copies the chunks of a state. Returns `false` if the copy was aborted because the state changed too fast.
///
/// The chunks also carry the writes that arrive during the copy. With a pause after each of them, the copy of a busy group would
/// grow for as long as the load lasts. A sync also stops the copy, so a copy that falls behind is not synced.
async fn copy_state(
    group: u32,
    snapshot: &mut dyn DynSnapshot,
    blocks: &CheckpointBlocks,
    pause: Option<Duration>,
    may_pause_after: impl Fn(usize) -> bool,
) -> Result<bool, String> {
    blocks.write(group, &Record::Begin).await?;
    while let Some(chunk) = snapshot.next().await {
        if chunk.is_empty() {
            return Ok(false);
        }
        let may_pause = may_pause_after(chunk.len());
        blocks.write(group, &Record::Chunk(chunk)).await?;
        if let Some(pause) = pause
            && !snapshot.is_falling_behind()
        {
            blocks.sync_if_due().await?;
            if may_pause {
                sleep(pause).await;
            }
        }
    }
    Ok(true)
}

/// Splits entries into parts of about [`APPEND_BYTES`].
fn in_pieces(entries: Vec<Entry>) -> Vec<Vec<Entry>> {
    let mut pieces = vec![Vec::new()];
    let mut bytes = 0;
    for entry in entries {
        bytes += entry_bytes(&entry);
        if bytes > APPEND_BYTES {
            pieces.push(Vec::new());
            bytes = 0;
        }
        if let Some(piece) = pieces.last_mut() {
            piece.push(entry);
        }
    }
    pieces
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::time::Instant;

    use super::{CHUNK_PAUSE, CheckpointBlocks, copy_state};
    use crate::journal::CheckpointStep;
    use crate::state_machine::SnapshotStream;

    /// Has a chunk for each flag. The flag tells whether the snapshot is falling behind after that chunk.
    struct Chunks {
        flags: std::vec::IntoIter<bool>,
        is_falling_behind: bool,
    }

    impl SnapshotStream for Chunks {
        async fn next(&mut self) -> Option<Bytes> {
            self.is_falling_behind = self.flags.next()?;
            Some(Bytes::from_static(b"chunk"))
        }

        fn is_falling_behind(&self) -> bool {
            self.is_falling_behind
        }
    }

    /// Copies five chunks, of which two keep up with the writes. Returns the time in pauses, and the number of offered syncs.
    async fn pauses_and_syncs(pause: Option<Duration>) -> (Duration, usize) {
        let mut chunks = Chunks {
            flags: vec![false, true, true, true, false].into_iter(),
            is_falling_behind: false,
        };
        let (blocks, mut steps) = CheckpointBlocks::channel();
        let syncs = tokio::spawn(async move {
            let mut syncs = 0;
            while let Some(step) = steps.recv().await {
                syncs += usize::from(step == CheckpointStep::SyncIfDue);
            }
            syncs
        });
        let began = Instant::now();
        assert_eq!(
            copy_state(1, &mut chunks, &blocks, pause, |_| true).await,
            Ok(true)
        );
        drop(blocks);
        (began.elapsed(), syncs.await.unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_pauses_and_syncs_only_after_chunks_that_keep_up_with_the_writes() {
        let found = pauses_and_syncs(Some(CHUNK_PAUSE)).await;
        assert_eq!(found, (2 * CHUNK_PAUSE, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_without_pauses_waits_for_no_sync() {
        assert_eq!(pauses_and_syncs(None).await, (Duration::ZERO, 0));
    }
}

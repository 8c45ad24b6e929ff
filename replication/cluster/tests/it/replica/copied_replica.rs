//! A replica, the entries that were applied to it, and the copies that were made of it meanwhile.

use super::model::Model;
use super::snapshots::{Spliced, split_end, whole_snapshot};
use batchkv_cluster::replica::{ReplicaFault, ReplicaImport, SnapshotId};
use batchkv_cluster::{ProposalAnswer, Replica};
use batchkv_store::Exportable;
use std::sync::Arc;

/// Mutants of the copy procedure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutant {
    Nothing,
    /// The snapshot lacks the writes that were made while the records were copied.
    WritesMeanwhileLost,
    /// The snapshot ends with the counters and the session table of its beginning.
    TableOfTheBeginning,
    /// The receiver applies entries again that its state already contains.
    NothingSkipped,
}

struct Entry {
    index: u64,
    proposals: Vec<Vec<u8>>,
    answers: Vec<ProposalAnswer>,
}

struct Transfer {
    id: SnapshotId,
    begun_at: u64,
    snapshot_of_the_beginning: Vec<u8>,
    chunks: Vec<Vec<u8>>,
}

pub(crate) struct CopiedReplica<E> {
    make: fn() -> E,
    mutant: Mutant,
    replica: Replica<E>,
    pub(crate) model: Model,
    log: Vec<Entry>,
    transfer: Option<Transfer>,
    copies: Vec<Replica<E>>,
}

fn borrowed(proposals: &[Vec<u8>]) -> impl Iterator<Item = &[u8]> {
    proposals.iter().map(Vec::as_slice)
}

/// Applies an entry and returns the answers to its proposals.
pub(crate) fn apply_all<'p, E: Exportable>(
    replica: &mut Replica<E>,
    index: u64,
    time_millis: u64,
    proposals: impl IntoIterator<Item = &'p [u8]>,
) -> Result<Vec<ProposalAnswer>, ReplicaFault> {
    let mut answers = Vec::new();
    replica.apply(index, time_millis, proposals, |answer, _| {
        answers.push(answer)
    })?;
    Ok(answers)
}

impl<E: Exportable> CopiedReplica<E> {
    pub(crate) fn new(make: fn() -> E, mutant: Mutant) -> Self {
        Self {
            make,
            mutant,
            replica: Replica::new(Arc::new(make()), 0),
            model: Model::default(),
            log: Vec::new(),
            transfer: None,
            copies: Vec::new(),
        }
    }

    /// Applies an entry to the replica and to all of its copies.
    pub(crate) fn apply(&mut self, proposals: Vec<Vec<u8>>) -> Result<Vec<ProposalAnswer>, String> {
        // Some indices hold no proposals.
        let index = self.log.last().map_or(3, |entry| entry.index + 2);
        let answers = apply_all(&mut self.replica, index, index, borrowed(&proposals));
        let answers = answers.map_err(|fault| fault.to_string())?;
        self.log.push(Entry {
            index,
            proposals,
            answers: answers.clone(),
        });
        let entry = self.log.last().unwrap();
        for copy in &mut self.copies {
            follow(copy, entry, 0)?;
        }
        Ok(answers)
    }

    pub(crate) fn begin_transfer(&mut self) {
        if self.transfer.is_none() {
            self.transfer = Some(Transfer {
                snapshot_of_the_beginning: whole_snapshot(&mut self.replica),
                id: self.replica.begin_snapshot(),
                begun_at: self.replica.applied(),
                chunks: Vec::new(),
            });
        }
    }

    pub(crate) fn fetch(&mut self, chunks: usize) -> Result<(), String> {
        for _ in 0..chunks {
            let Some(transfer) = &mut self.transfer else {
                break;
            };
            match self.replica.next_chunk(transfer.id).unwrap() {
                Some(chunk) => transfer.chunks.push(chunk),
                None => self.install()?,
            }
        }
        Ok(())
    }

    fn install(&mut self) -> Result<(), String> {
        let transfer = self.transfer.take().unwrap();
        let snapshot = self.snapshot_as_received(&transfer);
        let mut import = ReplicaImport::begin(Arc::new((self.make)()), 0);
        for chunk in snapshot.chunks() {
            import.take(chunk).unwrap();
        }
        let mut copy = import.finish().unwrap();
        // The receiver's group continues after the entry at which the snapshot began.
        let shift = if self.mutant == Mutant::NothingSkipped {
            copy.applied()
        } else {
            0
        };
        for entry in self
            .log
            .iter()
            .filter(|entry| entry.index > transfer.begun_at)
        {
            follow(&mut copy, entry, shift)?;
        }
        self.copies.push(copy);
        Ok(())
    }

    fn snapshot_as_received(&mut self, transfer: &Transfer) -> Spliced {
        let snapshot = transfer.chunks.concat();
        let (records, end) = split_end(&snapshot);
        let (records_of_the_beginning, end_of_the_beginning) =
            split_end(&transfer.snapshot_of_the_beginning);
        match self.mutant {
            Mutant::Nothing | Mutant::NothingSkipped => Spliced::Chunks(transfer.chunks.clone()),
            Mutant::WritesMeanwhileLost => Spliced::of(records_of_the_beginning, end),
            Mutant::TableOfTheBeginning => Spliced::of(records, end_of_the_beginning),
        }
    }

    /// All copies, including the unfinished one, must equal the replica, and the replica must equal the model.
    pub(crate) fn finish(mut self) -> Result<(), String> {
        self.fetch(usize::MAX)?;
        let digest = self.replica.digest();
        if digest.records != self.model.records.len() as u64 {
            return Err(format!("{digest:?}, not {}", self.model.records.len()));
        }
        if digest.content != content(&self.model) {
            return Err("the content is not the model's".to_owned());
        }
        for copy in &self.copies {
            let mut found = copy.digest();
            if self.mutant == Mutant::NothingSkipped {
                found.applied = digest.applied;
            }
            if found != digest {
                return Err(format!("the copy is {found:?}, not {digest:?}"));
            }
        }
        Ok(())
    }
}

/// Checks that the copy gives the same answers as the original, except for entries that the copy already contained.
fn follow<E: Exportable>(copy: &mut Replica<E>, entry: &Entry, shift: u64) -> Result<(), String> {
    let has_it = entry.index + shift <= copy.applied();
    let answers = apply_all(
        copy,
        entry.index + shift,
        entry.index,
        borrowed(&entry.proposals),
    );
    let answers = answers.map_err(|fault| fault.to_string())?;
    let is_right = if has_it {
        answers
            .iter()
            .all(|answer| *answer == ProposalAnswer::Unknown)
    } else {
        answers == entry.answers
    };
    is_right.then_some(()).ok_or_else(|| {
        format!(
            "entry {}: {answers:?}, not {:?}",
            entry.index, entry.answers
        )
    })
}

/// The sum of the hashes of the model's records, as in [`Digest`](batchkv_cluster::replica::Digest).
fn content(model: &Model) -> u64 {
    let hash = |(key, (version, value)): (&Vec<u8>, &(u64, Vec<u8>))| {
        let key_bytes = (key.len() as u16).to_le_bytes();
        let record = [&key_bytes[..], key, value, &version.to_le_bytes()].concat();
        batchkv_protocol::key_placement(&record)
    };
    model.records.iter().map(hash).fold(0, u64::wrapping_add)
}

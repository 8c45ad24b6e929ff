//! Earlier names of this crate's items, so that programs that use them still compile.

use crate::{CommitSignals, Directory, GroupCommit, Journal, JournalFault, SegmentRotation};
use std::io;

/// Earlier name of [`SegmentRotation`].
pub type Turn<F> = SegmentRotation<F>;

#[doc(hidden)]
impl<D: Directory> Journal<D> {
    pub fn begin_turn(&mut self) -> Result<Option<Turn<D::File>>, JournalFault> {
        self.begin_rotation()
    }

    pub fn end_turn(
        &mut self,
        turn: &Turn<D::File>,
        run: io::Result<()>,
    ) -> Result<(), JournalFault> {
        self.end_rotation(turn, run)
    }
}

#[doc(hidden)]
impl<D: Directory, S: CommitSignals> GroupCommit<D, S> {
    pub fn turn(&self, directory: &D) -> Result<(), JournalFault> {
        self.rotate(directory)
    }

    pub fn let_go(&self, sequence: u64) {
        self.purge_through(sequence);
    }
}

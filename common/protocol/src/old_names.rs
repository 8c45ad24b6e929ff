//! Earlier names of the protocol crate's modules and types, so that programs that use them still compile.

pub use crate::answer_buffer::AnswerBuffer as KeptAnswers;
pub use crate::answer_buffer::AnswerBufferCursor as KeptCursor;
pub use crate::answer_sink::AnswerSink as Answers;
pub use crate::key_placement::key_placement as placement;
pub use crate::ownership_table::OwnershipTable as LiveMap;
pub use crate::value_dedup::ValueDedup as Seen;

/// Earlier name of [`group_options`](crate::group_options).
pub mod options {
    pub use crate::group_options::*;
}

/// Earlier name of [`key_placement`](mod@crate::key_placement).
pub mod placement {
    pub use crate::key_placement::key_placement as placement;
    pub use crate::key_placement::*;
}

/// Earlier name of [`ownership_table`](crate::ownership_table).
pub mod live {
    pub use crate::ownership_table::OwnershipTable as LiveMap;
    pub use crate::ownership_table::*;
}

/// Earlier name of [`partition_map`](crate::partition_map).
pub mod map {
    pub use crate::partition_map::*;
}

#[expect(non_upper_case_globals, reason = "it stands for an earlier variant")]
impl crate::Refusal {
    /// Earlier name of [`SessionExpired`](Self::SessionExpired).
    #[doc(hidden)]
    pub const StreamExpired: Self = Self::SessionExpired;
}

impl crate::RequestWriter<'_> {
    /// Earlier name of [`open_session`](Self::open_session).
    #[doc(hidden)]
    pub fn open_stream(&mut self, partition: u32, epoch: u64) -> bool {
        self.open_session(partition, epoch)
    }
}

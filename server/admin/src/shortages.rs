//! The servers that lack memory or disk space, as the members themselves report it.

use std::collections::{BTreeMap, BTreeSet};

use batchkv_protocol::DetailedStatus;
use batchkv_protocol::store_state::StoreState;

/// The fields are as in [`StoreState`].
#[derive(Debug, Default)]
pub(crate) struct Shortages {
    pub(crate) full_disks: Vec<u64>,
    pub(crate) sentences: Vec<String>,
    pub(crate) waiting_snapshots: Vec<String>,
}

impl Shortages {
    /// Combines both sources, because the members' own addresses may be out of reach.
    pub(crate) fn of(host: &DetailedStatus, members: &BTreeMap<u64, DetailedStatus>) -> Self {
        let states = members.values().chain([host]).filter_map(StoreState::of);
        let states: Vec<_> = states.collect();
        let full_disks: BTreeSet<_> = states.iter().flat_map(|it| &it.full_disks).collect();
        // Each member has the sentences of all, with figures of another moment.
        let longest = |field: fn(&StoreState) -> &Vec<String>| {
            let lists = states.iter().map(field);
            lists.max_by_key(|it| it.len()).cloned().unwrap_or_default()
        };
        Self {
            full_disks: full_disks.into_iter().copied().collect(),
            sentences: longest(|it| &it.shortages),
            waiting_snapshots: longest(|it| &it.waiting_snapshots),
        }
    }

    /// The sentences about full stores and about snapshots that wait.
    pub(crate) fn all_sentences(&self) -> impl Iterator<Item = &String> {
        self.sentences.iter().chain(&self.waiting_snapshots)
    }
}

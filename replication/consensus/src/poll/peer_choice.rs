//! Chooses the peers that a read polls: as few as a majority needs, and those that have answered promptly.

use std::collections::BTreeMap;

use super::confirm::AwaitedReports;

/// Remembers which peers were late.
#[derive(Debug, Default)]
pub(super) struct PeerChoice {
    /// The number of the last event in which each peer was late.
    late: BTreeMap<u64, u64>,
    events: u64,
}

impl PeerChoice {
    /// These peers have not answered in time, or had no report. All others are asked before them.
    pub(super) fn note_late(&mut self, peers: impl IntoIterator<Item = u64>) {
        self.events += 1;
        self.late
            .extend(peers.into_iter().map(|peer| (peer, self.events)));
    }

    /// The peers that `node` asks. It prefers the ids that follow its own, so the leaders spread their polls.
    pub(super) fn choose(&self, node: u64, awaited: AwaitedReports) -> Vec<u64> {
        let mut peers = Vec::from_iter(awaited.followers);
        peers.sort_by_key(|peer| (self.late.get(peer), peer.wrapping_sub(node)));
        peers.truncate(peers.len().saturating_sub(awaited.spare));
        peers.extend(awaited.leader);
        peers
    }
}

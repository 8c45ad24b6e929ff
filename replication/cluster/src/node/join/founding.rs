//! The founder's decisions about a new cluster's groups: each begins with all its voters. This module has no I/O.
//!
//! 1. The founder places no partition until the servers that answered it are up, and the directory has its voters. Until then no
//!    server can acknowledge a write. The wait has a time limit, because one of these servers may have died.
//! 2. The founder alone creates each group, because it certainly lives. So it is among the first voters, and the partition moves
//!    from there. The other voters start the group empty, as they do for any partition that is placed on them.
//! 3. Any set of first voters is safe, because a group is created only once. A server without cofounders chooses only itself.

use crate::directory::{Command, ServerRecord};
use crate::node::cluster_view::ClusterView;
use crate::placement::ServerState;
use std::iter::once;
use std::time::Duration;

/// How long after its start a founder waits for its cofounders.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);

impl ClusterView<'_> {
    /// The command with which the directory's leader carries out a placement; `None` while it waits for its cofounders.
    pub(in crate::node) fn placement(&self, mut command: Command) -> Option<Command> {
        if let Command::Place { before, after, .. } = &mut command
            && before.is_empty()
        {
            if self.is_founding() && !self.have_cofounders_joined() {
                return None;
            }
            *after = self.first_voters(after);
        }
        Some(command)
    }

    /// The voters with which this server creates a group that is `wanted` on these servers. The first is this server.
    /// A silent server counts, too: on a busy machine it is only slow.
    pub(in crate::node) fn first_voters(&self, wanted: &[u64]) -> Vec<u64> {
        let is_other = |id: &u64| self.peers.cofounders > 0 && *id != self.me;
        let others = wanted.iter().copied().filter(is_other);
        once(self.me)
            .chain(others)
            .take(wanted.len().max(1))
            .collect()
    }

    /// Whether a voter does not know of its new group yet. It would not answer, and the first election would time out.
    pub(in crate::node) fn awaits_voters(&self, wanted: &[u64]) -> bool {
        let voters = self.first_voters(wanted).into_iter();
        let voters = voters.filter(|id| self.is_alive(*id));
        let mut messages = voters.filter_map(|id| self.peers.message(id));
        self.is_founding() && messages.any(|it| it.directory < self.directory.version())
    }

    pub(in crate::node) fn is_founding(&self) -> bool {
        self.peers.cofounders > 0 && self.now < FOUNDING_TIMEOUT
    }

    fn have_cofounders_joined(&self) -> bool {
        let is_up = |it: &&ServerRecord| it.state == ServerState::Up;
        let up = self.directory.servers().iter().filter(is_up).count();
        up > self.peers.cofounders && self.has_voters() && !self.directory_group.changing
    }
}

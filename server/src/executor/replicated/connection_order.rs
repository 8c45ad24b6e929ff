//! Keeps the order of one connection's groups on one partition. Some of them wait for the log, others for a read
//! index.
//!
//! Writes of a connection may overlap: the log keeps their order. A group that only reads waits until all earlier
//! writes have taken effect. A write waits until all earlier reads are executed.

use std::collections::{HashMap, VecDeque};

/// The kind of a group decides which step it waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupKind {
    /// The group only reads and waits for a read index.
    Read,
    /// The group writes and is proposed.
    Write,
}

/// One partition's groups, by connection. `G` is a group that waits for earlier ones.
#[derive(Debug)]
pub(crate) struct ConnectionOrder<G>(HashMap<u64, ConnectionQueue<G>>);

impl<G> Default for ConnectionOrder<G> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

#[derive(Debug)]
struct ConnectionQueue<G> {
    /// Number of groups in progress, which are all of one kind.
    under_way: usize,
    kind: GroupKind,
    waiting: VecDeque<(GroupKind, G)>,
}

impl<G> ConnectionOrder<G> {
    /// Adds a group. Returns it if it may start at once.
    pub(crate) fn enter(&mut self, connection: u64, kind: GroupKind, group: G) -> Option<G> {
        let lane = self.0.entry(connection).or_insert_with(|| ConnectionQueue {
            under_way: 0,
            kind,
            waiting: VecDeque::new(),
        });
        if lane.waiting.is_empty() && (lane.under_way == 0 || lane.kind == kind) {
            lane.kind = kind;
            lane.under_way += 1;
            return Some(group);
        }
        lane.waiting.push_back((kind, group));
        None
    }

    /// Removes a group from its queue: it was executed, or never will be. Returns the groups that may start now, in their order.
    pub(crate) fn leave(&mut self, connection: u64) -> Vec<(GroupKind, G)> {
        let Some(lane) = self.0.get_mut(&connection) else {
            return Vec::new();
        };
        lane.under_way -= 1;
        if lane.under_way > 0 {
            return Vec::new();
        }
        let Some((kind, _)) = lane.waiting.front() else {
            self.0.remove(&connection);
            return Vec::new();
        };
        lane.kind = *kind;
        let mut next = Vec::new();
        while lane
            .waiting
            .front()
            .is_some_and(|(kind, _)| *kind == lane.kind)
        {
            next.extend(lane.waiting.pop_front());
        }
        lane.under_way = next.len();
        next
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionOrder, GroupKind};
    use proptest::prelude::*;

    proptest! {
        /// In whatever order groups end, all groups start. No group starts before the earlier groups of the other kind
        /// have ended.
        #[test]
        fn reads_and_writes_of_a_connection_keep_their_order(
            groups in prop::collection::vec((0..3_u64, any::<bool>()), 0..60),
            ends in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>()), 0..200),
        ) {
            let mut order = ConnectionOrder::default();
            let mut coming = groups.iter().copied().enumerate();
            let mut under_way: Vec<usize> = Vec::new();
            let mut ended = vec![false; groups.len()];
            let kind = |group: usize| if groups[group].1 { GroupKind::Write } else { GroupKind::Read };
            let check = |group: usize, ended: &[bool]| {
                (0..group).all(|earlier| {
                    groups[earlier].0 != groups[group].0
                        || kind(earlier) == kind(group)
                        || ended[earlier]
                })
            };
            let mut ends = ends.into_iter();
            loop {
                let end = ends.next();
                let comes = end.as_ref().is_none_or(|(comes, _)| *comes);
                if comes && let Some((group, (connection, _))) = coming.next() {
                    if let Some(group) = order.enter(connection, kind(group), group) {
                        prop_assert!(check(group, &ended));
                        under_way.push(group);
                    }
                } else if !under_way.is_empty() {
                    let place = end.map_or(0, |(_, index)| index.index(under_way.len()));
                    let done = under_way.remove(place);
                    ended[done] = true;
                    for (said, group) in order.leave(groups[done].0) {
                        prop_assert_eq!(said, kind(group));
                        prop_assert!(check(group, &ended));
                        under_way.push(group);
                    }
                } else if comes {
                    break;
                }
            }
            prop_assert!(ended.iter().all(|ended| *ended));
            prop_assert!(order.0.is_empty(), "nothing is kept of connections without groups");
        }
    }
}

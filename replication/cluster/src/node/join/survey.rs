//! The evaluation of the answers that a member gets when it reports its addresses.

use batchkv_protocol::JoinAnswer;
use batchkv_protocol::join::Membership;
use std::collections::BTreeMap;

/// The answers of other servers: about themselves, and about the member that asked.
#[derive(Debug, Default)]
pub(in crate::node) struct Survey {
    /// The cluster and the id of the member that asks.
    me: (u128, u64),
    /// Peer addresses of other members of its cluster, by id.
    pub(in crate::node) peers: BTreeMap<u64, String>,
    /// Other clusters, by the names that resolved to their servers.
    pub(in crate::node) other_clusters: BTreeMap<String, u128>,
    pub(in crate::node) has_reached_itself: bool,
    pub(in crate::node) is_replaced: bool,
    /// The name of a member that refuses this server, and its reason.
    pub(super) refusal: Option<(String, String)>,
    is_present: bool,
}

impl Survey {
    pub(in crate::node) fn new(me: (u128, u64)) -> Self {
        Self {
            me,
            ..Self::default()
        }
    }

    /// Adds the answer of a server that `name` resolved to.
    pub(super) fn receive(&mut self, name: &str, answer: &JoinAnswer) {
        if let JoinAnswer::Refused { reason } = answer {
            self.refusal = Some((name.to_owned(), reason.clone()));
        }
        let JoinAnswer::Member {
            cluster,
            server,
            peer_address,
            membership,
        } = answer
        else {
            return;
        };
        if *cluster != self.me.0 {
            self.other_clusters.insert(name.to_owned(), *cluster);
        } else if *server == self.me.1 {
            self.has_reached_itself = true;
        } else {
            self.peers.insert(*server, peer_address.clone());
            self.is_present |= *membership == Membership::Present;
            self.is_replaced |= *membership == Membership::Replaced;
        }
    }

    /// Whether another member knew if this one was replaced.
    pub(super) fn knows_membership(&self) -> bool {
        self.is_present || self.is_replaced
    }

    /// A seed that belongs to another cluster, and that cluster, unless a member of the own cluster has answered.
    pub(super) fn foreign_seed(&self, seeds: &[String]) -> Option<(&String, &u128)> {
        let mut others = self.other_clusters.iter();
        others.find(|(name, _)| self.peers.is_empty() && seeds.contains(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(cluster: u128, server: u64, membership: Membership) -> JoinAnswer {
        let peer_address = format!("kv{server}:18080");
        JoinAnswer::Member {
            cluster,
            server,
            peer_address,
            membership,
        }
    }

    #[test]
    fn only_another_member_of_the_same_cluster_can_say_that_a_server_was_replaced() {
        let mut survey = Survey::new((7, 1));
        survey.receive("kv2", &member(8, 2, Membership::Replaced));
        survey.receive("kv3", &member(7, 3, Membership::Unknown));
        assert!(!survey.has_reached_itself);
        survey.receive("kv1", &member(7, 1, Membership::Replaced));
        assert!(survey.has_reached_itself && !survey.knows_membership());
        survey.receive("kv4", &member(7, 4, Membership::Replaced));
        assert!(survey.is_replaced && survey.knows_membership());
        assert_eq!(Vec::from_iter(survey.peers.into_keys()), [3, 4]);
    }

    #[test]
    fn another_cluster_prevents_a_return_only_at_a_seed_and_if_no_member_answers() {
        let seeds = ["kv2".to_owned()];
        let mut survey = Survey::new((7, 1));
        survey.receive("old-address", &member(8, 1, Membership::Unknown));
        assert_eq!(survey.foreign_seed(&seeds), None);
        survey.receive("kv2", &member(8, 2, Membership::Unknown));
        assert_eq!(survey.foreign_seed(&seeds), Some((&seeds[0], &8)));
        survey.receive("kv3", &member(7, 3, Membership::Unknown));
        assert_eq!(survey.foreign_seed(&seeds), None);
    }
}

//! Compares the members' wall clocks, and chooses the one that this member follows. This module has no I/O.
//!
//! A clock is represented by its *origin*: its reading less this member's monotonic time. So a silent member's clock runs on.
//!
//! 1. A member follows its own clock, unless that is far from the lower median of all clocks. Then it follows the median.
//! 2. A delayed message can only lower an origin. So a lower origin counts only after it has persisted.
//! 3. Expiry cannot be undone. So a large step forward counts only after the other members had time to correct their clocks.
//! 4. After its start a member has no time until two clocks agree, or it has heard all members, or [`START_TIME`] has passed.
//!    A member that hears nobody, and can commit nothing alone, keeps waiting.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::placement::ServerState;

/// Clocks that differ by more disagree.
const SKEW_MAX: Duration = Duration::from_secs(2);
/// A clock's origin falls to the highest sample of a period of this length.
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// How long a large step forward must persist: longer than the two periods in which a corrected clock falls.
const ADVANCE_TIME: Duration = Duration::from_secs(3);
const START_TIME: Duration = Duration::from_secs(2);
/// The number of clocks among which a wrong one is in the minority.
const CLOCKS_MIN: usize = 3;

/// The members' clocks. Each `now` is this member's monotonic time.
#[derive(Debug, Default)]
pub(super) struct MemberClocks {
    peers: BTreeMap<u64, PeerClock>,
    /// The origin of the clock that this member follows.
    pub(super) origin: Option<Duration>,
    /// Since when a large step forward waits.
    advancing_since: Option<Duration>,
    is_reported: bool,
}

#[derive(Debug, Default)]
struct PeerClock {
    origin: Duration,
    /// The start of the present period, and its highest sample.
    period: Option<(Duration, Duration)>,
}

impl MemberClocks {
    /// Takes the time since 1970 that another member has announced.
    pub(super) fn receive(&mut self, from: u64, wall: Duration, now: Duration) {
        let (peer, sample) = (
            self.peers.entry(from).or_default(),
            wall.saturating_sub(now),
        );
        let (since, highest) = peer.period.unwrap_or((now, sample));
        let highest = highest.max(sample);
        (peer.origin, peer.period) = match now >= since + SAMPLE_TIME {
            true => (highest, None),
            false => (peer.origin.max(sample), Some((since, highest))),
        };
    }

    /// Chooses the origin, given this member's time since 1970. Returns a message for the operator if that clock has become
    /// wrong or right.
    pub(super) fn choose(
        &mut self,
        (wall, now): (Duration, Duration),
        others: &BTreeMap<u64, ServerState>,
        commits_alone: bool,
    ) -> Option<String> {
        self.peers.retain(|id, _| others.contains_key(id));
        let own = wall.saturating_sub(now);
        let origins = self.origins(own, others);
        let median = origins[(origins.len() - 1) / 2];
        let agrees = |origin: &&Duration| origin.abs_diff(median) <= SKEW_MAX;
        let is_known = self.origin.is_some()
            || origins.iter().filter(agrees).count() > 1
            || self.peers.len() == others.len()
            || now >= START_TIME && (commits_alone || origins.len() > 1);
        let chosen = if agrees(&&own) { own } else { median };
        let advances = origins.len() > 1 && self.origin.is_some_and(|it| chosen > it + SKEW_MAX);
        self.advancing_since = advances.then(|| self.advancing_since.unwrap_or(now));
        if !is_known
            || self
                .advancing_since
                .is_some_and(|since| now < since + ADVANCE_TIME)
        {
            return None;
        }
        self.origin = Some(chosen);
        self.report(own, median)
    }

    /// The origins that count, in rising order. A restarted server may be in the directory twice, so joining and gone servers
    /// count only where clocks are too few.
    fn origins(&self, own: Duration, others: &BTreeMap<u64, ServerState>) -> Vec<Duration> {
        let is_active = |id: &u64| matches!(others[id], ServerState::Up | ServerState::Draining);
        let of = |active| {
            let peers = self
                .peers
                .iter()
                .filter(move |(id, _)| is_active(id) == active);
            peers.map(|(_, peer)| peer.origin)
        };
        let mut origins: Vec<Duration> = of(true).chain([own]).collect();
        origins.extend(of(false).take(CLOCKS_MIN.saturating_sub(origins.len())));
        origins.sort_unstable();
        origins
    }

    fn report(&mut self, own: Duration, median: Duration) -> Option<String> {
        let skew = own.abs_diff(median);
        // A clock at the limit must not fill the log.
        let is_wrong = skew
            > if self.is_reported {
                SKEW_MAX / 2
            } else {
                SKEW_MAX
            };
        let side = if own > median { "ahead of" } else { "behind" };
        (std::mem::replace(&mut self.is_reported, is_wrong) != is_wrong).then(|| match is_wrong {
            true => format!(
                "this server's clock is {skew:.1?} {side} the median of the members' clocks, and the limit is {SKEW_MAX:?}: \
                 deadlines follow the median. Synchronise the clocks"
            ),
            false => "this server's clock agrees with the other members' clocks again".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: u64 = 10_000;
    const AHEAD: u64 = 20_000;
    const BEHIND: u64 = 5_000;

    #[derive(Default)]
    struct Member {
        clocks: MemberClocks,
        others: BTreeMap<u64, ServerState>,
        commits_alone: bool,
        now: Duration,
        messages: Vec<String>,
    }

    impl Member {
        fn of(members: u64) -> Self {
            let others = (1..members).map(|id| (id, ServerState::Up)).collect();
            Self {
                others,
                ..Self::default()
            }
        }

        /// Runs heartbeats with clocks of these origins, in seconds. Returns the origins that the member follows in turn.
        fn run(&mut self, heartbeats: u32, own: u64, heard: &[u64]) -> Vec<u64> {
            let mut followed = Vec::new();
            for _ in 0..heartbeats {
                self.now += Duration::from_millis(100);
                let wall = |origin| Duration::from_secs(origin) + self.now;
                for (id, origin) in (1..).zip(heard) {
                    self.clocks.receive(id, wall(*origin), self.now);
                }
                let message =
                    self.clocks
                        .choose((wall(own), self.now), &self.others, self.commits_alone);
                self.messages.extend(message);
                followed.extend(self.clocks.origin.map(|it| it.as_secs()));
            }
            followed.dedup();
            followed
        }
    }

    #[test]
    fn a_large_step_is_reported_once_and_never_followed_even_while_all_others_are_silent() {
        for (wrong, words) in [(AHEAD, "10000.0s ahead of"), (BEHIND, "5000.0s behind")] {
            let mut member = Member::of(3);
            assert_eq!(member.run(1, RIGHT + 2, &[RIGHT, RIGHT]), [RIGHT + 2]);
            assert_eq!(member.run(100, wrong, &[]), [RIGHT]);
            assert_eq!(member.run(100, RIGHT, &[RIGHT, wrong]), [RIGHT]);
            assert!(
                matches!(&member.messages[..], [first, second] if first.contains(words) && second.contains("again"))
            );
        }
    }

    #[test]
    fn delayed_messages_change_nothing_but_a_step_of_most_clocks_is_followed() {
        let mut member = Member::of(3);
        for heartbeats in 1..30 {
            assert_eq!(member.run(heartbeats, RIGHT, &[RIGHT; 2]), [RIGHT]);
            member.now += Duration::from_secs(60);
            assert_eq!(member.run(5, RIGHT, &[RIGHT - 60; 2]), [RIGHT]);
        }
        assert_eq!(member.run(40, RIGHT, &[BEHIND; 2]), [RIGHT, BEHIND]);
        assert_eq!(member.run(40, RIGHT, &[AHEAD; 2]), [BEHIND, AHEAD]);
    }

    #[test]
    fn clocks_that_are_ahead_one_after_the_other_are_no_majority() {
        let mut member = Member::of(3);
        member.run(12, RIGHT, &[RIGHT, AHEAD]);
        assert_eq!(member.run(100, AHEAD, &[RIGHT; 2]), [RIGHT]);
    }

    #[test]
    fn the_clock_of_a_restarted_server_counts_once() {
        let mut member = Member::of(3);
        member.others.insert(3, ServerState::Joining);
        assert_eq!(member.run(50, RIGHT, &[RIGHT, BEHIND, BEHIND]), [RIGHT]);
        member.others.insert(1, ServerState::Gone);
        assert_eq!(member.run(50, RIGHT, &[]), [RIGHT]);
    }

    #[test]
    fn a_member_waits_at_its_start_only_while_its_clock_is_in_doubt() {
        assert_eq!(Member::of(1).run(1, AHEAD, &[]), [AHEAD]);
        assert_eq!(Member::of(2).run(1, AHEAD, &[RIGHT]), [RIGHT]);
        assert_eq!(Member::of(5).run(1, RIGHT, &[RIGHT]), [RIGHT]);
        assert!(Member::of(3).run(100, AHEAD, &[]).is_empty());
        for (commits_alone, heard, followed) in [(true, &[][..], AHEAD), (false, &[RIGHT], RIGHT)] {
            let mut member = Member {
                commits_alone,
                ..Member::of(3)
            };
            assert!(member.run(19, AHEAD, heard).is_empty());
            assert_eq!(member.run(1, AHEAD, heard), [followed]);
        }
    }
}

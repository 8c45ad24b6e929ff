//! Decides how many servers a cluster should have: a pure function of the measured samples.
//!
//! For each resource, the policy computes how many servers would run the present load at the target utilization. The scarcest
//! resource decides how many are needed.
//!
//! 1. The cluster grows when more servers are needed than exist throughout `grow_after`. A short spike changes nothing.
//! 2. The cluster shrinks when, throughout `shrink_after`, the remaining servers would have stayed below [`SPARE`] of the target
//!    utilization. So the load must rise by a quarter before a removed server is needed again, and a load that swings around
//!    a threshold changes nothing.
//! 3. At least `cooldown` passes between two changes, and each change adds or removes at most `step` servers.

use std::time::Duration;

/// After a removal, the remaining servers may reach at most this share of the target utilization.
const SPARE: f64 = 0.8;
/// The target utilization of a machine's cores, memory and link.
const CPU_AIM: f64 = 0.75;
const MEMORY_AIM: f64 = 0.8;
const LINK_AIM: f64 = 0.75;

/// The limits and delays that the user has set.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Policy {
    /// Fewest servers.
    pub(crate) min: u32,
    /// Most servers.
    pub(crate) max: u32,
    /// The operations a second that one server should handle.
    pub(crate) ops_per_server: f64,
    pub(crate) grow_after: Duration,
    pub(crate) shrink_after: Duration,
    pub(crate) cooldown: Duration,
    pub(crate) step: u32,
}

/// The load of a cluster at one moment. Shares are from 0 to 1, averaged over the servers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub(crate) at: Duration,
    pub(crate) servers: u32,
    pub(crate) ops_per_sec: f64,
    /// The used share of the machines' cores.
    pub(crate) cpu: f64,
    /// The used share of the machines' memory.
    pub(crate) memory: f64,
    /// The used share of the machines' busiest network interface.
    pub(crate) link: f64,
}

/// The number of servers that there should be now, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) wanted: u32,
    pub(crate) reason: String,
}

/// The number of servers that the present load needs, and the resource that decides it.
#[derive(Debug, Clone, Copy)]
struct Demand {
    servers: f64,
    resource: &'static str,
}

impl Sample {
    fn need(&self, policy: &Policy) -> Demand {
        let share = |share: f64, aim: f64| f64::from(self.servers) * share / aim;
        let needs = [
            ("operations", self.ops_per_sec / policy.ops_per_server),
            ("CPU", share(self.cpu, CPU_AIM)),
            ("memory", share(self.memory, MEMORY_AIM)),
            ("network", share(self.link, LINK_AIM)),
        ];
        let needs = needs.map(|(resource, servers)| Demand { servers, resource });
        let most = |one: Demand, other: Demand| match other.servers > one.servers {
            true => other,
            false => one,
        };
        needs.into_iter().fold(needs[0], most)
    }
}

/// Decides from `samples`, the last of which is the present one. `changed` is the time at which the number of servers last
/// changed.
pub(crate) fn decide(policy: &Policy, samples: &[Sample], changed: Option<Duration>) -> Decision {
    let Some(now) = samples.last() else {
        return stay(0, "nothing is measured yet".to_owned());
    };
    let there = now.servers;
    let bounded = there.clamp(policy.min, policy.max);
    if bounded != there {
        let reason = format!("{} to {} are allowed", policy.min, policy.max);
        return towards(policy, there, bounded, reason);
    }
    let rests = changed.is_some_and(|changed| now.at.saturating_sub(changed) < policy.cooldown);
    if rests {
        return stay(there, "their number has just changed".to_owned());
    }
    let needs = |span| needs_throughout(policy, samples, span);
    if let Some((least, _)) = needs(policy.grow_after)
        && least.servers > f64::from(there)
        && there < policy.max
    {
        let wanted = (least.servers.ceil() as u32).min(policy.max);
        let reason = because(least, policy.grow_after, "at least");
        return towards(policy, there, wanted, reason);
    }
    if let Some((_, most)) = needs(policy.shrink_after) {
        let wanted = ((most.servers / SPARE).ceil() as u32).max(policy.min);
        if wanted < there {
            let reason = because(most, policy.shrink_after, "at most");
            return towards(policy, there, wanted, reason);
        }
    }
    let Demand { servers, resource } = now.need(policy);
    stay(there, format!("{resource} keep {servers:.1} of them busy"))
}

fn stay(wanted: u32, reason: String) -> Decision {
    Decision { wanted, reason }
}

/// Moves towards `wanted` by at most one step.
fn towards(policy: &Policy, there: u32, wanted: u32, reason: String) -> Decision {
    let (fewest, most) = (
        there.saturating_sub(policy.step),
        there.saturating_add(policy.step),
    );
    let wanted = wanted.clamp(fewest, most);
    Decision { wanted, reason }
}

fn because(need: Demand, span: Duration, bound: &str) -> String {
    let Demand { servers, resource } = need;
    let secs = span.as_secs_f64();
    format!("for {secs} s {resource} kept {bound} {servers:.1} servers busy")
}

/// The lowest and the highest need within the last `span`; `None` if the samples do not reach back that far.
fn needs_throughout(
    policy: &Policy,
    samples: &[Sample],
    span: Duration,
) -> Option<(Demand, Demand)> {
    let since = samples.last()?.at.checked_sub(span)?;
    let first = samples.iter().rposition(|sample| sample.at <= since)?;
    let needs = samples[first..].iter().map(|sample| sample.need(policy));
    let least = needs
        .clone()
        .min_by(|one, other| one.servers.total_cmp(&other.servers));
    let most = needs.max_by(|one, other| one.servers.total_cmp(&other.servers));
    least.zip(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that a server takes to start or to end.
    const CHANGE_SECS: u64 = 5;

    fn policy() -> Policy {
        let secs = Duration::from_secs;
        Policy {
            min: 1,
            max: 10,
            ops_per_server: 1e6,
            grow_after: secs(10),
            shrink_after: secs(60),
            cooldown: secs(30),
            step: 1,
        }
    }

    /// Simulates a load in operations a second. Returns the number of servers in each second.
    fn simulate(policy: &Policy, secs: u64, load: impl Fn(u64) -> f64) -> Vec<u32> {
        let (mut servers, mut changed) = (policy.min, None);
        let (mut samples, mut course) = (Vec::new(), Vec::new());
        let mut coming: Option<(u64, u32)> = None;
        for second in 0..secs {
            if let Some((_, wanted)) = coming.take_if(|(at, _)| *at <= second) {
                servers = wanted;
            }
            let at = Duration::from_secs(second);
            let ops_per_sec = load(second);
            let share = (ops_per_sec / 1.5e6 / f64::from(servers)).min(1.0);
            samples.push(Sample {
                at,
                servers,
                ops_per_sec,
                cpu: share,
                memory: 0.1,
                link: 0.0,
            });
            if coming.is_none() {
                let recent = samples.len().saturating_sub(100);
                let wanted = decide(policy, &samples[recent..], changed).wanted;
                if wanted != servers {
                    (coming, changed) = (Some((second + CHANGE_SECS, wanted)), Some(at));
                }
            }
            course.push(servers);
        }
        course
    }

    fn changes(course: &[u32]) -> usize {
        course.windows(2).filter(|pair| pair[0] != pair[1]).count()
    }

    /// How often the direction changed between growing and shrinking.
    fn reversals(course: &[u32]) -> usize {
        let steps = course.windows(2).map(|pair| pair[1].cmp(&pair[0]));
        let steps: Vec<_> = steps.filter(|step| step.is_ne()).collect();
        steps.windows(2).filter(|pair| pair[0] != pair[1]).count()
    }

    #[test]
    fn a_ramp_is_followed_up_and_down_without_turning_back() {
        let up_and_down = |second: u64| match second {
            0..900 => second as f64 * 1e4,
            _ => 1800_u64.saturating_sub(second) as f64 * 1e4,
        };
        let course = simulate(&policy(), 2200, up_and_down);
        assert_eq!(course.iter().max(), Some(&9));
        assert_eq!(course.last(), Some(&1));
        assert_eq!((changes(&course), reversals(&course)), (16, 1));
        // While the load rises by one server in 100 s, the cluster lacks at most a quarter of a server.
        for (second, servers) in (100..900).zip(&course[100..900]) {
            assert!(up_and_down(second) <= f64::from(*servers) * 1e6 + 2.5e5);
        }
    }

    #[test]
    fn a_day_of_four_hours_with_noise_reverses_once() {
        let day = |second: u64| {
            let phase = second as f64 / 14_400.0 * std::f64::consts::TAU;
            let noise = (second * 7919 % 101) as f64 / 1010.0 - 0.05;
            (5.0 - 4.0 * phase.cos()) * (1.0 + noise) * 1e6
        };
        let course = simulate(&policy(), 14_400, day);
        assert_eq!(reversals(&course), 1, "{} changes", changes(&course));
        assert!(*course.iter().max().unwrap() >= 9);
        assert!(*course.last().unwrap() <= 2);
    }

    #[test]
    #[ignore = "full tier"]
    fn short_spikes_and_oscillating_load_do_not_scale() {
        let spikes = |second: u64| match second % 60 {
            0..8 => 9e6,
            _ => 5e5,
        };
        assert_eq!(changes(&simulate(&policy(), 3600, spikes)), 0);
        for half_period in [1, 5, 15, 40, 100, 300] {
            let swings = |second: u64| match second / half_period % 2 {
                0 => 2.7e6,
                _ => 3.3e6,
            };
            let course = simulate(&policy(), 7200, swings);
            assert!(changes(&course) <= 3, "{half_period}: {}", changes(&course));
            assert_eq!(reversals(&course), 0, "{half_period}");
        }
    }

    #[test]
    #[ignore = "full tier"]
    fn constant_load_settles_on_one_size() {
        for load in 0_u32..=120 {
            let course = simulate(&policy(), 1200, |_| f64::from(load) * 1e5);
            assert_eq!(reversals(&course), 0, "{load}");
            assert_eq!(changes(&course[900..]), 0, "{load}");
            let needed = load.div_ceil(10);
            assert_eq!(course.last(), Some(&needed.clamp(1, 10)), "{load}");
        }
    }

    #[test]
    fn bounds_and_steps_hold_and_the_scarcest_resource_is_named() {
        let policy = Policy {
            min: 2,
            step: 2,
            ..policy()
        };
        let sample = |second, servers| Sample {
            at: Duration::from_secs(second),
            servers,
            ops_per_sec: 0.0,
            cpu: 0.1,
            memory: 0.96,
            link: 0.2,
        };
        let wanted = |servers| decide(&policy, &[sample(0, servers)], None).wanted;
        assert_eq!([0, 1, 2, 11, 14].map(wanted), [2, 2, 2, 10, 12]);
        let samples: Vec<_> = (0..20).map(|second| sample(second, 7)).collect();
        let decision = decide(&policy, &samples, None);
        assert_eq!(decision.wanted, 9);
        assert_eq!(
            decision.reason,
            "for 10 s memory kept at least 8.4 servers busy"
        );
        let changed = Some(Duration::from_secs(1));
        assert_eq!(decide(&policy, &samples, changed).wanted, 7);
    }
}

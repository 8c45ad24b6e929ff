//! Sums the traffic of a machine's interfaces, and the time for which its busiest link was busy.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::proc_files::Traffic;

/// Converts an interface's `speed`, in megabits a second, to bytes a second.
const BYTES_PER_MEGABIT: f64 = 125_000.0;
/// Traffic that exceeds the rate of a qdisc by this factor did not pass through it.
const SHAPED_USE_MAX: f64 = 1.25;
/// The speed that veth devices and bridges report, although nothing limits them to it.
const VIRTUAL_MEGABITS: f64 = 10_000.0;
const LOOPBACK: &str = "lo";

/// The sums never fall, although interfaces may vanish.
#[derive(Debug, Default)]
pub(crate) struct LinkCounters {
    /// The bytes per second of each interface that a qdisc limits.
    pub(crate) shaped_rates: HashMap<String, f64>,
    /// The program uses only loopback, so no other link can limit it.
    pub(crate) is_loopback_only: bool,
    pub(crate) all: Traffic,
    pub(crate) without_loopback: Traffic,
    /// The seconds that the traffic of the busiest link would have taken at its full speed. Links of unknown speed add none.
    pub(crate) busy_secs: f64,
    last_sample: HashMap<String, Traffic>,
    sampled_at: Option<Instant>,
}

impl LinkCounters {
    /// Adds the traffic since the last sample.
    pub(crate) fn add(&mut self, interfaces: HashMap<String, Traffic>, now: Instant) {
        let elapsed = self.sampled_at.replace(now).map(|last| now - last);
        let mut busiest_secs: f64 = 0.0;
        for (name, traffic) in &interfaces {
            let before = self.last_sample.get(name).copied();
            let grown = traffic.since(before.unwrap_or_default());
            if !is_stacked(name) {
                self.all.add(grown);
                if name != LOOPBACK {
                    self.without_loopback.add(grown);
                }
            }
            if let (Some(_), Some(elapsed)) = (before, elapsed) {
                busiest_secs = busiest_secs.max(self.link_secs(name, grown, elapsed.as_secs_f64()));
            }
        }
        self.busy_secs += busiest_secs;
        self.last_sample = interfaces;
    }

    /// The seconds for which the busier direction of an interface was busy.
    fn link_secs(&self, interface: &str, traffic: Traffic, elapsed_secs: f64) -> f64 {
        if self.is_loopback_only && interface != LOOPBACK {
            return 0.0;
        }
        let speed = speed_bytes(interface);
        let shaped_rate = self.shaped_rates.get(interface).copied();
        // A qdisc limits only the sent bytes.
        let received_secs = busy_secs(traffic.received_bytes, elapsed_secs, speed, None);
        received_secs.max(busy_secs(
            traffic.sent_bytes,
            elapsed_secs,
            speed,
            shaped_rate,
        ))
    }
}

/// The seconds for which one direction of a link was busy with the bytes of `elapsed_secs`. Rates are bytes per second.
fn busy_secs(bytes: u64, elapsed_secs: f64, speed: Option<f64>, shaped_rate: Option<f64>) -> f64 {
    let secs_at = |rate: Option<f64>| rate.map_or(0.0, |rate| bytes as f64 / rate);
    if secs_at(shaped_rate) > SHAPED_USE_MAX * elapsed_secs {
        return secs_at(speed);
    }
    secs_at(speed).max(secs_at(shaped_rate))
}

/// Whether an interface sends through others, as a VLAN, a bond or a bridge does. These others count the same bytes again.
fn is_stacked(interface: &str) -> bool {
    let entries = fs::read_dir(format!("/sys/class/net/{interface}"));
    entries.is_ok_and(|entries| {
        let mut names = entries.flatten().map(|entry| entry.file_name());
        names.any(|name| name.as_encoded_bytes().starts_with(b"lower_"))
    })
}

/// The speed of an interface in each direction in bytes a second, if the driver provides it.
fn speed_bytes(interface: &str) -> Option<f64> {
    let text = fs::read_to_string(format!("/sys/class/net/{interface}/speed")).ok()?;
    let megabits: f64 = text.trim().parse().ok()?;
    let is_virtual = !Path::new(&format!("/sys/class/net/{interface}/device")).exists();
    let is_nominal = is_virtual && megabits == VIRTUAL_MEGABITS;
    (megabits > 0.0 && !is_nominal).then_some(megabits * BYTES_PER_MEGABIT)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The counters after one sample per second of the sent bytes. The interface `slow` carries 100 bytes per second.
    fn after(samples: &[&[(&str, u64)]], is_loopback_only: bool) -> LinkCounters {
        let mut counters = LinkCounters {
            shaped_rates: [("slow".into(), 100.0)].into(),
            is_loopback_only,
            ..LinkCounters::default()
        };
        let traffic = |sent_bytes| Traffic {
            sent_bytes,
            ..Traffic::default()
        };
        let mut now = Instant::now();
        for sample in samples {
            let interfaces = sample
                .iter()
                .map(|&(name, sent)| (name.into(), traffic(sent)));
            counters.add(interfaces.collect(), now);
            now += Duration::from_secs(1);
        }
        counters
    }

    #[test]
    fn a_shaped_link_is_full_at_the_rate_of_its_qdisc() {
        assert_eq!(busy_secs(96, 1.0, Some(1e4), Some(100.0)), 0.96);
        assert_eq!(busy_secs(96, 1.0, None, Some(100.0)), 0.96);
        assert_eq!(busy_secs(400, 1.0, Some(1e4), Some(100.0)), 0.04);
        assert_eq!(busy_secs(96, 1.0, None, None), 0.0);
    }

    #[test]
    fn a_qdisc_does_not_limit_received_bytes() {
        let traffic = Traffic {
            sent_bytes: 20,
            received_bytes: 110,
            ..Traffic::default()
        };
        assert_eq!(after(&[], false).link_secs("slow", traffic, 1.0), 0.2);
    }

    #[test]
    fn the_full_link_of_another_program_does_not_limit_a_run_on_loopback() {
        let samples: [&[_]; 2] = [&[("slow", 10)], &[("slow", 106)]];
        assert_eq!(after(&samples, false).busy_secs, 0.96);
        assert_eq!(after(&samples, true).busy_secs, 0.0);
    }

    #[test]
    fn the_bytes_of_a_vanished_interface_stay_in_the_sums() {
        let counters = after(
            &[
                &[("lo", 5), ("slow", 70)],
                &[("lo", 8)],
                &[("lo", 8), ("slow", 1)],
            ],
            false,
        );
        assert_eq!(counters.all.sent_bytes, 79);
        assert_eq!(counters.without_loopback.sent_bytes, 71);
    }
}

//! The rates to which qdiscs limit this machine's interfaces. Testbeds set an experiment's bandwidth this way, and the driver
//! still reports the speed of the hardware.

use std::collections::HashMap;
use std::process::Command;

/// A user's PATH often lacks the last two.
const TC_PATHS: [&str; 3] = ["tc", "/usr/sbin/tc", "/sbin/tc"];
/// The units that `tc` prints, in bits per second.
const UNITS: [(&str, f64); 4] = [("Gbit", 1e9), ("Mbit", 1e6), ("Kbit", 1e3), ("bit", 1.0)];

/// The bytes per second of each shaped interface. A machine without `tc` has none.
pub(crate) fn shaped_rates() -> HashMap<String, f64> {
    let classes = |interface: &str| tc(&["class", "show", "dev", interface]);
    rates(&tc(&["qdisc", "show"]), classes)
}

fn tc(words: &[&str]) -> String {
    for path in TC_PATHS {
        if let Ok(output) = Command::new(path).args(words).output() {
            return String::from_utf8_lossy(&output.stdout).into_owned();
        }
    }
    String::new()
}

/// Parses the list of `qdiscs`. `classes` lists the classes of an interface.
fn rates(qdiscs: &str, classes: impl Fn(&str) -> String) -> HashMap<String, f64> {
    let mut rates = HashMap::new();
    for line in qdiscs.lines() {
        let Some(interface) = word_after(line, "dev") else {
            continue;
        };
        let rate = match word_after(line, "qdisc") {
            Some("tbf" | "netem") => rate_after(line, "rate"),
            Some("cake") => rate_after(line, "bandwidth"),
            Some("htb") => highest_ceiling(&classes(interface)),
            _ => None,
        };
        if let Some(rate) = rate {
            let lowest = rates.entry(interface.to_owned()).or_insert(rate);
            *lowest = rate.min(*lowest);
        }
    }
    rates
}

fn highest_ceiling(classes: &str) -> Option<f64> {
    let ceilings = classes.lines().filter_map(|line| rate_after(line, "ceil"));
    ceilings.reduce(f64::max)
}

/// In bytes per second.
fn rate_after(line: &str, key: &str) -> Option<f64> {
    let text = word_after(line, key)?;
    UNITS.iter().find_map(|(unit, bits_per_sec)| {
        let count: f64 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0.0).then_some(count * bits_per_sec / 8.0)
    })
}

fn word_after<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let words = line.split_whitespace();
    words.skip_while(|word| *word != key).nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_has_the_rate_of_its_slowest_qdisc() {
        let qdiscs = "\
            qdisc noqueue 0: dev lo root refcnt 2\n\
            qdisc tbf 1: dev eth0 root refcnt 3 rate 200Mbit burst 64Kb lat 100ms\n\
            qdisc netem 2: dev eth0 parent 1:1 limit 1000 delay 1ms rate 1Gbit\n\
            qdisc htb 130: dev eth1 root refcnt 9 r2q 10 default 0x1\n\
            qdisc netem 120: dev eth1 parent 130:1 limit 1000 delay 5ms\n\
            qdisc cake 8001: dev eth2 root refcnt 2 bandwidth unlimited diffserv3\n";
        let class = "class htb 130:1 root leaf 120: prio 0 rate 800Kbit ceil 1600Kbit burst 1600b";
        let expected = [("eth0".into(), 25e6), ("eth1".into(), 2e5)];
        assert_eq!(rates(qdiscs, |_| class.into()), expected.into());
    }
}

//! Stalls, and the reasons that runs report for them. The client's output controls when a stall begins and ends, and the
//! expected values follow from these times. A slow machine makes waits longer, never shorter.

use crate::harness::proxy::{is_answer, proxy};
use crate::harness::{Scratch, Server, program, reasons};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Latency buckets are 0.1 % wide, and both programs use the same clock.
const TOLERANCE: f64 = 0.99;
const BASE: &str = "--records 5000 --batch-size 256 --tasks 4 --threads 2 --warmup-secs 1";

/// Lets answers pass, or holds them back.
#[derive(Default)]
struct Gate {
    closed: Mutex<bool>,
    opened: Condvar,
}

/// A stall and the measured window, in seconds since 1970.
struct Stall {
    begin: f64,
    end: f64,
    /// The time from which no answer passed
    from: f64,
    /// until this time.
    until: f64,
}

impl Stall {
    /// The least wait of this share of an open loop's evenly spaced arrivals. Each arrival during the stall waits for its end.
    fn least_wait_secs(&self, share: f64) -> f64 {
        let last = self.from + share * (self.end - self.begin);
        assert!(self.begin < self.from && last < self.end);
        (self.until - last).max(0.0)
    }
}

fn unix_secs() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap().as_secs_f64()
}

impl Gate {
    /// Writes when the gate is open. After the gate was closed, no write is in progress.
    fn pass(&self, write: impl FnOnce() -> std::io::Result<()>) -> std::io::Result<()> {
        let closed = self.closed.lock().unwrap();
        let open = self.opened.wait_while(closed, |closed| *closed).unwrap();
        let written = write();
        drop(open);
        written
    }

    fn close(&self) -> f64 {
        *self.closed.lock().unwrap() = true;
        unix_secs()
    }

    fn open(&self) -> f64 {
        let at = unix_secs();
        *self.closed.lock().unwrap() = false;
        self.opened.notify_all();
        at
    }
}

/// Reads the client's output up to the line of this second of the window.
fn until_second(lines: &mut impl Iterator<Item = std::io::Result<String>>, second: u64) {
    let is_it = |line: &str| line.starts_with(&format!("measured {second:>4} s"));
    assert!(lines.any(|line| is_it(&line.unwrap())), "second {second}");
}

/// A run without answers from the end of one second until another second has ended and `longer` has passed. Returns its summary
/// and the stall.
fn stalled(
    name: &str,
    flags: &str,
    (second, until): (u64, u64),
    longer: Duration,
) -> (serde_json::Value, Stall) {
    let (server, scratch, gate) = (
        Server::start(0, 1),
        Scratch::new(name),
        Arc::new(Gate::default()),
    );
    let passing = Arc::clone(&gate);
    let address = proxy(&server.address, move |frame, mut to| {
        match is_answer(&frame) {
            true => passing.pass(|| to.write_all(&frame)),
            false => to.write_all(&frame),
        }
    });
    let output = scratch.path().display();
    let words = format!("--hosts {address} {BASE} {flags} --output {output}");
    let mut child = program(&words).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    until_second(&mut lines, second);
    let from = gate.close();
    if until > second {
        until_second(&mut lines, until);
    }
    thread::sleep(longer);
    let until = gate.open();
    let (code, rest) = ended(child, lines);
    assert_eq!(code, Some(0), "{rest}");
    let (begin, end) = window(&scratch);
    let stall = Stall {
        begin,
        end,
        from,
        until,
    };
    (scratch.summary(""), stall)
}

/// The measured window, in seconds since 1970.
fn window(scratch: &Scratch) -> (f64, f64) {
    let csv = fs::read_to_string(scratch.path().join("throughput.csv")).unwrap();
    let ends = csv
        .lines()
        .skip(1)
        .map(|row| row.split(',').nth(1).unwrap());
    let ends: Vec<f64> = ends.map(|end| end.parse().unwrap()).collect();
    (ends[0] - 1.0, ends[ends.len() - 1])
}

/// The exit status, and the rest of the client's output.
fn ended(
    mut child: Child,
    lines: impl Iterator<Item = std::io::Result<String>>,
) -> (Option<i32>, String) {
    let mut rest: Vec<String> = lines.map(Result::unwrap).collect();
    let mut complaints = String::new();
    let stderr = child.stderr.as_mut().unwrap();
    stderr.read_to_string(&mut complaints).unwrap();
    rest.push(complaints);
    (child.wait().unwrap().code(), rest.join("\n"))
}

fn latency_secs(summary: &serde_json::Value, percentile: &str) -> f64 {
    summary["latency_us"][percentile].as_f64().unwrap() / 1e6
}

/// Each arrival during a stall waits for its end, even if it is sent late.
#[test]
#[ignore = "full tier"]
fn an_open_loop_shows_a_stall_to_each_arrival() {
    let flags = "--secs 4 --rate 2000";
    let (summary, stall) = stalled("open", flags, (1, 1), Duration::from_millis(900));
    assert_eq!(summary["offered"]["intended"], 8_000);
    // No wait for other requests, or for the client, exceeds the whole latency. Histograms are 0.1 % wide.
    let waits = ["blocked_micros", "tardy_micros"].map(|name| summary["offered"][name].as_f64());
    let waited_secs = waits.iter().flatten().sum::<f64>() / 8e9;
    let mean_secs = latency_secs(&summary, "mean");
    assert!(
        0.0 < waited_secs && waited_secs < 1.002 * mean_secs,
        "{waited_secs} {mean_secs}: {summary}"
    );
    for (percentile, share) in [("p90", 0.1), ("p95", 0.05), ("p99", 0.01)] {
        let least_secs = stall.least_wait_secs(share);
        let secs = latency_secs(&summary, percentile);
        assert!(
            secs >= TOLERANCE * least_secs && least_secs > 0.0,
            "{percentile}: {secs} {least_secs}: {summary}"
        );
    }
}

/// Arrivals that wait for the end of a stall after the window count with their real latency.
#[test]
#[ignore = "full tier"]
fn arrivals_that_are_answered_behind_the_window_count_with_their_time() {
    let flags = "--secs 3 --rate 2000";
    let (summary, stall) = stalled("behind", flags, (1, 3), Duration::from_millis(500));
    let offered = &summary["offered"];
    assert_eq!(offered["intended"], 6_000);
    let count = |name: &str| offered[name].as_u64().unwrap();
    assert!(count("arrived").abs_diff(6_000) <= 4, "{offered}");
    let given_up = count("dropped") + count("unanswered");
    let late_least = 2_000.0 * (stall.end - stall.from) - 8.0;
    assert!((count("late") + given_up) as f64 >= late_least, "{offered}");
    // On a very slow machine some arrivals are dropped, and the verdict reports it.
    let said = reasons(&summary, "dropped-arrivals");
    assert_eq!(said.len(), usize::from(given_up > 0), "{summary}");
    let least_secs = stall.least_wait_secs(0.1);
    let p90_secs = latency_secs(&summary, "p90");
    assert!(
        p90_secs >= TOLERANCE * least_secs,
        "{least_secs}: {summary}"
    );
    // There are too many operations in progress at the window's end for Little's law.
    let said = reasons(&summary, "latency-does-not-fit");
    assert_eq!(said.len(), 1, "{summary}");
}

/// A server that stalls for seconds: the medians of both halves may not show it, but the seconds do.
#[test]
#[ignore = "full tier"]
fn seconds_without_answers_are_named() {
    let (summary, _) = stalled("gap", "--secs 8", (3, 6), Duration::ZERO);
    let said = reasons(&summary, "stalled");
    assert_eq!(said.len(), 1, "{summary}");
    for words in [
        "less than a tenth of the usual",
        "waited for more than a second",
    ] {
        assert!(said[0].contains(words), "{words}: {summary}");
    }
    let ends = ["to 5)", "to 6)", "to 7)"];
    assert!(ends.iter().any(|end| said[0].contains(end)), "{said:?}");
}

fn signal(child: &Child, name: &str) {
    let sent = Command::new("kill")
        .args([name, &child.id().to_string()])
        .status();
    assert!(sent.unwrap().success());
}

/// A client that is stopped: its seconds are empty, and the reason names the client itself.
#[test]
#[ignore = "full tier"]
fn a_client_that_is_stopped_is_named_as_the_cause() {
    const STOPPED: Duration = Duration::from_millis(2_500);
    let (server, scratch) = (Server::start(0, 1), Scratch::new("stopped"));
    let (address, output) = (&server.address, scratch.path().display());
    let words = format!("--hosts {address} {BASE} --secs 8 --output {output}");
    let mut child = program(&words).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    until_second(&mut lines, 2);
    signal(&child, "-STOP");
    thread::sleep(STOPPED);
    signal(&child, "-CONT");
    let (code, rest) = ended(child, lines);
    assert_eq!(code, Some(0), "{rest}");
    let summary = scratch.summary("");
    let said = reasons(&summary, "stalled");
    assert_eq!(said.len(), 1, "{summary}");
    assert!(
        said[0].contains("the client itself did not run"),
        "{said:?}"
    );
}

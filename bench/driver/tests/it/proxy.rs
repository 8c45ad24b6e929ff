//! A correct server behind a proxy that changes single frames: the driver must not report a wrong result as valid.

use crate::harness::proxy::{TAG_ANSWER, is_answer, proxy};
use crate::harness::{SMALL, Scratch, Server, client};
use batchkv_client::protocol::{Answer, AnswerFrame};
use batchkv_workload::{KeyBuf, KeyStyle, values};
use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// First byte of the body of a request.
const TAG_REQUEST: u8 = 5;
/// An answer with a value of 128 bytes: tag, length, value.
const VALUE_ANSWER_BYTES: usize = 2 + 128;
const VALUE_ANSWER_HEAD: [u8; 2] = [0, 128];

/// The fault that the proxy makes in a suitable frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Flips a bit of the value at the end of a request, so the server stores a value that was never written.
    CorruptsRequests,
    RepeatsRequests,
    DropsRequests,
    /// Flips a bit of the last value in an answer.
    CorruptsAnswers,
    /// Swaps the last two values in an answer.
    SwapsAnswers,
    RepeatsAnswers,
    DropsAnswers,
    DelaysAnswers,
    /// Replaces values in small answers by the first value seen for their keys. The answers after the window are small.
    MakesAnswersStale,
    /// Ends the connection instead of answering.
    Cuts,
}

/// One of this many suitable frames is changed.
const CHANGED_ONE_IN: usize = 20;
/// More than eight answers with their framing.
const SMALL_FRAME_BYTES: usize = 8 * VALUE_ANSWER_BYTES + 64;
const DELAY: Duration = Duration::from_millis(20);

impl Fault {
    fn tag(self) -> u8 {
        match self {
            Self::CorruptsRequests | Self::RepeatsRequests | Self::DropsRequests => TAG_REQUEST,
            _ => TAG_ANSWER,
        }
    }

    /// Whether the fault is possible in this frame, which begins with its length.
    fn fits(self, frame: &[u8]) -> bool {
        let value = |from_end: usize| {
            let start = frame.len().checked_sub(from_end * VALUE_ANSWER_BYTES);
            start.is_some_and(|start| frame[start..].starts_with(&VALUE_ANSWER_HEAD))
        };
        frame.get(4) == Some(&self.tag())
            && match self {
                Self::CorruptsAnswers => value(1),
                Self::SwapsAnswers => value(1) && value(2),
                // A get would end with a key, which is a decimal number here.
                Self::CorruptsRequests => {
                    let value_bytes = frame.iter().nth_back(128);
                    value_bytes == Some(&128) && !frame[frame.len() - 1].is_ascii_digit()
                }
                Self::MakesAnswersStale => frame.len() <= SMALL_FRAME_BYTES && value(1),
                _ => true,
            }
    }

    /// The frame to forward instead.
    fn change(self, mut frame: Vec<u8>, memory: &Memory) -> io::Result<Vec<u8>> {
        match self {
            Self::MakesAnswersStale => {
                memory.make_stale(&mut frame);
                Ok(frame)
            }
            Self::CorruptsRequests | Self::CorruptsAnswers => {
                *frame.last_mut().unwrap() ^= 1;
                Ok(frame)
            }
            Self::SwapsAnswers => {
                let middle = frame.len() - VALUE_ANSWER_BYTES;
                let (before, last) = frame.split_at_mut(middle);
                before[middle - VALUE_ANSWER_BYTES..].swap_with_slice(last);
                Ok(frame)
            }
            Self::RepeatsRequests | Self::RepeatsAnswers => Ok(frame.repeat(2)),
            Self::DropsRequests | Self::DropsAnswers => Ok(Vec::new()),
            Self::DelaysAnswers => {
                thread::sleep(DELAY);
                Ok(frame)
            }
            Self::Cuts => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// The memory that all connections of a proxy share.
#[derive(Default)]
struct Memory {
    /// The number of suitable frames so far.
    seen: AtomicUsize,
    /// The first value of each record.
    first_values: Mutex<HashMap<u64, Vec<u8>>>,
}

impl Memory {
    /// Replaces every value by the first one that the proxy saw for its record.
    fn make_stale(&self, frame: &mut [u8]) {
        let mut first_values = self.first_values.lock().unwrap();
        for start in value_starts(frame) {
            let value = &mut frame[start..start + 128];
            let is_of = |record: &u64| {
                let key = KeyBuf::new(KeyStyle::Decimal, *record);
                values::check(key.hash(), value).is_ok()
            };
            if let Some(record) = (0..5000).find(is_of) {
                let first = first_values.entry(record);
                value.copy_from_slice(first.or_insert_with(|| value.to_vec()));
            }
        }
    }
}

/// The offsets of the values of 128 bytes in an answer frame.
fn value_starts(frame: &[u8]) -> Vec<usize> {
    let mut answers = AnswerFrame::parse(&frame[4..]).unwrap();
    let mut starts = Vec::new();
    while let Some(piece) = answers.next_piece().unwrap() {
        for _ in 0..piece.answers {
            if let Some(Answer::Value(value)) = answers.next_answer().unwrap() {
                starts.push(value.as_ptr() as usize - frame.as_ptr() as usize);
            }
        }
    }
    starts
}

/// Starts a proxy for `server` that makes this fault, and returns its address.
fn faulty(server: &str, fault: Fault) -> String {
    let memory = Memory::default();
    proxy(server, move |mut frame, mut to| {
        if fault.fits(&frame) {
            let number = memory.seen.fetch_add(1, Ordering::Relaxed) + 1;
            // Two values of the same key may be equal, and swapping them is no fault. A damaged value may be overwritten
            // before it is read, and a slow run has few frames.
            let is_always = matches!(
                fault,
                Fault::DelaysAnswers
                    | Fault::SwapsAnswers
                    | Fault::CorruptsRequests
                    | Fault::CorruptsAnswers
            );
            if is_always || number.is_multiple_of(CHANGED_ONE_IN) {
                frame = fault.change(frame, &memory)?;
            }
        }
        to.write_all(&frame)
    })
}

/// Runs the client through a faulty proxy; returns its exit status and summary.
fn run(fault: Fault, flags: &str) -> (i32, serde_json::Value) {
    let server = Server::start(0, 1);
    let scratch = Scratch::new(&format!("proxy-{fault:?}{}", flags.len()));
    let (address, output) = (faulty(&server.address, fault), scratch.path().display());
    let (code, text, complaints) = client(&format!(
        "--hosts {address} {SMALL} --overwrite {flags} --output {output}"
    ));
    assert!(text.contains("verdict "), "{fault:?}: {text}{complaints}");
    (code, scratch.summary(""))
}

/// The run is INVALID, and this rule is one of the reasons.
fn caught(fault: Fault, rule: &str) {
    caught_with("", fault, rule);
}

fn caught_with(flags: &str, fault: Fault, rule: &str) -> serde_json::Value {
    let (code, summary) = run(fault, flags);
    assert_eq!(
        (code, &summary["verdict"]),
        (1, &"INVALID".into()),
        "{summary}"
    );
    let findings = summary["findings"].as_array().unwrap();
    assert!(
        findings.iter().any(|finding| finding["rule"] == rule),
        "{fault:?}: {summary}"
    );
    summary
}

#[test]
#[ignore = "full tier"]
fn stale_answers_contradict_the_recorded_histories() {
    let flags = "--check-linearizability 0.02";
    let summary = caught_with(flags, Fault::MakesAnswersStale, "not-linearizable");
    let checked = &summary["linearizability"];
    assert_eq!(checked["window"]["violation"], serde_json::Value::Null);
    let shown = checked["closing"]["violation"].as_str().unwrap();
    assert!(
        shown.starts_with("record ") && shown.contains("; read "),
        "{shown}"
    );
}

#[test]
#[ignore = "full tier"]
fn values_that_change_on_their_way_are_found() {
    caught(Fault::CorruptsRequests, "wrong-values");
    caught(Fault::CorruptsAnswers, "wrong-values");
}

#[test]
fn values_that_change_places_are_another_keys() {
    caught(Fault::SwapsAnswers, "wrong-values");
}

#[test]
fn repeated_requests_and_answers_are_found() {
    caught(Fault::RepeatsRequests, "failed");
    caught(Fault::RepeatsAnswers, "failed");
}

#[test]
#[ignore = "full tier"]
fn dropped_requests_and_answers_are_unknown() {
    caught(Fault::DropsRequests, "unknown");
    caught(Fault::DropsAnswers, "unknown");
}

#[test]
fn connections_that_are_cut_are_failures() {
    caught(Fault::Cuts, "failed");
    caught(Fault::Cuts, "unknown");
}

#[test]
#[ignore = "full tier"]
fn a_slow_way_is_no_fault_and_shows_in_the_latency() {
    let (code, summary) = run(Fault::DelaysAnswers, "");
    assert_eq!(
        (code, &summary["verdict"]),
        (0, &"QUALIFIED".into()),
        "{summary}"
    );
    let p50_us = summary["latency_us"]["p50"].as_f64().unwrap();
    assert!(p50_us >= DELAY.as_secs_f64() * 1e6, "{summary}");
}

/// The batches after the window follow each other, 1,024 on a connection. Here they take longer than a single request may.
#[test]
#[ignore = "full tier"]
fn a_slow_way_leaves_time_for_the_small_batches_after_the_window() {
    let server = Server::start(0, 1);
    let address = proxy(&server.address, |frame, mut to| {
        if is_answer(&frame) {
            thread::sleep(Duration::from_millis(6));
        }
        to.write_all(&frame)
    });
    let flags = "--connections 2 --check-linearizability 0.02";
    let (code, text, complaints) = client(&format!("--hosts {address} {SMALL} {flags}"));
    assert_eq!(code, 0, "{text}{complaints}");
    assert!(text.contains("hottest sampled records after it"), "{text}");
}

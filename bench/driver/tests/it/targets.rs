//! Other stores as targets: a correct one, and one with faults. It speaks Redis' protocol.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use batchkv_workload::random::Random;

use crate::harness::{COUNTED, SMALL, client};

/// The fault of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lie {
    No,
    /// Answers two gets in the wrong order.
    SwapsValues,
    /// Answers a get with the status of a put.
    SwapsReplies,
    DamagesValues,
    LosesKeys,
    /// Acknowledges overwrites, but keeps the first value.
    DropsOverwrites,
    RefusesPuts,
    /// Counts evicted records, and loses none that is read.
    Evicts,
    /// Closes the connection.
    Dies,
    NeedsPassword,
    /// Answers `SET` with `PX`, and keeps the record for ever.
    IgnoresDeadlines,
    /// Knows only `GET`, `MGET` and `SET`, and does this at any other command.
    Lacks(Unknown),
    /// Its wall clock jumps ahead by a second at each command.
    StepsClock,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unknown {
    Error,
    HangUp,
    ErrorAndHangUp,
    Silence,
}

/// Occasional faults affect one of this many commands.
const ONE_IN: u64 = 200;
const SEED: u64 = 42;

#[derive(Default)]
struct Store {
    records: Mutex<HashMap<Vec<u8>, Vec<u8>>>,
    commands: AtomicU64,
}

/// Starts a store and returns its address.
fn start(lie: Lie) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let store = Arc::new(Store::default());
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            let store = Arc::clone(&store);
            // An error ends only this connection.
            std::thread::spawn(move || {
                store.serve(stream, lie, Random::new(&[SEED, number as u64]))
            });
        }
    });
    format!("redis://{address}")
}

impl Store {
    fn serve(&self, stream: TcpStream, lie: Lie, mut random: Random) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut input = BufReader::new(stream.try_clone()?);
        let mut output = BufWriter::new(stream);
        let mut held: Option<Vec<u8>> = None;
        while let Some(words) = command(&mut input)? {
            if let Lie::Lacks(unknown) = lie
                && !matches!(&words[0][..], b"GET" | b"MGET" | b"SET")
            {
                if matches!(unknown, Unknown::Error | Unknown::ErrorAndHangUp) {
                    output.write_all(b"-NOPE not implemented\r\n")?;
                }
                output.flush()?;
                match unknown {
                    Unknown::HangUp | Unknown::ErrorAndHangUp => return Ok(()),
                    Unknown::Error | Unknown::Silence => continue,
                }
            }
            let lies = |which| lie == which && random.below(ONE_IN) == 0;
            let reply = self.reply(&words, lie, lies)?;
            // A value that is held back comes after the next one.
            let swaps = lie == Lie::SwapsValues && words[0] == b"GET" && reply != b"$-1\r\n";
            if swaps && held.is_none() && random.below(ONE_IN) == 0 && !input.buffer().is_empty() {
                held = Some(reply);
                continue;
            }
            match held.take() {
                Some(earlier) if swaps => output.write_all(&[reply, earlier].concat())?,
                earlier => output.write_all(&[earlier.unwrap_or_default(), reply].concat())?,
            }
            if input.buffer().is_empty() {
                output.flush()?;
            }
        }
        Ok(())
    }

    fn reply(
        &self,
        words: &[Vec<u8>],
        lie: Lie,
        mut lies: impl FnMut(Lie) -> bool,
    ) -> io::Result<Vec<u8>> {
        let commands = self.commands.fetch_add(1, Ordering::Relaxed);
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let mut records = self.records.lock().unwrap();
        if lie == Lie::NeedsPassword && words[0] != b"AUTH" {
            return Ok(b"-NOAUTH Authentication required.\r\n".to_vec());
        }
        Ok(match words[..] {
            [b"GET", _] if lies(Lie::Dies) => return Err(io::ErrorKind::ConnectionReset.into()),
            [b"GET", _] if lies(Lie::SwapsReplies) => b"+OK\r\n".to_vec(),
            [b"GET", _] if lies(Lie::LosesKeys) => b"$-1\r\n".to_vec(),
            [b"GET", key] => match records.get(key) {
                Some(value) => {
                    let mut value = value.clone();
                    value[0] ^= u8::from(lies(Lie::DamagesValues));
                    bulk(&value)
                }
                None => b"$-1\r\n".to_vec(),
            },
            [b"SET", ..] if lies(Lie::RefusesPuts) => b"-OOM command not allowed\r\n".to_vec(),
            [b"SET", key, _] if lie == Lie::DropsOverwrites && records.contains_key(key) => {
                b"+OK\r\n".to_vec()
            }
            [b"MGET", ref keys @ ..] => {
                let value =
                    |key: &&[u8]| records.get(*key).map_or(b"$-1\r\n".to_vec(), |it| bulk(it));
                let head = format!("*{}\r\n", keys.len()).into_bytes();
                head.into_iter()
                    .chain(keys.iter().flat_map(value))
                    .collect()
            }
            [b"SET", _, _, _, _] if lie != Lie::IgnoresDeadlines => {
                b"-ERR syntax error\r\n".to_vec()
            }
            [b"SET", key, value, ..] => {
                records.insert(key.to_vec(), value.to_vec());
                b"+OK\r\n".to_vec()
            }
            [b"WAIT", b"0", _] => b":1\r\n".to_vec(),
            [b"PING"] => b"+PONG\r\n".to_vec(),
            [b"INFO", ..] => {
                let evicted = if lie == Lie::Evicts { commands } else { 0 };
                bulk(
                    format!(
                        "redis_version:7.0.0\r\nevicted_keys:{evicted}\r\nconnected_slaves:1\r\n"
                    )
                    .as_bytes(),
                )
            }
            [b"TIME"] => {
                let now = std::time::UNIX_EPOCH.elapsed().unwrap();
                let steps = if lie == Lie::StepsClock { commands } else { 0 };
                let [secs, micros] = [now.as_secs() + steps, now.subsec_micros().into()]
                    .map(|part| bulk(part.to_string().as_bytes()));
                [b"*2\r\n".to_vec(), secs, micros].concat()
            }
            _ => b"-ERR unknown command\r\n".to_vec(),
        })
    }
}

pub(crate) fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

/// The next command's words; `None` at the end of the stream.
pub(crate) fn command(input: &mut impl BufRead) -> io::Result<Option<Vec<Vec<u8>>>> {
    let mut line = String::new();
    let mut number = |input: &mut dyn BufRead| {
        line.clear();
        input.read_line(&mut line)?;
        io::Result::Ok(
            line.trim_end()
                .get(1..)
                .and_then(|number| number.parse::<usize>().ok()),
        )
    };
    let Some(count) = number(input)? else {
        return Ok(None);
    };
    let mut words = Vec::new();
    for _ in 0..count {
        let mut word = vec![0; number(input)?.unwrap() + 2];
        input.read_exact(&mut word)?;
        word.truncate(word.len() - 2);
        words.push(word);
    }
    Ok(Some(words))
}

/// A run has this exit code, and its output these words.
fn measured(lie: Lie, words: &[&str], code: i32) {
    let target = start(lie);
    let (ended, text, complaints) = client(&format!("--target {target} {COUNTED} --workload A"));
    let text = text + &complaints;
    assert_eq!(ended, code, "{lie:?}: {text}");
    for word in words {
        assert!(text.contains(word), "{lie:?}: {word}: {text}");
    }
}

#[test]
fn a_correct_store_is_measured_and_its_version_is_named() {
    let words = [
        "verdict     QUALIFIED",
        "store Redis 7.0.0",
        "operations pipelined GET and SET",
        "of 2 connections",
    ];
    measured(Lie::No, &words, 0);
}

#[test]
fn steps_of_a_stores_wall_clock_do_not_invalidate_a_run() {
    measured(Lie::StepsClock, &["verdict     QUALIFIED"], 0);
}

#[test]
#[ignore = "full tier"]
fn faults_of_a_store_are_found() {
    for (lie, words) in [
        (Lie::SwapsValues, "another key's"),
        (Lie::SwapsReplies, "answers out of order"),
        (Lie::DamagesValues, "the first wrong byte is at offset 0"),
        (Lie::LosesKeys, "gets found nothing (seen: record "),
        (Lie::DropsOverwrites, "stale read of record"),
        (Lie::RefusesPuts, "OOM command not allowed"),
        (Lie::Evicts, "of them during the run"),
        (Lie::Dies, "has an unknown outcome: the "),
    ] {
        measured(lie, &["verdict     INVALID", words], 1);
    }
}

#[test]
fn a_store_that_lets_nobody_in_is_named_before_the_run() {
    measured(
        Lie::NeedsPassword,
        &["cannot be measured", "NOAUTH", "REDISCLI_AUTH"],
        1,
    );
    let (_held, closed) = batchkv_fakes::server::held_port();
    let (code, _, complaints) = client(&format!("--target redis://{closed} {SMALL}"));
    assert_eq!(code, 1, "{complaints}");
    assert!(complaints.contains("refused"), "{complaints}");
    let server = crate::harness::Server::start(0, 1);
    let (code, _, complaints) = client(&format!("--target redis://{} {SMALL}", server.address));
    assert_eq!(code, 1, "{complaints}");
    assert!(complaints.contains("another protocol"), "{complaints}");
}

#[test]
fn single_keys_work_with_a_target() {
    let target = start(Lie::No);
    assert_eq!(client(&format!("put nut hazel --target {target}")).0, 0);
    let (code, value, _) = client(&format!("get nut --target {target}"));
    assert_eq!((code, &*value), (0, "hazel"));
    for (words, told) in [
        ("--hosts a:1", "cannot be used with"),
        ("--target-options fast", "multi and wait=REPLICAS"),
        ("--server-time", "leave it out with --target"),
    ] {
        let (code, _, complaints) = client(&format!("--target {target} {words}"));
        assert_eq!(code, 2, "{words}: {complaints}");
        assert!(complaints.contains(told), "{words}: {complaints}");
    }
}

#[test]
#[ignore = "full tier"]
fn a_store_that_only_gets_and_sets_is_measured() {
    for unknown in [
        Unknown::Error,
        Unknown::HangUp,
        Unknown::ErrorAndHangUp,
        Unknown::Silence,
    ] {
        let target = start(Lie::Lacks(unknown));
        let words =
            "--target-options multi --records 500 --operations 2000 --workload A --audit --details";
        let (code, text, complaints) = client(&format!("--target {target}/0 {words}"));
        assert_eq!(code, 0, "{unknown:?}: {text}{complaints}");
        for told in [
            "does not take MSET",
            "MGET and pipelined SET",
            "Not checked: evictions",
        ] {
            assert!(text.contains(told), "{unknown:?}: {told}: {text}");
        }
    }
}

#[test]
fn waiting_for_more_replicas_than_there_are_is_refused_without_writes_too() {
    let target = start(Lie::No);
    let (code, _, complaints) = client(&format!(
        "--target {target} --target-options wait=2 {SMALL} --workload C --no-load"
    ));
    assert_eq!(code, 1, "{complaints}");
    assert!(
        complaints.contains("wait=2 needs that many replicas, and it has 1"),
        "{complaints}"
    );
}

#[test]
fn loaded_records_that_outlive_their_deadlines_are_found() {
    let target = start(Lie::IgnoresDeadlines);
    let (code, text, _) = client(&format!(
        "--target {target} {SMALL} --workload C --ttl 100ms"
    ));
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("was found after its time to live"), "{text}");
}

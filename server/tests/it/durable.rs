//! A server with a data directory: acknowledged writes survive a kill, and unusable directories are refused.

use std::collections::HashMap;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier, Mutex, mpsc};

use crate::common::running::{config, runtime};
use crate::common::{Server, directory, wait_until};
use batchkv_client::internal::connect::{ConnectOptions, greet};
use batchkv_client::{Batch, Client, Options, Outcome};
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::executor::durable::{Durability, SyncPolicy};
use batchkv_server::run_durable;
use batchkv_workload::random::Random;
use tokio::sync::oneshot;

/// How often the server is killed.
const KILLS: u64 = 6;
const CLIENTS: u64 = 3;
const KEYS: u64 = 40;
const OPERATIONS: u64 = 12;
/// Batches of all clients that are acknowledged before each kill.
const BATCHES_A_LIFE: u64 = 150;

/// A client's knowledge of one of its keys. No other client writes that key.
#[derive(Debug, Clone, Default)]
struct Known {
    /// The number of the last acknowledged write, 0 before the first.
    acknowledged: u64,
    /// All writes since then, in their order: the number, and whether it is a delete.
    writes: Vec<(u64, bool)>,
}

impl Known {
    /// Whether the record that was found is possible: `None`, or the number of the write that stored its value.
    fn allows(&self, found: Option<u64>) -> bool {
        let untouched = self.acknowledged == 0 && found.is_none();
        untouched
            || self.writes.iter().any(|&(number, is_delete)| match found {
                None => is_delete,
                Some(found) => number == found && !is_delete,
            })
    }
}

type Keys = HashMap<u64, Known>;

fn key(client: u64, key: u64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&client.to_le_bytes());
    bytes[8..].copy_from_slice(&key.to_le_bytes());
    bytes
}

fn value(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(1 + number as usize % 30)
}

fn number(bytes: &[u8]) -> u64 {
    let found = u64::from_le_bytes(*bytes.first_chunk().unwrap());
    assert_eq!(bytes, value(found), "a torn value");
    found
}

/// Writes until the server is gone, and records the acknowledged writes.
async fn write(connected: Client, client: u64, seed: u64, keys: &Mutex<Keys>, batches: &AtomicU64) {
    let mut random = Random::new(&[seed, client]);
    let mut next = seed * 1_000_000 + 1;
    loop {
        let (mut batch, mut sent) = (Batch::new(), Vec::new());
        for _ in 0..OPERATIONS {
            let (of, is_delete) = (random.below(KEYS), random.below(5) == 0);
            match is_delete {
                true => batch.delete(&key(client, of)).unwrap(),
                false => batch.put(&key(client, of), &value(next)).unwrap(),
            };
            sent.push((of, next, is_delete));
            next += 1;
        }
        for &(of, number, is_delete) in &sent {
            let mut keys = keys.lock().unwrap();
            keys.entry(of).or_default().writes.push((number, is_delete));
        }
        let answers = connected.execute(batch).await;
        let mut keys = keys.lock().unwrap();
        for (place, (of, number, _)) in sent.into_iter().enumerate() {
            match answers.get(place).unwrap() {
                Outcome::Stored | Outcome::Deleted { .. } => {
                    let known = keys.get_mut(&of).unwrap();
                    known.acknowledged = number;
                    known.writes.retain(|(other, _)| *other >= number);
                }
                Outcome::Unknown | Outcome::NotSent => return,
                other => panic!("{other:?}"),
            }
        }
        batches.fetch_add(1, Ordering::Relaxed);
    }
}

/// Reads all keys of a client. Each must have a possible value, which is its known state from then on.
async fn check(address: &str, client: u64, keys: &Mutex<Keys>) -> Client {
    let connected = Client::connect(&[address], Options::default())
        .await
        .unwrap();
    let mut batch = Batch::new();
    for of in 0..KEYS {
        batch.get(&key(client, of)).unwrap();
    }
    let answers = connected.execute(batch).await;
    let mut keys = keys.lock().unwrap();
    for of in 0..KEYS {
        let found = match answers.get(of as usize).unwrap() {
            Outcome::Value(value) => Some(number(value)),
            Outcome::Missing => None,
            other => panic!("{other:?}"),
        };
        let known = keys.entry(of).or_default();
        assert!(
            known.allows(found),
            "client {client}, key {of}: {found:?} of {known:?}"
        );
        known.writes.retain(|&(number, is_delete)| match found {
            Some(found) => number == found,
            None => is_delete,
        });
    }
    connected
}

#[test]
#[ignore = "full tier"]
fn acknowledged_writes_survive_kills_under_load() {
    kill_under_load("partitioned");
}

#[cfg(feature = "lsm")]
#[test]
#[ignore = "full tier"]
fn acknowledged_writes_survive_kills_with_the_lsm_engine() {
    kill_under_load("lsm");
}

fn kill_under_load(engine: &str) {
    for sync in ["always", "interval:20ms", "none"] {
        let directory = directory(&format!("kills-{engine}-{}", &sync[..4]));
        let directory = directory.to_str().unwrap();
        let arguments = ["--data-dir", directory, "--sync", sync, "--engine", engine];
        let keys: Vec<Mutex<Keys>> = (0..CLIENTS).map(|_| Mutex::default()).collect();
        for life in 1..=KILLS {
            let server = Server::start(&arguments);
            let address = server.address.to_string();
            let (batches, all_read) = (AtomicU64::new(0), Barrier::new(CLIENTS as usize));
            std::thread::scope(|scope| {
                for (client, keys) in (0..).zip(&keys) {
                    let (address, batches, all_read) = (&address, &batches, &all_read);
                    scope.spawn(move || {
                        runtime().block_on(async {
                            let connected = check(address, client, keys).await;
                            all_read.wait();
                            write(connected, client, life, keys, batches).await;
                        });
                    });
                }
                wait_until("the clients write too little", || {
                    batches.load(Ordering::Relaxed) >= BATCHES_A_LIFE
                });
                drop(server);
            });
        }
        let server = Server::start(&arguments);
        for (client, keys) in (0..).zip(&keys) {
            runtime().block_on(check(&server.address.to_string(), client, keys));
        }
    }
}

/// Runs `client` against a server in this process that keeps its records in `directory`, with small segments and many
/// checkpoints. Then stops the server and returns its notices.
pub(crate) fn with_server(
    directory: &Path,
    engine: EngineKind,
    client: impl AsyncFnOnce(&str),
) -> Vec<String> {
    let said = Arc::new(Mutex::new(Vec::new()));
    let notice = {
        let said = Arc::clone(&said);
        Arc::new(move |text| said.lock().unwrap().push(text))
    };
    let durability = Durability {
        directory: directory.to_owned(),
        sync: SyncPolicy::Always,
        segment_bytes: 64 << 10,
        checkpoint_after_bytes: 256 << 10,
        notice,
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = oneshot::channel::<()>();
    let (started, is_started) = mpsc::channel();
    let server = std::thread::spawn(move || {
        let started = |_| started.send(()).unwrap();
        let stopped = async { drop(stopped.await) };
        let config = Config {
            threads: 4,
            engine,
            ..config()
        };
        let serving = run_durable(config, durability, listener, started, stopped);
        runtime().block_on(serving).unwrap().unwrap()
    });
    is_started.recv().unwrap();
    runtime().block_on(client(&address));
    stop.send(()).unwrap();
    assert_eq!(server.join().unwrap().panics, 0);
    let said = said.lock().unwrap();
    said.clone()
}

pub(crate) fn files(directory: &Path, prefix: &str) -> Vec<String> {
    let Ok(names) = std::fs::read_dir(directory) else {
        return Vec::new();
    };
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.starts_with(prefix)).collect();
    names.sort();
    names
}

#[test]
fn checkpoints_free_the_old_log_and_restore_the_store() {
    save_again_and_again("images", EngineKind::Partitioned);
}

/// An engine on disk that flushes every few hundred writes.
#[cfg(feature = "lsm")]
pub(crate) const SETTLING: EngineKind = EngineKind::Lsm(batchkv_store::LsmMemory {
    cache_bytes: 1 << 20,
    unflushed_bytes: 256 << 10,
});

#[cfg(feature = "lsm")]
#[test]
fn flushed_records_free_the_old_log_and_are_restored() {
    save_again_and_again("settled", SETTLING);
}

fn save_again_and_again(name: &str, engine: EngineKind) {
    let directory = directory(name);
    let keys = Mutex::new(Keys::new());
    let mut next = 1;
    for _life in 0..3 {
        let before = files(&directory, "image-0");
        let said = with_server(&directory, engine, async |address| {
            let client = check(address, 0, &keys).await;
            let first = files(&directory, "journal-").remove(0);
            // Writes until there is a new checkpoint, and the segments before it are deleted.
            loop {
                let mut batch = Batch::new();
                for _ in 0..100 {
                    let of = next % KEYS;
                    batch.put(&key(0, of), &value(next)).unwrap();
                    let known = Known {
                        acknowledged: next,
                        writes: vec![(next, false)],
                    };
                    keys.lock().unwrap().insert(of, known);
                    next += 1;
                }
                let answers = client.execute(batch).await;
                assert!((0..100).all(|place| answers.get(place) == Some(Outcome::Stored)));
                let (checkpoints, segments) =
                    (files(&directory, "image-0"), files(&directory, "journal-"));
                let is_freed = segments[0] != first;
                if !checkpoints.is_empty() && checkpoints != before && is_freed {
                    break;
                }
            }
            client.close().await.unwrap();
        });
        assert!(
            said.iter().all(|text| text.contains("records read from")),
            "{said:?}"
        );
    }
    with_server(&directory, engine, async |address| {
        drop(check(address, 0, &keys).await)
    });
}

/// No single run of the server writes enough for a checkpoint.
#[test]
fn many_short_runs_free_their_log_too() {
    let directory = directory("lives");
    let write = async |address: &str, puts: u64| {
        let client = Client::connect(&[address], Options::default()).await;
        let client = client.unwrap();
        let mut batch = Batch::new();
        for of in 0..puts {
            batch.put(&key(0, of), &[7; 400]).unwrap();
        }
        batch.get(&key(0, 0)).unwrap();
        client.execute(batch).await;
        client.close().await.unwrap();
    };
    for _life in 0..8 {
        with_server(&directory, EngineKind::Partitioned, async |address| {
            write(address, 100).await;
        });
    }
    let has_checkpoint = || !files(&directory, "image-0").is_empty();
    with_server(&directory, EngineKind::Partitioned, async |address| {
        // The first write of a run makes the committer check the log.
        write(address, 1).await;
        for _look in 0..10_000 {
            if has_checkpoint() {
                break;
            }
            write(address, 0).await;
        }
    });
    assert!(has_checkpoint());
}

/// Puts and deletes a few keys that other clients write, too.
async fn contend(address: &str, client: u64) {
    let mut random = Random::new(&[client]);
    let connected = Client::connect(&[address], Options::default())
        .await
        .unwrap();
    for round in 0..60 {
        let mut batch = Batch::new();
        for place in 0..100 {
            let key = key(0, random.below(4));
            match random.below(4) {
                0 => batch.delete(&key).unwrap(),
                1 => batch.get(&key).unwrap(),
                _ => batch
                    .put(&key, &value(client << 32 | round << 8 | place))
                    .unwrap(),
            };
        }
        let answers = connected.execute(batch).await;
        assert!((0..100).all(|place| !matches!(
            answers.get(place),
            None | Some(Outcome::Unknown | Outcome::NotSent | Outcome::Refused(_))
        )));
    }
    connected.close().await.unwrap();
}

async fn contended(address: &str) -> Vec<Option<Vec<u8>>> {
    let connected = Client::connect(&[address], Options::default())
        .await
        .unwrap();
    let mut batch = Batch::new();
    for of in 0..4 {
        batch.get(&key(0, of)).unwrap();
    }
    let answers = connected.execute(batch).await;
    let found = |place| match answers.get(place).unwrap() {
        Outcome::Value(value) => Some(value.to_vec()),
        Outcome::Missing => None,
        other => panic!("{other:?}"),
    };
    (0..4).map(found).collect()
}

#[test]
#[ignore = "full tier"]
fn the_log_has_the_writes_of_a_key_in_the_order_in_which_they_took_effect() {
    let directory = directory("order");
    let mut left = vec![None; 4];
    for life in 0..5 {
        with_server(&directory, EngineKind::Partitioned, async |address| {
            assert_eq!(contended(address).await, left);
            std::thread::scope(|scope| {
                for client in 0..4 {
                    scope.spawn(move || runtime().block_on(contend(address, life * 4 + client)));
                }
            });
            left = contended(address).await;
        });
    }
}

/// The exit code and the error output of a server that does not start.
fn refused(directory: &Path, more: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_batchkv-server"))
        .args([
            "--listen",
            "127.0.0.1:0",
            "--data-dir",
            directory.to_str().unwrap(),
        ])
        .args(more)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "");
    (output.status.code(), said)
}

#[test]
fn a_directory_in_use_foreign_or_damaged_is_refused_with_the_reason() {
    let directory = directory("refused");
    let server = Server::start(&["--data-dir", directory.to_str().unwrap()]);
    let (code, said) = refused(&directory, &[]);
    assert!(
        code == Some(1) && said.contains("another process uses it"),
        "{said}"
    );
    runtime().block_on(async {
        let address = server.address.to_string();
        let client = Client::connect(&[&address], Options::default())
            .await
            .unwrap();
        let mut batch = Batch::new();
        for of in 0..20 {
            batch.put(&key(0, of), &value(of)).unwrap();
        }
        assert_eq!(client.execute(batch).await.get(19), Some(Outcome::Stored));
        client.close().await.unwrap();
    });
    server.stop_well();
    let (code, said) = refused(&directory, &["--servers", "2", "--server-index", "1"]);
    assert!(
        code == Some(1) && said.contains("server 0 of 1, and this is server 1 of 2"),
        "{said}"
    );
    let log = directory.join(&files(&directory, "journal-")[0]);
    let whole = std::fs::read(&log).unwrap();
    let mut damaged = whole.clone();
    damaged[200] ^= 4;
    std::fs::write(&log, damaged).unwrap();
    let (code, said) = refused(&directory, &[]);
    assert!(
        code == Some(1) && said.contains("journal-0") && said.contains("byte "),
        "{said}"
    );
    std::fs::write(&log, whole).unwrap();
    let server = Server::start(&["--data-dir", directory.to_str().unwrap()]);
    drop(server);
    let (code, said) = refused(&log, &[]);
    assert!(code == Some(1) && said.contains("--data-dir"), "{said}");
}

#[cfg(feature = "lsm")]
#[test]
fn a_directory_stays_with_its_engine() {
    let [in_memory, on_disk] = ["stays-in-memory", "stays-on-disk"].map(directory);
    let save = |directory: &Path, engine| {
        with_server(directory, engine, async |address| {
            let client = check(address, 0, &Mutex::default()).await;
            let mut next = 1;
            while files(directory, "image-0").is_empty() {
                let mut batch = Batch::new();
                for _ in 0..100 {
                    batch.put(&key(0, next), &value(next)).unwrap();
                    next += 1;
                }
                assert_eq!(client.execute(batch).await.get(99), Some(Outcome::Stored));
            }
            client.close().await.unwrap();
        })
    };
    save(&in_memory, EngineKind::Partitioned);
    save(&on_disk, SETTLING);
    let (code, said) = refused(&in_memory, &["--engine", "lsm"]);
    assert!(
        code == Some(1) && said.contains("leave --engine lsm out"),
        "{said}"
    );
    let (code, said) = refused(&on_disk, &[]);
    assert!(
        code == Some(1) && said.contains("add --engine lsm"),
        "{said}"
    );
    std::fs::remove_dir_all(on_disk.join("lsm")).unwrap();
    let (code, said) = refused(&on_disk, &["--engine", "lsm"]);
    assert!(
        code == Some(1) && said.contains("older than the log"),
        "{said}"
    );
}

#[test]
fn a_directory_keeps_its_assignment_of_partitions() {
    let (listed, modulo) = (directory("listed"), directory("modulo"));
    let owners = |directory: &Path, more: &[&str]| {
        let flags = ["--data-dir", directory.to_str().unwrap(), "--servers", "2"];
        let server = Server::start(&[&flags, more].concat());
        let address = server.address.to_string();
        let greeting = runtime().block_on(greet(&address, &ConnectOptions::default()));
        let owners = greeting.unwrap().map().assignment();
        assert!(server.stop().0.success());
        owners
    };
    let refusal = |directory: &Path, more: &[&str]| {
        refused(directory, &[&["--servers", "2"], more].concat()).1
    };
    let (own, other) = (["--assignment", "1,0,0,0"], ["--assignment", "1,1,0,0"]);
    assert_eq!(owners(&listed, &own), "1,0,0,0");
    assert_eq!(owners(&listed, &[]), "1,0,0,0");
    assert!(refusal(&listed, &other).contains("under the assignment 1,0,0,0"));
    // Without the file the journal still knows a wrong assignment, and the right one restores the file.
    std::fs::remove_file(listed.join("assignment")).unwrap();
    for wrong in [&other[..], &[]] {
        assert!(refusal(&listed, wrong).contains("under another assignment"));
    }
    owners(&listed, &own);
    assert_eq!(owners(&listed, &[]), "1,0,0,0");

    assert_eq!(owners(&modulo, &["--assignment", "0,1"]), "0,1");
    assert!(!modulo.join("assignment").exists());
    assert!(refusal(&modulo, &own).contains("under the assignment p mod N"));
}

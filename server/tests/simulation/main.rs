//! Complete cluster members in one thread, under clients of the library, on an in-memory network and a clock that the
//! test controls. A member has sessions, a replicated executor, replicas on an engine, the directory, reconciliation
//! and gossip.
//!
//! The simulation needs the feature `simulation`, which replaces sockets by memory and threads by tasks. It also needs
//! `--cfg tokio_unstable`, which lets a seed determine tokio's random choices:
//!
//! ```text
//! export RUSTFLAGS="--cfg tokio_unstable"
//! cargo test --workspace --features batchkv-server/simulation --test simulation
//! BATCHKV_SEEDS=17..18 cargo test --workspace --features batchkv-server/simulation --test simulation seeds
//! ```
//!
//! Clients work on few keys while [`fault_schedule`] cuts, delays, kills, restarts, drains and transfers leadership.
//! Then all faults end, the cluster must become whole, and [`operation_history`] checks what the clients saw.
//!
//! In every other seed servers have disks, and any number of them may end at once. With weak syncs that may lose the
//! newest writes, and nothing else. In the other seeds a majority of every group lives at all times and has never lost
//! its state. The guarantees hold only then.
//!
//! The clients of [`updates`] check counters, deadlines, versions and listings, while [`clocks`] steps the wall clocks.
//!
//! Those of [`member_clients`] read through followers.
//!
//! In some seeds servers have memory limits, and a client of [`full_store`] fills them. [`full_disks`] does so with disks.
//! [`budgets`] watches the bytes of both. [`able_majority`] checks that full disks stop no gets and deletes.
//!
//! [`redis`] runs scripts, transactions and locks on members and on single servers, with features in combination.
//!
//! [`partition_moves`] injects faults into each step of a partition's move.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod able_majority;
mod budgets;
mod catch_up;
mod clients;
mod clocks;
mod distant_members;
mod expiry;
mod fault_schedule;
mod final_state;
mod founding;
mod full_disks;
mod full_store;
mod large_values;
mod long_answers;
mod member_clients;
mod membership;
mod mutants;
mod network;
mod operation_history;
mod partition_moves;
mod power;
mod processes;
mod record_model;
mod redis;
mod redis_port;
mod return_limits;
mod round_costs;
mod server;
mod sim_cluster;
mod single_server;
mod single_writer_keys;
mod updates;

use std::ops::Range;

use sim_cluster::{Run, run};

/// The seeds of the default run.
const SEEDS: Range<u64> = 0..200;

/// The seeds of a test, unless `BATCHKV_SEEDS=a..b` sets others.
fn chosen(seeds: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("BATCHKV_SEEDS") else {
        return seeds;
    };
    let ends = text.split_once("..").map(|(a, b)| (a.parse(), b.parse()));
    match ends {
        Some((Ok(start), Ok(end))) => start..end,
        _ => panic!("BATCHKV_SEEDS is {text:?}; a range such as 0..100 is wanted"),
    }
}

/// Fails with the end of the run's log if it has broken a promise.
fn assert_kept(seed: u64, run: Run) {
    let Err(fault) = run.outcome else {
        return;
    };
    // A seed that is run again, alone, shows its whole log.
    let lines = if chosen(SEEDS).count() == 1 {
        usize::MAX
    } else {
        60
    };
    let last: Vec<_> = run.log.iter().rev().take(lines).rev().collect();
    panic!(
        "{last:#?}\nseed {seed}: {fault}\nagain: RUSTFLAGS='--cfg tokio_unstable' BATCHKV_SEEDS={seed}..{} \
         cargo test --workspace --features batchkv-server/simulation --test simulation seeds",
        seed + 1
    );
}

#[test]
fn seeds_keep_every_promise() {
    for seed in chosen(SEEDS) {
        assert_kept(seed, run(seed, None));
    }
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let mut lines = 0;
    for seed in 0..3 {
        let (once, again) = (run(seed, None).log, run(seed, None).log);
        let differs = once
            .iter()
            .zip(&again)
            .position(|(one, other)| one != other);
        let there = differs.map(|place| (&once[place], &again[place]));
        assert_eq!(there, None, "seed {seed}");
        assert_eq!(once.len(), again.len(), "seed {seed}");
        lines += once.len();
    }
    assert!(lines > 300, "only {lines} lines were compared");
}

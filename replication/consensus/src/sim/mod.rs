//! Simulates whole clusters in one thread, on the network in memory and a clock that the test controls. All randomness comes
//! from a seed, so a seed reproduces a run. With `RUSTFLAGS="--cfg tokio_unstable"` this includes tokio's own random numbers.
//!
//! ```text
//! BATCHKV_SEEDS=17..18 cargo test -p batchkv-consensus sim::
//! BATCHKV_SEEDS=0..1000 cargo test --release -p batchkv-consensus sim::seeds
//! ```
//!
//! Clients propose and read while [`fault_schedule`] cuts links, crashes and replaces nodes, and transfers leadership.
//! [`referee`] checks every entry on every member and every answer.

#![allow(
    unexpected_cfgs,
    reason = "`tokio_unstable` is tokio's, and no feature of ours"
)]

mod clients;
mod fault_schedule;
mod operation_log;
mod referee;
mod scenarios;
mod sim_cluster;

use std::ops::Range;

use batchkv_simulation::mutant::Mutant;
pub(crate) use sim_cluster::answer_early;

/// Returns the seeds to run: `default`, or those of `BATCHKV_SEEDS=a..b`.
fn chosen(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("BATCHKV_SEEDS") else {
        return default;
    };
    let ends = text.split_once("..").map(|(a, b)| (a.parse(), b.parse()));
    match ends {
        Some((Ok(start), Ok(end))) => start..end,
        _ => panic!("BATCHKV_SEEDS is {text:?}; a range such as 0..100 is wanted"),
    }
}

#[test]
fn seeds_keep_every_promise() {
    for seed in chosen(0..30) {
        if let Err(fault) = sim_cluster::run(seed, None) {
            panic!(
                "seed {seed}: {fault}\nagain: BATCHKV_SEEDS={seed}..{} cargo test -p batchkv-consensus sim::seeds",
                seed + 1
            );
        }
    }
}

#[cfg(tokio_unstable)]
#[test]
fn a_seed_gives_the_same_run_again() {
    let once = sim_cluster::run(7, None).expect("a run without faults");
    let again = sim_cluster::run(7, None).expect("a run without faults");
    assert_eq!(once, again);
}

fn assert_caught(mutant: Mutant) {
    let caught = (0..30).any(|seed| sim_cluster::run(seed, Some(mutant)).is_err());
    assert!(caught, "none of the seeds caught it");
}

#[test]
fn an_answer_before_the_commit_is_caught() {
    assert_caught(Mutant::EarlyAcknowledgement);
}

#[test]
fn a_read_without_a_confirmed_point_is_caught() {
    assert_caught(Mutant::UnconfirmedRead);
}

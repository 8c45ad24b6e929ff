//! Deliberate faults in the code (mutants). The simulation must detect each of them.

use batchkv_simulation::mutant::Mutant;

use crate::sim_cluster::run;

/// Number of seeds within which a mutant must be detected.
const SEEDS: u64 = 200;

fn is_caught(mutant: Mutant) {
    // A cluster that becomes whole too late breaks no guarantee to a client.
    is_caught_by(mutant, 0, |fault| !fault.contains("not within"));
}

/// `first_seed` only shortens the search, which still covers all seeds. `--nocapture` shows the seed that finds the mutant.
#[expect(clippy::print_stdout, reason = "for the next `first_seed`")]
fn is_caught_by(mutant: Mutant, first_seed: u64, is_broken: impl Fn(&String) -> bool) {
    let find = |seed| {
        Some((
            seed,
            run(seed, Some(mutant)).outcome.err().filter(&is_broken)?,
        ))
    };
    let found = (first_seed..SEEDS).chain(0..first_seed).find_map(find);
    let Some((seed, fault)) = found else {
        panic!("none of {SEEDS} seeds finds {mutant:?}");
    };
    println!("seed {seed} finds {mutant:?}");
    let honest = run(seed, None).outcome;
    assert_eq!(honest, Ok(()), "seed {seed} finds {mutant:?}: {fault}");
}

#[test]
fn a_vote_under_a_forgotten_node_id_is_caught() {
    is_caught(Mutant::OldName);
}

#[test]
fn an_acknowledgement_before_the_commit_is_caught() {
    is_caught(Mutant::EarlyAcknowledgement);
}

#[test]
fn a_group_that_is_applied_again_is_caught() {
    is_caught(Mutant::SequencesIgnored);
}

#[test]
fn a_read_from_an_unconfirmed_leader_is_caught() {
    is_caught(Mutant::UnconfirmedRead);
}

#[test]
fn a_snapshot_without_client_sessions_is_caught() {
    is_caught(Mutant::ImageWithoutStreams);
}

#[test]
fn an_acknowledgement_before_the_sync_is_caught() {
    is_caught(Mutant::UnsyncedAcknowledgement);
}

#[test]
fn a_server_that_is_dropped_while_it_is_a_member_is_caught() {
    is_caught_by(Mutant::DroppedInSilence, 73, |fault| {
        fault.contains("a whole cluster")
    });
}

#[test]
fn a_version_that_is_used_again_is_caught() {
    is_caught_by(Mutant::VersionUsedAgain, 0, |fault| {
        fault.contains("twice") || fault.contains("used again")
    });
}

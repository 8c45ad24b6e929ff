//! The audit reports lost acknowledged writes, independently of the client that wrote the value found in their place.

use std::fs;

use crate::harness::{COUNTED, Lie, SMALL, Scratch, Server, client, measure_with_two, reasons};

/// In the window, reads are compared only with the same worker's writes. Here the values of other workers return.
const TWO_WORKERS: &str = "--workload A --threads 2";

#[test]
#[ignore = "full tier"]
fn an_older_write_of_another_worker_is_a_loss() {
    let server = Server::lying(Lie::KeepsTheFirstWriter);
    let run = |words: &str| client(&format!("--hosts {} {SMALL} {words}", server.address));
    let (code, text, complaints) = run(TWO_WORKERS);
    assert_eq!(code, 1, "{text}{complaints}");
    let words = "0 stale and 0 another run's, and in the end ";
    assert!(text.contains(words), "{text}");
    let (code, text, complaints) = run(&format!("{TWO_WORKERS} --audit"));
    assert_eq!(code, 1, "{text}{complaints}");
    let words = "was acknowledged, but the record has write ";
    assert!(text.contains("hold its last acknowledged write"), "{text}");
    assert!(text.contains(words), "{text}");
    assert!(text.contains("acknowledged writes are of audited records"));
}

#[test]
#[ignore = "full tier"]
fn an_honest_server_passes_and_says_how_much_was_looked_at() {
    let server = Server::start(0, 1);
    let scratch = Scratch::new("audited");
    for words in [
        "--workload A",
        "--mix read=0.4,update=0.3,insert=0.1,delete=0.2",
    ] {
        let output = scratch.path().display();
        let (code, text, complaints) = client(&format!(
            "--hosts {} {COUNTED} {words} --audit --output {output}",
            server.address
        ));
        assert_eq!(code, 0, "{words}: {text}{complaints}");
        let audit = &scratch.summary("")["audit"];
        assert!(audit["covered"].as_u64() > Some(1000), "{audit}");
        assert_eq!(audit["covered"], audit["acknowledged"]);
        assert!(audit["records"].as_u64() > Some(1000), "{audit}");
        assert_eq!(audit["lost"], 0);
    }
}

#[test]
fn an_audit_that_was_not_made_is_no_proof() {
    let server = Server::start(0, 1);
    let (_, text, _) = client(&format!(
        "--hosts {} {COUNTED} --workload A --audit --no-verify",
        server.address
    ));
    assert!(text.contains("Not checked: lost-writes."), "{text}");
}

/// Measures a server with two clients and merges their results.
fn merged(server: &Server, scratch: &Scratch, words: &str) -> (i32, String) {
    // One client's results are not enough.
    measure_with_two(server, scratch, &format!("{words} --audit"));
    let (code, text, _) = client(&format!("merge {}", scratch.path().display()));
    (code, text)
}

/// The server's own statistics are missing, which is another reason. This test looks only for the audit's reason.
#[test]
#[ignore = "full tier"]
fn a_loss_is_found_between_two_clients() {
    let server = Server::lying(Lie::KeepsTheFirstWriter);
    let scratch = Scratch::new("lost");
    let (code, text) = merged(&server, &scratch, "--workload A --threads 1");
    assert_eq!(code, 1, "{text}");
    let lost = reasons(&scratch.summary(""), "lost-writes");
    assert!(
        lost.iter()
            .any(|reason| reason.contains("client-node2") && reason.contains("client-node1")),
        "{lost:?}"
    );
    fs::remove_file(scratch.path().join("client-node2/audit.json")).unwrap();
    let (_, text, _) = client(&format!("merge {}", scratch.path().display()));
    assert!(text.contains("client-node2 are needed"), "{text}");
}

#[test]
#[ignore = "full tier"]
fn between_two_clients_of_an_honest_server_nothing_is_lost() {
    let server = Server::start(0, 1);
    let scratch = Scratch::new("kept");
    let (_, text) = merged(&server, &scratch, "--mix read=0.5,update=0.4,delete=0.1");
    let summary = scratch.summary("");
    for rule in ["lost-writes", "files-do-not-fit", "stale-reads"] {
        assert_eq!(reasons(&summary, rule), Vec::<String>::new());
    }
    let audit = &summary["audit"];
    assert!(audit["records"].as_u64() > Some(1000), "{audit}: {text}");
    assert_eq!(audit["lost"], 0);
}

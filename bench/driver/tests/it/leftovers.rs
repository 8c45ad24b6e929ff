//! Records that an earlier run has left on a server.

use crate::harness::{Scratch, Server, client, reasons};

/// The reasons of the rule `not-loaded` in a run.
fn not_loaded(server: &Server, words: &str) -> String {
    let scratch = Scratch::new("leftovers");
    let (hosts, output) = (&server.address, scratch.path().display());
    let (code, text, complaints) = client(&format!(
        "--hosts {hosts} --operations 2000 --batch-size 16 {words} --output {output}"
    ));
    assert_eq!(code, 0, "{words}: {text}{complaints}");
    reasons(&scratch.summary(""), "not-loaded").concat()
}

#[test]
#[ignore = "full tier"]
fn a_run_names_the_leftovers_that_change_its_figures() {
    let server = Server::start(0, 1);
    assert_eq!(not_loaded(&server, "--records 5000 --workload D"), "");
    assert!(not_loaded(&server, "--records 5000 --workload D").contains("inserts overwrite"));
    assert!(not_loaded(&server, "--records 1000").contains("record 1,250"));
    for honest in [
        "--records 5000",
        "--records 9000 --workload D",
        "--records 1000 --key-prefix a",
    ] {
        assert_eq!(not_loaded(&server, honest), "", "{honest}");
    }
}

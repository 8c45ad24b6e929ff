//! SIGHUP in the measured window.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::harness::Server;

/// The exit code and the summary of a client that `wrapper` starts, and that gets SIGHUP after its first measured second.
fn hung_up(wrapper: &[&str], secs: &str) -> (Option<i32>, serde_json::Value) {
    let server = Server::start(0, 1);
    let name = format!("hangup-{}-{}", std::process::id(), wrapper[0]);
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let mut client = Command::new(wrapper[0])
        .args(&wrapper[1..])
        .arg(env!("CARGO_BIN_EXE_batchkv-client"))
        .args("--records 100 --tasks 1 --batch-size 16 --warmup-secs 0".split(' '))
        .args(["--hosts", &server.address, "--secs", secs, "--output"])
        .arg(&dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The pipe closes after this line, as a terminal does.
    let lines = BufReader::new(client.stdout.take().unwrap()).lines();
    assert!({ lines }.any(|line| line.unwrap().starts_with("measured ")));
    let pid = client.id().to_string();
    Command::new("kill").args(["-HUP", &pid]).status().unwrap();
    let code = client.wait().unwrap().code();
    let summary = std::fs::read_to_string(dir.join("summary.json")).unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    (code, serde_json::from_str(&summary).unwrap())
}

#[test]
fn a_hangup_ends_the_run_and_leaves_results() {
    let (code, summary) = hung_up(&["env", "--default-signal=HUP"], "600");
    assert_eq!(code, Some(130));
    assert!(summary["findings"].to_string().contains("ended-by-hand"));
}

#[test]
#[ignore = "full tier"]
fn under_nohup_a_hangup_is_ignored() {
    let (code, summary) = hung_up(&["nohup"], "3");
    assert_eq!(
        (code, summary["measured_secs"].as_f64()),
        (Some(0), Some(3.0))
    );
}

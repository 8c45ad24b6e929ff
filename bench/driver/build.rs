//! Sets `BATCHKV_COMMIT` to the commit that is built, for result files. Outside a git checkout it is `unknown`. It ends in
//! `-dirty` when tracked files differ from the commit. An unoptimised build has `debug`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Figures of a debug build are not compared, and the driver would be compiled again after every commit.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-env=BATCHKV_COMMIT=debug");
        return;
    }
    println!("cargo::rustc-env=BATCHKV_COMMIT={}", commit());
    println!("cargo::rerun-if-changed=src");
    // Server and driver share this script, and lie at different depths of the checkout.
    let root = git(&["rev-parse", "--show-cdup"]).unwrap_or_default();
    for package in ["client", "common/protocol", "bench/report", "workload"] {
        let sources = format!("{root}{package}/src");
        if Path::new(&sources).exists() {
            println!("cargo::rerun-if-changed={sources}");
        }
    }
    // A path that does not exist would run this script in every build.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", name])
            && Path::new(&path).exists()
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

fn commit() -> String {
    let Some(commit) = git(&["rev-parse", "--short=12", "HEAD"]) else {
        return "unknown".into();
    };
    // Without the optional lock, asking does not touch the index.
    let status = [
        "--no-optional-locks",
        "status",
        "--porcelain",
        "--untracked-files=no",
    ];
    match git(&status) {
        Some(changes) if changes.is_empty() => commit,
        _ => commit + "-dirty",
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

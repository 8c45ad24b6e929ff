//! Sets `BATCHKV_COMMIT`, which `src/lib.rs` describes. An archive has its commit in a file; in a checkout git knows it.

use std::path::Path;
use std::process::Command;

/// `git archive` and the Python package's source archive write their commit into this file.
const COMMIT_FILE: &str = "commit.txt";
/// `cargo package` adds this file.
const CARGO_FILE: &str = ".cargo_vcs_info.json";
const HASH_DIGITS: usize = 40;
const SHOWN_DIGITS: usize = 12;

fn main() {
    watch(COMMIT_FILE);
    let is_debug = std::env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let commit = match recorded_in(COMMIT_FILE).or_else(|| recorded_in(CARGO_FILE)) {
        Some(commit) if is_debug => commit + "-debug",
        Some(commit) => commit,
        // Figures of a debug build are not compared, and its programs would be compiled again after every commit.
        None if is_debug => "debug".into(),
        None => checked_out().unwrap_or_else(|| "unknown".into()),
    };
    println!("cargo::rustc-env=BATCHKV_COMMIT={commit}");
}

/// The commit in a file. Both files have the word `dirty` only if the sources differ from it.
fn recorded_in(path: &str) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    let mut numbers = text.split(|letter: char| !letter.is_ascii_hexdigit());
    let hash = numbers.find(|digits| digits.len() >= HASH_DIGITS)?;
    Some(label(hash, text.contains("dirty")))
}

fn checked_out() -> Option<String> {
    // A copy of the sources may lie inside another project's repository.
    git(&["ls-files", "--error-unmatch", COMMIT_FILE])?;
    let hash = git(&["rev-parse", "HEAD"])?;
    let root = git(&["rev-parse", "--show-cdup"])?;
    let changed = git(&["status", "--porcelain", "--untracked-files=no"])?;
    for name in ["HEAD", "logs/HEAD"] {
        watch(&git(&["rev-parse", "--git-path", name])?);
    }
    // Each line ends with the name of a file.
    let names = changed.lines().filter_map(|line| line.rsplit(' ').next());
    let mut paths = names.map(|name| format!("{root}{name}"));
    if let Some(path) = paths.find(|path| Path::new(path).exists()) {
        // The label stays until this file changes, so edits of others need not compile every program again.
        watch(&path);
    } else {
        // Not the documents: their edits would change the programs, and a study could not be resumed.
        let sources = git(&["ls-files", ":/*/src/*", ":/*Cargo.toml", ":/Cargo.lock"])?;
        sources.lines().for_each(watch);
    }
    Some(label(&hash, !changed.is_empty()))
}

fn label(hash: &str, is_dirty: bool) -> String {
    let suffix = if is_dirty { "-dirty" } else { "" };
    format!("{hash:.SHOWN_DIGITS$}{suffix}")
}

fn watch(path: &str) {
    // A path that does not exist would run this script in every build.
    if Path::new(path).exists() {
        println!("cargo::rerun-if-changed={path}");
    }
}

/// The output of a command of git; `None` without git or a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Without the optional lock, asking does not touch the index.
    let output = git
        .arg("--no-optional-locks")
        .args(arguments)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

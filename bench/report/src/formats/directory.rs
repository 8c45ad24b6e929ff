//! The files of a directory of results. Each appears whole: it is written aside and renamed, so that
//! whoever finds one finds all of it, of one run. The directory may be the user's own, so only a file of a run is ever replaced or
//! removed, and its name alone does not make it one.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Names of the files in their directory.
pub(crate) const SUMMARY_FILE: &str = "summary.json";
pub(crate) const DEPLOYMENT_FILE: &str = "deployment.json";
pub(crate) const SERIES_FILE: &str = "throughput.csv";
pub(crate) const LATENCY_FILE: &str = "latency.hlog";
pub(super) const PERCENTILES_FILE: &str = "latency.csv";
pub(super) const NODES_FILE: &str = "nodes.csv";
/// A client's only: its samples as they were taken, but for the clock.
pub(crate) const RESOURCES_FILE: &str = "resources.csv";
/// A client's only, with --check-linearizability.
pub(super) const HISTORY_FILE: &str = "history.csv";
/// A client's only, if members are read.
pub(super) const MEMBER_HISTORY_FILE: &str = "member_history.csv";
/// A client's only, with --audit.
pub(super) const AUDIT_FILE: &str = "audit.json";

/// The files of every client.
const USUAL_FILES: [&str; 6] = [
    SUMMARY_FILE,
    SERIES_FILE,
    LATENCY_FILE,
    PERCENTILES_FILE,
    NODES_FILE,
    RESOURCES_FILE,
];
/// The further files of a client that checks histories or audits.
const HISTORY_FILES: [&str; 3] = [HISTORY_FILE, MEMBER_HISTORY_FILE, AUDIT_FILE];
/// A table's first line says whose it is, if it begins like this.
pub(super) const STAMP: &str = "# run ";
/// Only this many bytes of a file are inspected to decide whether a run wrote it.
const HEAD_BYTES: u64 = 1 << 20;

/// Why a result file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0} cannot be read: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0} is damaged or cut off: {1}")]
    Damaged(PathBuf, String),
}

/// Makes `dir`, and checks that a client can write its files there, so that no run is done for nothing. It changes no file.
///
/// # Errors
/// When it cannot; the error names the path.
pub fn prepare(dir: &Path, records_histories: bool) -> io::Result<()> {
    fs::create_dir_all(dir).map_err(|error| named(dir, error))?;
    let test_file = dir.join(format!(".batchkv-{}", std::process::id()));
    let written = fs::write(&test_file, "?\n");
    remove(&test_file)?;
    written.map_err(|error| named(dir, error))?;
    let further = HISTORY_FILES.iter().filter(|_| records_histories);
    for name in USUAL_FILES.iter().chain(further) {
        check_replaceable(dir, name)?;
    }
    Ok(())
}

/// Whether `dir` has the results of an earlier run.
#[must_use]
pub fn has_results(dir: &Path) -> bool {
    dir.join(SUMMARY_FILE).exists()
}

/// Removes the files of an earlier run, which might pass for those of the next one. The summary goes first.
///
/// # Errors
/// When one stays; the error names it.
pub(super) fn remove_results(dir: &Path) -> io::Result<()> {
    for name in USUAL_FILES.iter().chain(&HISTORY_FILES) {
        if check_replaceable(dir, name).is_ok() {
            remove(&dir.join(name))?;
        }
        remove(&aside(dir, name))?;
    }
    Ok(())
}

/// Checks that the file is absent, empty, or a result of a run.
fn check_replaceable(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(name);
    let mut head = Vec::new();
    match File::open(&path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(named(&path, error)),
        _ if head.is_empty() || is_result(name, &String::from_utf8_lossy(&head)) => Ok(()),
        _ => {
            let reason = "no run of batchkv wrote the file that is there; move it away";
            Err(named(
                &path,
                io::Error::new(io::ErrorKind::AlreadyExists, reason),
            ))
        }
    }
}

/// Whether a file with this name and this beginning is a result of a run.
fn is_result(name: &str, head: &str) -> bool {
    match name {
        SUMMARY_FILE => head.contains("\"format_version\"") && head.contains("\"ops_per_sec\""),
        SERIES_FILE => head.starts_with("second,unix_time,ops,reads,"),
        PERCENTILES_FILE => head.starts_with("second,unix_time,ops,mean_us,"),
        NODES_FILE => head.starts_with("second,unix_time,node,role,"),
        LATENCY_FILE => head.contains("\n#[batchkv"),
        AUDIT_FILE => head.starts_with("{\"stamp\":"),
        RESOURCES_FILE => unstamped(head).starts_with("unix_time,user_secs,"),
        _ => unstamped(head).starts_with("part,record,kind,"),
    }
}

/// A table without the line that has its stamp.
pub(super) fn unstamped(text: &str) -> &str {
    match text.split_once('\n') {
        Some((line, table)) if line.starts_with(STAMP) => table,
        _ => text,
    }
}

/// Takes a file away that may not be there.
///
/// # Errors
/// When it stays; the error names it.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(named(path, error)),
        _ => Ok(()),
    }
}

/// Writes a file of `dir`.
///
/// # Errors
/// When it cannot be written, or a user's file has its name. The error names it, and the earlier file stays.
pub(super) fn put(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    check_replaceable(dir, name)?;
    let (path, aside) = (dir.join(name), aside(dir, name));
    let written = fs::write(&aside, bytes).and_then(|()| fs::rename(&aside, &path));
    written.map_err(|error| {
        let _ = fs::remove_file(&aside);
        named(&path, error)
    })
}

/// Reads a text file and what is in it.
pub(crate) fn parse<T>(
    dir: &Path,
    name: &str,
    parser: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, ReadError> {
    let path = dir.join(name);
    let text = fs::read_to_string(&path).map_err(|error| ReadError::Io(path.clone(), error))?;
    parser(&text).map_err(|reason| ReadError::Damaged(path, reason))
}

/// Where a file is until it is whole.
fn aside(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!(".{name}.part"))
}

pub(super) fn named(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("{} cannot be written: {error}", path.display()),
    )
}

//! The parts of the server that a program may lack. Each is a feature of the crate. The first build of run-cluster.sh leaves
//! them all out, because they take half of its time.

use std::sync::LazyLock;

use batchkv_cli::failure::PART_IS_MISSING;

const IS_MINIMAL: bool = cfg!(not(any(
    feature = "cluster",
    feature = "gateway",
    feature = "lsm",
    feature = "resp",
    feature = "tls"
)));

/// The version, from which run-cluster.sh knows such a program.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let suffix = if IS_MINIMAL { " (minimal)" } else { "" };
    format!("{}{suffix}", batchkv_version::WITH_COMMIT)
});

/// Checks that the program has real sockets, threads and clocks. `cargo build --all-features` replaces them.
pub(crate) fn check_real() -> Result<(), &'static str> {
    if cfg!(feature = "simulation") {
        return Err(
            "this program was built with the feature `simulation`, which is only for tests; build it without `--all-features`",
        );
    }
    Ok(())
}

/// Checks that the program has the part that a given flag needs.
pub(crate) fn check(flag: &str, is_given: bool, has_part: bool) -> Result<(), String> {
    match is_given && !has_part {
        true => Err(absent(flag)),
        false => Ok(()),
    }
}

/// The error for a flag whose part is missing.
pub(crate) fn absent(flag: &str) -> String {
    format!("{flag}: {PART_IS_MISSING}; `cargo build --release -p batchkv-server` builds them all")
}

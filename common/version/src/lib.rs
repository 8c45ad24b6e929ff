//! The version and the commit that all programs of batchkv show.
//!
//! Only the crates of programs depend on this one, because each commit compiles its dependants again.
//!
//! This crate is internal to batchkv, and its interface may change in any version.
#![forbid(unsafe_code)]

#[cfg(not(any(target_os = "linux", target_os = "android")))]
compile_error!(
    "batchkv's programs need Linux: use a Linux virtual machine or container, or node0 on CloudLab"
);

/// The version of all crates and of the Python package.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The first 12 digits of the commit, with `-dirty` if tracked files differed from it at the compilation; or `unknown`.
///
/// An unoptimised build of a checkout has `debug` instead. That of an archive appends `-debug`.
pub const COMMIT: &str = env!("BATCHKV_COMMIT");

/// Both, as `--version` prints them.
pub const WITH_COMMIT: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BATCHKV_COMMIT"), ")");

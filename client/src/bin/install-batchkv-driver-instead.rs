//! Names the right package for `cargo install batchkv-client`. Cargo's own error for a library would name none.
#![expect(clippy::print_stderr, reason = "a program for people")]

use std::process::ExitCode;

const ADVICE: &str = "the package batchkv-client is the library; to get the program batchkv-client, install the package batchkv-driver";

// Dependants compile only the library. So only `cargo install` compiles a download of this file, and must fail.
const _: () = assert!(!is_downloaded(), "{}", ADVICE);

const fn is_downloaded() -> bool {
    let Some(home) = option_env!("CARGO_HOME") else {
        return false;
    };
    let Some(rest) = strip_prefix(env!("CARGO_MANIFEST_DIR").as_bytes(), home.as_bytes()) else {
        return false;
    };
    strip_prefix(rest, b"/git/checkouts/").is_some()
        || strip_prefix(rest, b"/registry/src/").is_some()
}

/// That of the standard library is not `const`.
const fn strip_prefix<'a>(mut text: &'a [u8], mut prefix: &[u8]) -> Option<&'a [u8]> {
    while let ([first, text_rest @ ..], [wanted, prefix_rest @ ..]) = (text, prefix) {
        if *first != *wanted {
            return None;
        }
        text = text_rest;
        prefix = prefix_rest;
    }
    if prefix.is_empty() { Some(text) } else { None }
}

fn main() -> ExitCode {
    eprintln!("{ADVICE}");
    ExitCode::FAILURE
}

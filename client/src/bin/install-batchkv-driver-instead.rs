//! Names the right package for `cargo install batchkv-client`. Cargo's own error for a library would name none.
#![expect(clippy::print_stderr, reason = "a program for people")]

use std::process::ExitCode;

const ADVICE: &str = "the package batchkv-client is the library; to get the program batchkv-client, install the package batchkv-driver";
const HASH_DIGITS: usize = 16;

// Dependants compile only the library. So only `cargo install` compiles a download of this file, and must fail.
const _: () = assert!(!is_downloaded(), "{}", ADVICE);

const fn is_downloaded() -> bool {
    let mut path = env!("CARGO_MANIFEST_DIR").as_bytes();
    while let [_, rest @ ..] = path {
        if begins_with_download(path, b"/git/checkouts/")
            || begins_with_download(path, b"/registry/src/")
        {
            return true;
        }
        path = rest;
    }
    false
}

/// Cargo calls a download's folder NAME-HASH, which tells it from a developer's own `~/git/checkouts/batchkv`.
const fn begins_with_download(path: &[u8], cache: &[u8]) -> bool {
    let Some(mut folder) = strip_prefix(path, cache) else {
        return false;
    };
    let mut digits = 0;
    while let [letter, rest @ ..] = folder
        && *letter != b'/'
    {
        digits = if letter.is_ascii_hexdigit() {
            digits + 1
        } else {
            0
        };
        folder = rest;
    }
    digits == HASH_DIGITS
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

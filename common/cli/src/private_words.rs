//! Words of the command line that travel in the environment, because every user of a machine can read a command line.
//!
//! The launcher's passwords.py puts `$BATCHKV_PRIVATE_1` in the place of a word with a password, and the word into that variable.

use std::env;
use std::ffi::OsString;

const VARIABLE_PREFIX: &str = "BATCHKV_PRIVATE_";

/// This process's command line, with each private word in its place.
#[must_use]
pub fn command_line() -> Vec<OsString> {
    let private = |word: &OsString| {
        let name = word.to_str()?.strip_prefix('$')?;
        if name.starts_with(VARIABLE_PREFIX) {
            env::var_os(name)
        } else {
            None
        }
    };
    env::args_os()
        .map(|word| private(&word).unwrap_or(word))
        .collect()
}

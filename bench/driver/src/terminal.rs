//! Terminal output: lines and complaints by [`batchkv_cli::terminal`], and formatted numbers.

use std::fmt::Display;

pub(crate) use batchkv_cli::terminal::{say, show};
pub(crate) use batchkv_report::text::{counted, grouped};

/// Prints an error message.
pub(crate) fn complain(line: impl Display) {
    batchkv_cli::terminal::complain("batchkv-client", line);
}

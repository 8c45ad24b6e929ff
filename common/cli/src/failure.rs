//! A program's failure as data, for the program that has started it. Messages are for people, and their words may change.
//!
//! If the environment has `BATCHKV_PRINT_FAILURE`, a failing program also prints one line on its standard output:
//!
//! ```text
//! batchkv-failure {"kind":"unknown-flag","flag":"--recrods","message":"..."}
//! ```
//!
//! | `kind` | further keys |
//! |---|---|
//! | `unknown-flag` | `flag` |
//! | `part-missing`: a flag needs a feature that this build lacks | |
//! | `usage`: any other fault of the command line | |
//! | `overwrite-refused`: the run may destroy records that no benchmark wrote | `finding`, `cure` |
//! | `contract`: another store breaks a rule that the run needs; the message has several lines | |
//! | `unsupported`: with `--for-check`, another store lacks a feature that the run needs | |
//! | `failed`: all others | |

use std::io::{self, Write};

use clap::error::{ContextKind, ErrorKind};
use serde_json::{Map, Value};

use crate::passwords::masked_text;

const VARIABLE: &str = "BATCHKV_PRINT_FAILURE";
const MARK: &str = "batchkv-failure";
/// These words give a usage error the kind `part-missing`.
pub const PART_IS_MISSING: &str = "this program was built without that part";

/// Prints the line, if the environment asks for it. `details` are the further keys of the kind.
pub fn report(kind: &str, message: &str, details: &[(&str, &str)]) {
    if std::env::var_os(VARIABLE).is_none() {
        return;
    }
    let typed = crate::private_words::command_line();
    let mut object = Map::new();
    for (key, text) in [("kind", kind), ("message", message)].iter().chain(details) {
        let text = masked_text((*text).to_owned(), &typed);
        object.insert((*key).to_owned(), text.into());
    }
    // If nobody reads the output any more, the exit code still tells the failure.
    let _ = writeln!(io::stdout(), "{MARK} {}", Value::Object(object));
}

/// As [`report`], for a fault of the command line.
pub fn report_usage(message: &str) {
    if message.contains(PART_IS_MISSING) {
        report("part-missing", message, &[]);
    } else {
        report("usage", message, &[]);
    }
}

pub(crate) fn report_parse_error(error: &clap::Error, message: &str) {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(flag)) => {
            report("unknown-flag", message, &[("flag", &flag.to_string())]);
        }
        _ => report_usage(message),
    }
}

//! Converts the properties (`-P FILE`, `-p KEY=VALUE`) and flags of YCSB and go-ycsb to flags of this program.
//!
//! A property is honoured, or refused because it asks for what this program cannot do, or named in the notice.
//! A typed flag replaces the properties that set the same thing, whatever their values.
//!
//! ```text
//! command_line     -threads, -target and the like become properties
//! property_syntax  Java's files
//! core_workload    the properties of the load
//! bindings         the properties of a store
//! translator       what these two share: the properties that are left, and the flags so far
//! ```

mod bindings;
pub(crate) mod command_line;
mod core_workload;
mod property_syntax;
#[cfg(test)]
mod tests;
mod translator;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use batchkv_cli::text_file::decode_lossy;

use self::translator::Translator;
use crate::command::args::RunArgs;

/// What the properties of a command line come to.
#[derive(Debug, Default)]
pub(crate) struct Translation {
    /// To be appended to the command line.
    pub(crate) flags: Vec<String>,
    /// One line about what differs from YCSB. It has no values, since those of a database's binding may be passwords.
    pub(crate) notice: Option<String>,
}

/// Translates the properties of `args`, which were parsed from the words `typed`. Those of a store count if `has_store`.
///
/// # Errors
/// When a file cannot be read, or a property is refused.
pub(crate) fn translate(
    args: &RunArgs,
    typed: &[OsString],
    has_store: bool,
) -> Result<Translation, String> {
    if args.properties.is_empty() && args.property.is_empty() {
        return Ok(Translation::default());
    }
    // The launcher asks whether this program takes a flag like the servers' `-partitions=8`, which clap reads as `-p`.
    let is_attached = |word: &&OsString| {
        args.property
            .iter()
            .any(|(key, value)| **word == *format!("-p{key}={value}"))
    };
    if let Some(word) = typed.iter().find(is_attached) {
        return Err(format!(
            "unexpected argument '{}'; a property is -p KEY=VALUE, with a space",
            word.display()
        ));
    }
    let mut properties = BTreeMap::new();
    let mut has_empty_file = false;
    for path in &args.properties {
        let bytes = fs::read(path).map_err(|error| error.to_string());
        let text = bytes.and_then(|bytes| decode_lossy(&bytes).map_err(|fault| fault.to_string()));
        let pairs = text.and_then(|text| property_syntax::parse(&text));
        let pairs = pairs.map_err(|fault| format!("-P {}: {fault}", path.display()))?;
        has_empty_file |= pairs.is_empty();
        properties.extend(pairs);
    }
    properties.extend(args.property.iter().cloned());
    let name = |word: &OsString| {
        let flag = word.to_str()?.strip_prefix('-')?.trim_start_matches('-');
        let name = flag.split('=').next()?.replace("numClients", "tasks");
        Some(name.replace("batchSize", "batch-size"))
    };
    let typed = typed.iter().filter_map(name).collect();
    let mut translator = Translator::new(properties, typed);
    if has_empty_file {
        translator.note("a file of -P has no property, so defaults apply");
    }
    translator.core_workload(args)?;
    if has_store {
        translator.binding(&args.servers)?;
    }
    let (flags, notice) = translator.finish();
    Ok(Translation { flags, notice })
}

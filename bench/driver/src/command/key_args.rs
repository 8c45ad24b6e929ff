//! The arguments of the commands for single keys, and the updates that they stand for.

use std::ffi::OsString;
use std::time::Duration;

use batchkv_cli::value_parsers::{count, seconds};
use batchkv_client::{Expiry, Returns, Update, When};
use batchkv_protocol::group_options::ANY_VERSION;
use batchkv_protocol::limits::{DEADLINE_MILLIS_MAX, LIST_KEYS_MAX, SCAN_RECORDS_MAX};
use clap::{ArgGroup, Args};

const TTL_MAX: Duration = Duration::from_secs(10_000_000_000);

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The key
    pub(super) key: OsString,
    /// Prints no value, and exits with 4, if the record still has this version
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub(super) if_changed: Option<u64>,
    #[command(flatten)]
    pub(super) details: DetailArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub(super) write: WriteArgs,
    /// The value, which may be any bytes; - reads it from standard input
    #[arg(allow_hyphen_values = true)]
    pub(super) value: OsString,
    #[command(flatten)]
    pub(super) deadline: DeadlineArgs,
}

#[derive(Debug, Args)]
pub(crate) struct IncrArgs {
    #[command(flatten)]
    pub(super) write: WriteArgs,
    /// A whole number, which may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true, value_parser = amount)]
    pub(super) amount: i64,
    #[command(flatten)]
    pub(super) deadline: DeadlineArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("deadline").args(["ttl", "expire_at", "no_ttl"]).required(true))]
pub(crate) struct ExpireArgs {
    #[command(flatten)]
    pub(super) write: WriteArgs,
    #[command(flatten)]
    pub(super) deadline: DeadlineArgs,
}

#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    /// Prints only keys that begin with these bytes
    #[arg(
        long,
        default_value = "",
        hide_default_value = true,
        allow_hyphen_values = true
    )]
    pub(super) prefix: OsString,
    /// Prints one page of up to N keys, and the next page's cursor on standard error [default: all keys]
    #[arg(long, value_name = "N", value_parser = count(1, LIST_KEYS_MAX))]
    pub(super) count: Option<u32>,
    /// Continues after the page that printed this cursor; needs the same --prefix
    #[arg(long)]
    pub(super) cursor: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ScanArgs {
    /// The first key, or a prefix of it [default: the store's first key]
    #[arg(default_value = "\0", hide_default_value = true)]
    pub(super) start: OsString,
    /// Maximum number of records
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = count(1, SCAN_RECORDS_MAX))]
    pub(super) count: u32,
}

#[derive(Debug, Args)]
pub(crate) struct WriteArgs {
    /// The key
    pub(super) key: OsString,
    /// Only if there is no record; otherwise exits with 4
    #[arg(long, group = "condition")]
    if_absent: bool,
    /// Only if there is a record; otherwise exits with 4
    #[arg(long, group = "condition")]
    if_present: bool,
    /// Only if the record has this version (0: if there is no record); otherwise exits with 4. A put exits with 1 instead,
    /// unless it has a flag for its expiry time or output, such as --with-version
    #[arg(long, group = "condition", value_name = "VERSION", value_parser = version)]
    if_version: Option<u64>,
    /// Prints the value before the command (even if the condition does not hold), or the value after it
    #[arg(long = "return", value_name = "WHICH", value_parser = ["old", "new"])]
    returns: Option<String>,
    #[command(flatten)]
    pub(super) details: DetailArgs,
}

#[derive(Debug, Args)]
pub(super) struct DeadlineArgs {
    /// The record expires after this time, such as 30s, 500ms or 2h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = seconds(Duration::from_millis(1), TTL_MAX))]
    ttl: Option<Duration>,
    /// Keeps the record's expiry time. --ttl then applies only to a record without one
    #[arg(long)]
    keep_ttl: bool,
    /// The record expires at this time, in milliseconds since 1970. A time in the past deletes it
    #[arg(long, value_name = "MILLIS", allow_negative_numbers = true, conflicts_with_all = ["ttl", "keep_ttl"], value_parser = count(1, DEADLINE_MILLIS_MAX))]
    expire_at: Option<u64>,
    /// Removes the record's expiry time
    #[arg(long, conflicts_with_all = ["ttl", "keep_ttl", "expire_at"])]
    no_ttl: bool,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct DetailArgs {
    /// Also prints a line with the record's version
    #[arg(long)]
    pub(super) with_version: bool,
    /// Also prints a line with the record's remaining time to live
    #[arg(long)]
    pub(super) with_ttl: bool,
}

impl WriteArgs {
    /// The update with the condition and the returned value of these flags.
    pub(super) fn apply<'a>(&self, update: Update<'a>) -> Update<'a> {
        let when = match self.if_version {
            Some(version) => When::Version(version),
            None if self.if_absent => When::Absent,
            None if self.if_present => When::Present,
            None => When::Always,
        };
        update.when(when).returns(match self.returns.as_deref() {
            Some("old") => Returns::Old,
            Some(_) => Returns::New,
            None => update.returns,
        })
    }
}

impl DeadlineArgs {
    /// The update with the deadline of these flags.
    pub(super) fn apply<'a>(&self, update: Update<'a>) -> Update<'a> {
        update.expiry(match self.ttl.map(Expiry::after) {
            Some(Expiry::In(millis)) if self.keep_ttl => Expiry::KeepOrIn(millis),
            Some(ttl) => ttl,
            None if self.keep_ttl => Expiry::Keep,
            None if self.no_ttl => Expiry::Never,
            None => self.expire_at.map_or(update.expiry, Expiry::At),
        })
    }
}

/// Any version except [`ANY_VERSION`], which stands for all of them.
fn version(text: &str) -> Result<u64, String> {
    count(0, ANY_VERSION - 1)(text)
}

fn amount(text: &str) -> Result<i64, String> {
    let allowed = |_| {
        format!(
            "allowed are whole numbers from {} to {}",
            i64::MIN,
            i64::MAX
        )
    };
    text.parse().map_err(allowed)
}

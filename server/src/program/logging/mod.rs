//! The server's log: one line on standard error for each event of `tracing`, our libraries' too.
//!
//! ```text
//!  event -> filter: by level and source -> raft_warnings: drops routine ones -> repeats: bounds them -> a line of text, or of JSON
//! ```

mod filter;
mod raft_warnings;
mod repeats;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use batchkv_cli::terminal;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_log::NormalizeEvent as _;
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::{SubscriberInitExt as _, TryInitError};

use self::filter::{LogFilter, is_own};
use self::repeats::Repeats;

/// The flags of the log.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = crate::help::DIAGNOSTICS)]
pub(crate) struct LogArgs {
    /// The events to log: a level (off, error, warn, info, debug), and SOURCE=LEVEL for single modules or libraries, as in
    /// warn,openraft=info [default: the variable RUST_LOG; otherwise info]
    #[arg(long, value_name = "FILTER", value_parser = LogFilter::parse_strictly)]
    log_filter: Option<LogFilter>,
    /// The format of the log on standard error
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum LogFormat {
    /// A line with the time and the message
    Text,
    /// An object per line, with timestamp, level, target and message
    Json,
}

impl LogArgs {
    /// Starts the log of this process, which then has its panics too.
    pub(crate) fn install(&self) -> Result<(), TryInitError> {
        let variable = std::env::var("RUST_LOG").unwrap_or_default();
        let filter = self
            .log_filter
            .clone()
            .map_or_else(|| LogFilter::parse(&variable), Ok);
        let targets = filter.clone().unwrap_or_default().into_targets();
        let names_raft = targets.iter().any(|(target, _)| is_of_raft(target));
        let lines = LogLines {
            format: self.log_format,
            names_raft,
            repeats: Mutex::default(),
        };
        tracing_subscriber::registry()
            .with(lines)
            .with(targets)
            .try_init()?;
        // The variable may be meant for another program, so it stops no server.
        if let Err(reason) = filter {
            tracing::warn!("RUST_LOG is ignored: {reason}");
        }
        let args = self.clone();
        std::panic::set_hook(Box::new(move |panic| {
            let thread = std::thread::current();
            let mut text = format!(
                "the thread {} has {panic}",
                thread.name().unwrap_or("without a name")
            );
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                text += &format!("\n{backtrace}");
            }
            args.write_failure(&text);
        }));
        Ok(())
    }

    /// Logs an error that no filter hides, such as the reason for the program's end.
    pub(crate) fn write_failure(&self, message: &str) {
        self.log_format
            .write(Level::ERROR, env!("CARGO_CRATE_NAME"), message);
    }
}

impl LogFormat {
    fn write(self, level: Level, target: &str, message: &str) {
        match self {
            Self::Text if is_own(target) && level <= Level::INFO => {
                terminal::notice("batchkv-server", message)
            }
            Self::Text => terminal::notice(
                "batchkv-server",
                format_args!("{level} {target}: {message}"),
            ),
            Self::Json => {
                let line = serde_json::json!({
                    "timestamp": terminal::utc_now(),
                    "level": level.as_str(),
                    "target": target,
                    "message": terminal::without_passwords(message.to_owned()),
                });
                // A server whose log is closed goes on, and has no place to report that.
                let _closed = io::stderr().write_all(format!("{line}\n").as_bytes());
            }
        }
    }
}

/// Writes the events that have passed the filter.
struct LogLines {
    format: LogFormat,
    /// Whether the operator has asked for openraft's events.
    names_raft: bool,
    repeats: Mutex<Repeats>,
}

fn is_of_raft(target: &str) -> bool {
    target.starts_with("openraft")
}

impl<S: Subscriber> Layer<S> for LogLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let from_log_crate = event.normalized_metadata();
        let metadata = from_log_crate.as_ref().unwrap_or(event.metadata());
        let mut fields = Fields::default();
        event.record(&mut fields);
        // Texts of peers must not begin a line of their own.
        let mut message = (fields.message + &fields.others).replace(char::is_control, " ");
        if !self.names_raft
            && *metadata.level() <= Level::WARN
            && is_of_raft(metadata.target())
            && !raft_warnings::shows_fault(&message)
        {
            return;
        }
        if *metadata.level() <= Level::WARN {
            // A library's message often has a counter, so its place in the source identifies it.
            let kind = if is_own(metadata.target()) {
                format!("{}: {message}", metadata.target())
            } else {
                format!("{}:{:?}", metadata.target(), metadata.line())
            };
            let mut repeats = self.repeats.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(remark) = repeats.admit(kind, Instant::now()) else {
                return;
            };
            message += &remark;
        } else if is_own(metadata.target()) {
            let mut repeats = self.repeats.lock().unwrap_or_else(PoisonError::into_inner);
            repeats.note_news_from(metadata.target());
        }
        self.format
            .write(*metadata.level(), metadata.target(), &message);
    }
}

/// An event as text.
#[derive(Default)]
struct Fields {
    message: String,
    others: String,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name if name.starts_with("log.") => Ok(()),
            name => write!(self.others, " {name}={value:?}"),
        };
        if written.is_err() {
            self.others += " (incomplete)";
        }
    }
}

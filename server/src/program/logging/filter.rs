//! Chooses the events of the log by their level and their source.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The start of the names of this project's crates.
const OWN: &str = "batchkv";
/// At the level `trace`, libraries show the bytes that they handle, with tokens and values.
const LEVEL_MAX: LevelFilter = LevelFilter::DEBUG;
const ALLOWED: &str =
    "allowed are off, error, warn, info, debug and SOURCE=LEVEL, separated by commas";

pub(super) fn is_own(target: &str) -> bool {
    target.starts_with(OWN)
}

/// The levels that an operator has asked for.
#[derive(Debug, Clone, Default)]
pub(super) struct LogFilter(Targets);

impl LogFilter {
    /// Reads the syntax of `RUST_LOG`, in which a source alone stands for all its events.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let items: Vec<_> = items(text).collect();
        if items.is_empty() {
            return Ok(Self::default());
        }
        let targets = items.join(",").parse();
        targets
            .map(Self)
            .map_err(|error| format!("{text:?} is no filter ({error}): {ALLOWED}"))
    }

    /// As [`parse`](Self::parse), but a mistyped level does not pass for a source.
    pub(super) fn parse_strictly(text: &str) -> Result<Self, String> {
        let levels = items(text).map(|item| item.split_once('=').map_or(item, |(_, level)| level));
        for level in levels {
            if level.is_empty() || level.parse::<LevelFilter>().is_err() {
                return Err(format!("{level:?} is no level: {ALLOWED}"));
            }
        }
        Self::parse(text)
    }

    /// A level alone applies to this project's events. A library shows more than its warnings only if it is named.
    pub(super) fn into_targets(self) -> Targets {
        let level = self.0.default_level().unwrap_or(LevelFilter::INFO);
        let named = self
            .0
            .into_iter()
            .map(|(target, level)| (target, level.min(LEVEL_MAX)));
        Targets::new()
            .with_default(level.min(LevelFilter::WARN))
            .with_target(OWN, level.min(LEVEL_MAX))
            .with_targets(named)
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    /// The number of levels that pass, for this project and for a library.
    fn levels(filter: &str) -> [usize; 2] {
        let targets = LogFilter::parse(filter).unwrap().into_targets();
        let all = [
            Level::ERROR,
            Level::WARN,
            Level::INFO,
            Level::DEBUG,
            Level::TRACE,
        ];
        ["batchkv_cluster::node", "h2::hpack"].map(|target| {
            all.iter()
                .filter(|it| targets.would_enable(target, it))
                .count()
        })
    }

    #[test]
    fn a_filter_changes_only_the_sources_that_it_names_and_never_allows_traces() {
        for (filter, expected) in [
            ("", [3, 2]),
            ("another_program=debug", [3, 2]),
            ("off", [0, 0]),
            ("error,", [1, 1]),
            ("trace", [4, 2]),
            ("WARN, h2=info", [2, 3]),
            ("h2", [3, 4]),
            ("batchkv=error", [1, 2]),
            ("batchkv_cluster=off,h2=trace", [0, 4]),
        ] {
            assert_eq!(levels(filter), expected, "{filter}");
        }
    }

    #[test]
    fn the_flag_refuses_a_mistyped_level() {
        for filter in ["degub", "info,h2=loud", "h2="] {
            assert!(
                LogFilter::parse_strictly(filter)
                    .unwrap_err()
                    .contains("is no level")
            );
        }
    }
}

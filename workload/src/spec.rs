//! The definition of a workload: [`Options`] is what a user typed, [`Spec`] is the validated form.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::chooser::{Chooser, ChooserName};
use crate::counters::COUNTERS_MAX;
use crate::error::SpecError;
use crate::key_prefix::KeyPrefix;
use crate::keys::{KeyFormat, KeyStyle};
use crate::mix::{Kind, Mix};
use crate::sizes::ValueSizes;
use crate::value_format::ValueFormat;

/// The largest number of records.
pub const RECORDS_MAX: u64 = 1 << 40;

/// YCSB's core workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Workload {
    /// Half reads, half updates.
    A,
    /// 95 % reads, 5 % updates.
    #[default]
    B,
    /// Reads only.
    C,
    /// 95 % reads of the latest records, 5 % inserts.
    D,
    /// 95 % scans of up to [`RECORDS_MAX`](crate::scans::RECORDS_MAX) records, 5 % inserts.
    E,
    /// Half reads, half read-modify-writes.
    F,
    /// Half reads, half compare-and-sets.
    AtomicF,
}

impl Workload {
    /// The workload's mix.
    pub fn mix(self) -> Mix {
        let shares = match self {
            Self::A => [0.5, 0.5, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
            Self::B => [0.95, 0.05, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
            Self::C => [1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
            Self::D => [0.95, 0.0, 0.05, 0.0, 0.0, 0.0, 0.0, 0.0],
            Self::E => [0.0, 0.0, 0.05, 0.0, 0.0, 0.95, 0.0, 0.0],
            Self::F => [0.5, 0.0, 0.0, 0.5, 0.0, 0.0, 0.0, 0.0],
            Self::AtomicF => [0.5, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.5],
        };
        Mix::new(shares).expect("each line adds up to 1")
    }

    /// The workload's key chooser. For YCSB's zipfian it is the exact one; `ycsb` must be requested.
    pub fn chooser(self) -> ChooserName {
        match self {
            Self::D => ChooserName::Latest,
            _ => ChooserName::Zipf,
        }
    }
}

impl FromStr for Workload {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let upper = text.to_ascii_uppercase();
        match upper.strip_prefix("YCSB-").unwrap_or(&upper) {
            "A" => Ok(Self::A),
            "B" => Ok(Self::B),
            "C" => Ok(Self::C),
            "D" => Ok(Self::D),
            "E" => Ok(Self::E),
            "F" => Ok(Self::F),
            "F-ATOMIC" => Ok(Self::AtomicF),
            _ => Err(SpecError::Workload(text.into())),
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtomicF => f.write_str("YCSB-F-atomic"),
            _ => write!(f, "YCSB-{self:?}"),
        }
    }
}

/// A workload as typed. The default is the standard benchmark.
#[derive(Clone, Debug, PartialEq)]
pub struct Options {
    /// Defines the mix and the chooser, unless the next two fields replace them.
    pub workload: Workload,
    /// Replaces the workload's mix.
    pub mix: Option<Mix>,
    /// Replaces the workload's chooser.
    pub chooser: Option<ChooserName>,
    /// Skew of `zipf`, `ycsb` and `latest`.
    pub theta: f64,
    /// The number of records to load: `0..records`.
    pub records: u64,
    /// The form of the keys.
    pub key_style: KeyStyle,
    /// Whether ranks are permuted, so that a record's number does not show how hot it is.
    pub scatter: bool,
    /// The lengths of values.
    pub value_sizes: ValueSizes,
    /// The start of all keys.
    pub key_prefix: Option<KeyPrefix>,
    /// The time to live of the puts.
    pub ttl: Option<Duration>,
    /// The form of all values except counters.
    pub value_format: ValueFormat,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            workload: Workload::default(),
            mix: None,
            chooser: None,
            theta: 0.99,
            records: 1_000_000,
            key_style: KeyStyle::default(),
            scatter: false,
            value_sizes: ValueSizes::default(),
            key_prefix: None,
            ttl: None,
            value_format: ValueFormat::default(),
        }
    }
}

/// A valid workload, with the tables for sampling from it. Clones are cheap, because they share the tables.
#[derive(Clone, Debug)]
pub struct Spec {
    options: Options,
    keys: KeyFormat,
    mix: Mix,
    chooser: ChooserName,
    tables: Arc<Chooser>,
}

impl Spec {
    /// Checks the options and builds the tables, which takes well below a millisecond.
    ///
    /// # Errors
    /// When a value is not allowed, or not together with another one. The error names the allowed values.
    pub fn new(options: Options) -> Result<Self, SpecError> {
        let Options { theta, records, .. } = options;
        let mix = options.mix.unwrap_or_else(|| options.workload.mix());
        let chooser = options
            .chooser
            .unwrap_or_else(|| options.workload.chooser());
        if !(theta.is_finite() && theta >= 0.0) {
            return Err(SpecError::Theta(theta));
        }
        if chooser == ChooserName::Ycsb && theta >= 1.0 {
            return Err(SpecError::ThetaYcsb(theta));
        }
        if !(1..=RECORDS_MAX).contains(&records) {
            return Err(SpecError::Records(records));
        }
        let ranked = matches!(chooser, ChooserName::Zipf | ChooserName::Hotspot { .. });
        if options.scatter && !ranked {
            return Err(SpecError::Scatter(chooser.to_string()));
        }
        let tables = Arc::new(Chooser::new(chooser, records, theta, options.scatter));
        Ok(Self {
            keys: KeyFormat::new(options.key_style, options.key_prefix.clone()),
            options,
            mix,
            chooser,
            tables,
        })
    }

    /// The form of all values except counters.
    pub fn value_format(&self) -> ValueFormat {
        self.options.value_format
    }

    /// The time to live of all records except counters.
    pub fn ttl(&self) -> Option<Duration> {
        self.options.ttl
    }

    /// The number of [counters](crate::counters); 0 without increments.
    pub fn counters(&self) -> u64 {
        self.records().min(COUNTERS_MAX) * u64::from(self.mix.share(Kind::Increment) > 0.0)
    }

    /// Whether the store needs deadlines, counters or versions.
    pub fn needs_updates(&self) -> bool {
        self.options.ttl.is_some()
            || self.counters() > 0
            || self.mix.share(Kind::CompareAndSet) > 0.0
    }

    /// The share of each kind of operation.
    pub fn mix(&self) -> &Mix {
        &self.mix
    }

    /// Skew of `zipf`, `ycsb` and `latest`.
    pub fn theta(&self) -> f64 {
        self.options.theta
    }

    /// The number of records to load.
    pub fn records(&self) -> u64 {
        self.options.records
    }

    /// The mapping from records to keys.
    #[inline(always)]
    pub fn keys(&self) -> &KeyFormat {
        &self.keys
    }

    /// The form of the keys after their prefix.
    pub fn key_style(&self) -> KeyStyle {
        self.options.key_style
    }

    /// The lengths of values.
    pub fn value_sizes(&self) -> &ValueSizes {
        &self.options.value_sizes
    }

    /// Everything that defines the workload, as names and values for a summary.
    pub fn description(&self) -> Vec<(&'static str, String)> {
        let mut description = vec![
            ("name", self.name()),
            ("mix", self.mix.to_string()),
            ("chooser", self.chooser.to_string()),
            ("theta", self.theta().to_string()),
            ("records", self.records().to_string()),
            ("key_style", self.key_style().to_string()),
            ("scatter", self.options.scatter.to_string()),
            ("value_bytes", self.value_sizes().to_string()),
            ("value_check", self.value_check().to_string()),
        ];
        description.extend(self.keys.prefix().map(|it| ("key_prefix", it.into())));
        description.extend(self.options.ttl.map(|it| ("ttl", format!("{it:?}"))));
        description
    }

    fn name(&self) -> String {
        match self.options.mix {
            None => self.options.workload.to_string(),
            Some(_) => "custom mix".into(),
        }
    }

    /// Whether some values are too short for the whole header with its checksum.
    pub fn has_short_values(&self) -> bool {
        self.value_sizes().bytes_min() < self.options.value_format.stamped_bytes_min()
    }

    /// The mean number of bytes in a loaded record's key and value.
    pub fn record_bytes(&self) -> f64 {
        let last = self.keys.key(self.records() - 1);
        // Decimal keys are as long as the last one, except for a ninth of a byte on average.
        last.as_bytes().len() as f64 + self.value_sizes().bytes_mean()
    }

    fn value_check(&self) -> &'static str {
        match (self.options.value_format, self.has_short_values()) {
            (ValueFormat::Binary, true) => {
                "truncated checksum and no stamp in values below 16 bytes"
            }
            (ValueFormat::Binary, false) => "16-byte header with 48-bit checksum",
            (ValueFormat::Text, true) => "printable text, and no stamp in values below 24 bytes",
            (ValueFormat::Text, false) => "printable text with a 16-byte stamp",
        }
    }

    pub(crate) fn tables(&self) -> &Arc<Chooser> {
        &self.tables
    }
}

/// The whole workload in one line.
impl fmt::Display for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}), ", self.name(), self.mix)?;
        match self.chooser {
            ChooserName::Zipf => write!(f, "exact zipf, theta {}", self.theta())?,
            ChooserName::Ycsb => write!(f, "YCSB's scrambled zipf, theta {}", self.theta())?,
            ChooserName::Latest => write!(f, "latest by exact zipf, theta {}", self.theta())?,
            ChooserName::Uniform | ChooserName::Hotspot { .. } => write!(f, "{}", self.chooser)?,
        }
        let scatter = if self.options.scatter {
            "scattered"
        } else {
            "not scattered"
        };
        let prefix = self.keys.prefix();
        let prefix = prefix.map_or(String::new(), |it| format!(" with the prefix '{it}'"));
        write!(
            f,
            " over {} records, {scatter}, {} keys{prefix}, values of {} bytes ({})",
            self.records(),
            self.key_style(),
            self.value_sizes(),
            self.value_check()
        )?;
        self.options
            .ttl
            .map_or(Ok(()), |ttl| write!(f, ", time to live {ttl:?}"))
    }
}

//! Released functions that take no [`SummaryExtension`]. Our own programs use none of them.
//!
//! They promise that a [`Summary`] carries the busiest threads. So they keep that list as JSON among its flags.

use std::io;
use std::path::Path;

use super::Results;
use super::busiest_threads::{BusiestThread, one_per_program};
use super::directory::{ReadError, SUMMARY_FILE, parse};
use super::extension::SummaryExtension;
use super::summary::Summary;

const FLAGS_KEY: &str = "busiest_threads";

impl Summary {
    /// See [`SummaryExtension::busiest_threads`].
    pub fn busiest_threads(&self) -> Vec<BusiestThread> {
        let json = self.flags.get(FLAGS_KEY).map_or("[]", String::as_str);
        serde_json::from_str(json).unwrap_or_default()
    }

    /// Of several threads of one program the busiest counts.
    pub fn set_busiest_threads(&mut self, threads: Vec<BusiestThread>) {
        self.flags.remove(FLAGS_KEY);
        if !threads.is_empty() {
            let json = serde_json::to_string(&one_per_program(threads));
            self.flags.insert(
                FLAGS_KEY.into(),
                json.expect("plain values have no encoding that fails"),
            );
        }
    }

    pub(super) fn carried_extension(&self) -> SummaryExtension {
        SummaryExtension {
            busiest_threads: self.busiest_threads(),
            ..SummaryExtension::default()
        }
    }

    /// The text of `summary.json`.
    pub fn to_json(&self) -> String {
        self.to_json_with(&self.carried_extension())
    }

    /// Reads [`to_json`](Self::to_json)'s text.
    ///
    /// # Errors
    /// When the text is no summary of this version.
    pub fn from_json(text: &str) -> Result<Self, String> {
        let mut summary = Self::parse(text)?;
        summary.set_busiest_threads(SummaryExtension::from_json(text)?.busiest_threads);
        Ok(summary)
    }
}

impl Results {
    fn carried_extension(&self) -> SummaryExtension {
        SummaryExtension::new(self.summary.busiest_threads(), &self.latency.total())
    }

    /// # Errors
    /// Those of [`write_with`](Self::write_with).
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        self.write_with(&self.carried_extension(), dir)
    }

    /// # Errors
    /// Those of [`write_summary_with`](Self::write_summary_with).
    pub fn write_summary(&self, dir: &Path) -> io::Result<()> {
        self.write_summary_with(&self.carried_extension(), dir)
    }

    /// Reads what [`write`](Self::write) wrote, and names a file that is of another run or client.
    ///
    /// # Errors
    /// When a file is missing, damaged or cut off.
    pub fn read(dir: &Path) -> Result<(Self, Option<String>), ReadError> {
        Self::read_beside(parse(dir, SUMMARY_FILE, Summary::from_json)?, dir)
    }
}

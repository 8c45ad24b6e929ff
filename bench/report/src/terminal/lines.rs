//! The layout of the printed summary.

use std::fmt::{Display, Write};

/// Text in two columns. A line without a label continues the one before.
pub(super) struct Lines(pub(crate) String);

impl Lines {
    pub(super) fn add(&mut self, label: &str, text: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{label:<11} {text}");
    }
}

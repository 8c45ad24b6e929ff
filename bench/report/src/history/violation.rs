//! The few operations that prove a wrong answer, as data for the terminal and for the report's picture.

use serde::{Deserialize, Serialize};

const NANOS_PER_SEC: f64 = 1e9;

/// Operations on one key that no correct store allows together.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    /// The rule that has found it.
    rule: String,
    pub(crate) key: String,
    /// In the order in which they began.
    pub(crate) operations: Vec<ShownOperation>,
}

/// Its times are seconds of the measured window, or `None` if they are unknown.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShownOperation {
    pub(crate) is_read: bool,
    /// Like `read write 7 of writer 1`.
    text: String,
    /// The number of the server that has answered, if it is known.
    pub(crate) member: Option<u16>,
    pub(super) begin_secs: Option<f64>,
    end_secs: Option<f64>,
}

impl Violation {
    pub fn new(rule: &str, key: String, operations: Vec<ShownOperation>) -> Self {
        Self {
            rule: rule.to_owned(),
            key,
            operations,
        }
    }

    /// One line for each operation. `server` is the word for a server.
    pub(crate) fn lines(&self, server: &str) -> impl Iterator<Item = String> {
        self.operations.iter().map(move |operation| {
            let time = match (operation.begin_secs, operation.end_secs) {
                (Some(begin), Some(end)) => format!("{begin:.6} to {end:.6} s"),
                (Some(begin), None) => format!("from {begin:.6} s"),
                (None, Some(end)) => format!("before {end:.6} s"),
                (None, None) => "after all writes".to_owned(),
            };
            let place = operation
                .member
                .map(|number| format!(" at {server} {number}"));
            let place = place.unwrap_or_default();
            format!("{time:<26} {}{place}", operation.text)
        })
    }
}

impl ShownOperation {
    pub fn read(text: String) -> Self {
        Self {
            is_read: true,
            ..Self::write(text)
        }
    }

    pub fn write(text: String) -> Self {
        Self {
            is_read: false,
            text,
            member: None,
            begin_secs: None,
            end_secs: None,
        }
    }

    /// Sets the times. All three are nanoseconds since 1970.
    #[must_use]
    pub fn between(self, begin: Option<u64>, end: Option<u64>, window_start: u64) -> Self {
        let secs =
            |nanos: u64| (i128::from(nanos) - i128::from(window_start)) as f64 / NANOS_PER_SEC;
        Self {
            begin_secs: begin.map(secs),
            end_secs: end.map(secs),
            ..self
        }
    }
}

//! What a server tells a client of itself.

use serde::{Deserialize, Serialize};

use crate::measurement::clock_offset::{Offset, Rate};

/// A server's report about itself.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ServerReport {
    /// Whether it runs on a client's machine; null when that is not certain.
    pub on_client_machine: Option<bool>,
    /// The part of the window, 0 to 1, in which its busiest thread was busy.
    pub busiest_thread: Option<f64>,
    /// The operations a second that the server itself counted in the window, of all clients; null when it does not tell them.
    #[serde(default)]
    pub served_per_sec: Option<f64>,
    /// Add this to the server's times to get the times in the result files.
    pub clock: Offset,
    /// The rate of its clock against the client's, from before the load to after the window. It is null when the clocks were
    /// not compared at both ends. The verdict ignores it for other stores and restarted servers, where it includes the wall
    /// clock's steps.
    #[serde(default)]
    pub clock_rate: Option<Rate>,
}

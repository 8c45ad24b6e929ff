//! The CPU time of each server that the launcher has started: the key `server_cpu` of `summary.json`.

use serde::{Deserialize, Serialize};

use crate::text::counted;

/// Averages over the part of the measured window in which the server has samples.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerCpu {
    /// Its number, as in `busiest_threads`.
    pub(crate) server: usize,
    pub(crate) node: String,
    pub(crate) user_cores: f64,
    pub(crate) system_cores: f64,
    /// This and the next field are null for batchkv's own server, which reports its threads to the clients.
    pub(crate) busiest_process_cores: Option<f64>,
    pub(crate) active_threads: Option<usize>,
}

impl ServerCpu {
    pub(crate) fn cores(&self) -> f64 {
        self.user_cores + self.system_cores
    }

    pub(crate) fn in_words(&self) -> String {
        let threads = self.active_threads.filter(|count| *count > 0);
        format!(
            "server {} used {:.2} cores{}: {:.2} in user mode, {:.2} in the kernel",
            self.server,
            self.cores(),
            threads.map_or(String::new(), |it| format!(" in {}", counted(it, "thread"))),
            self.user_cores,
            self.system_cores,
        )
    }
}

/// The server that has used the most CPU time.
pub(crate) fn busiest(servers: &[ServerCpu]) -> Option<&ServerCpu> {
    servers
        .iter()
        .max_by(|one, other| one.cores().total_cmp(&other.cores()))
}

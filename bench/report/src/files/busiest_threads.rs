//! The busiest thread of each program: the key `busiest_threads` of `summary.json`.

use serde::{Deserialize, Serialize};

use super::nodes::Role;

/// The thread of one program that has used the most CPU time in the window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BusiestThread {
    pub role: Role,
    /// The program's number among those of its role.
    pub program: usize,
    /// The thread's name.
    pub name: String,
    /// The part of the window, 0 to 1, in which it was busy.
    pub busy: f64,
}

impl BusiestThread {
    pub fn new(role: Role, program: usize, name: &str, busy: f64) -> Self {
        Self {
            role,
            program,
            name: name.into(),
            busy,
        }
    }

    /// Like `consensus-1 of server 0`.
    pub(super) fn in_words(&self) -> String {
        let role = match self.role {
            Role::Client => "client",
            Role::Server => "server",
        };
        format!("{} of {role} {}", self.name, self.program)
    }
}

/// The busiest thread of each program, the busiest first. Each client sees each server, so programs may repeat.
pub(super) fn one_per_program(mut threads: Vec<BusiestThread>) -> Vec<BusiestThread> {
    threads.sort_by(|one, other| other.busy.total_cmp(&one.busy));
    let mut kept: Vec<BusiestThread> = Vec::new();
    for thread in threads {
        if !kept
            .iter()
            .any(|it| it.role == thread.role && it.program == thread.program)
        {
            kept.push(thread);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::report::report;
    use crate::files::summary::Summary;
    use crate::files::summary::tests::example;

    #[test]
    fn a_saturated_consensus_thread_is_named_as_the_limit() {
        let mut summary = example(20, 3).summary;
        summary.nodes.clear();
        summary.offered = None;
        summary.set_busiest_threads(vec![
            BusiestThread::new(Role::Client, 0, "worker-3", 0.92),
            BusiestThread::new(Role::Server, 0, "server-1", 0.4),
            BusiestThread::new(Role::Server, 1, "main", 0.98),
            BusiestThread::new(Role::Server, 1, "consensus-2", 0.99),
        ]);
        let file: serde_json::Value = serde_json::from_str(&summary.to_json()).unwrap();
        assert_eq!(file["busiest_threads"].as_array().unwrap().len(), 3);
        assert_eq!(file["flags"].get("busiest_threads"), None);
        assert_eq!(file["bottleneck"]["kind"], "server-cpu");
        let read = Summary::from_json(&summary.to_json()).unwrap();
        let text = report(&read, false);
        assert!(
            text.contains("limited by  the thread consensus-2 of server 1, 99 % busy"),
            "{text}"
        );
        assert!(text.contains("worker-3 of client 0, 92 %"), "{text}");
        assert!(report(&read, true).contains("server-1 of server 0, 40 %"));
        let unnamed = "the servers do not name their threads";
        assert!(!text.contains(unnamed), "{text}");
        summary.set_busiest_threads(vec![BusiestThread::new(Role::Client, 0, "worker-3", 0.2)]);
        assert!(report(&summary, false).contains(unnamed));
    }
}

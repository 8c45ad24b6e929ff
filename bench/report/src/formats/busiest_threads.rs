//! The busiest thread of each program: the key `busiest_threads` of `summary.json`.

use serde::{Deserialize, Serialize};

use super::nodes::Role;

/// The thread of one program that has used the most CPU time in the window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BusiestThread {
    pub(crate) role: Role,
    /// The program's number among those of its role.
    program: usize,
    /// The thread's name.
    name: String,
    /// The part of the window, 0 to 1, in which it was busy.
    pub(crate) busy: f64,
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
    pub(crate) fn in_words(&self) -> String {
        let role = match self.role {
            Role::Client => "client",
            Role::Server => "server",
        };
        format!("{} of {role} {}", self.name, self.program)
    }
}

/// The busiest thread of each program, the busiest first. Each client sees each server, so programs may repeat.
pub fn one_per_program(mut threads: Vec<BusiestThread>) -> Vec<BusiestThread> {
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

//! Starts servers on this machine.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use batchkv_protocol::ClusterStatus;

use super::{StartCommand, Starter, up};

/// Starts server processes, which continue after this program has ended, because they hold records.
pub(super) struct Local {
    words: StartCommand,
    children: Vec<Child>,
}

impl Local {
    pub(super) fn new(mut words: StartCommand) -> anyhow::Result<Self> {
        if words.program.is_none() {
            let beside = std::env::current_exe()?.with_file_name("batchkv-server");
            words.program = Some(beside);
        }
        Ok(Self {
            words,
            children: Vec::new(),
        })
    }
}

impl Starter for Local {
    fn start(&mut self, cluster: &ClusterStatus) -> anyhow::Result<String> {
        // Collects the exit status of ended servers, so that none stays as a zombie.
        self.children
            .retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let program = self.words.program.as_ref().context("no program")?;
        // The system chooses the port. The host is the one at which the other servers are reached.
        let first = up(cluster).next().context("no server is up")?;
        let (host, _) = { first.address.rsplit_once(':') }.context("a server has no port")?;
        let flags = self.words.flags(&format!("{host}:0"), cluster)?;
        let line = shlex::try_join(flags.iter().map(String::as_str))?;
        let child = Command::new(program)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()
            .with_context(|| program.display().to_string())?;
        let started = format!("process {}: {} {line}", child.id(), program.display());
        self.children.push(child);
        Ok(started)
    }

    fn brings_a_machine(&self) -> bool {
        false
    }
}

//! The signals that end a run early and leave its results: SIGINT, SIGTERM, and SIGHUP from a closed terminal or ssh session.

use std::{fs, io};

use batchkv_cli::stop_signals::StopSignals;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) struct EndSignals {
    stop: StopSignals,
    /// `None` under nohup: a handler would cancel its effect.
    hangup: Option<Signal>,
}

impl EndSignals {
    /// Catches the signals from now on, within a tokio runtime.
    pub(crate) fn new() -> io::Result<Self> {
        let hangup = (is_hangup_ignored() == Some(false)).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            stop: StopSignals::new()?,
            hangup: hangup.transpose()?,
        })
    }

    /// Waits for the next signal. Cancelling this wait loses no signal.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            () = self.stop.next() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}

/// `None` without /proc. The alternative, `sigaction`, needs unsafe code.
fn is_hangup_ignored() -> Option<bool> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|it| it.strip_prefix("SigIgn:"))?;
    // SIGHUP is signal 1, which has the lowest bit.
    Some(mask.chars().last()?.to_digit(16)? & 1 == 1)
}

//! Runs external programs with a time limit: without it, one that hangs would stop the autoscaler for good.

use std::io::{self, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

/// Time between two checks whether the program has ended.
const LOOK_TIME: Duration = Duration::from_millis(20);

/// Runs a program and returns its output; kills the program when `limit` is over.
pub(super) fn output(command: &mut Command, limit: Duration) -> io::Result<Output> {
    let command = command.stdin(Stdio::null());
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let (stdout, stderr) = (reader(child.stdout.take()), reader(child.stderr.take()));
    let status = wait(&mut child, limit)?;
    let read = |reader: thread::JoinHandle<Vec<u8>>| reader.join().unwrap_or_default();
    Ok(Output {
        status,
        stdout: read(stdout),
        stderr: read(stderr),
    })
}

fn reader(pipe: Option<impl Read + Send + 'static>) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        // After a read error, the bytes before it are still returned.
        let _ = pipe.map(|mut pipe| pipe.read_to_end(&mut bytes));
        bytes
    })
}

/// Waits until a program ends; kills it when `limit` is over.
pub(super) fn wait(child: &mut Child, limit: Duration) -> io::Result<ExitStatus> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            let text = format!(
                "it did not end within {} s, and was killed",
                limit.as_secs()
            );
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        sleep(LOOK_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_hangs_is_killed() {
        let mut command = Command::new("sleep");
        let error = output(command.arg("600"), Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let mut command = Command::new("echo");
        let output = output(command.arg("7"), Duration::from_secs(60)).unwrap();
        assert_eq!(output.stdout, b"7\n");
    }
}

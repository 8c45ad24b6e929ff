//! Splits a transaction into one job for each key, and joins their replies.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use super::commands::{Command, printed};
use super::key_job::{KeyJob, Outcome, Step};
use super::replies::{Error, Replies};

/// Most memory of a transaction, or of the arguments of a script, on a server with enough memory.
pub(super) const QUEUED_BYTES_MAX: usize = 32 << 20;
/// The memory of a queued word beside its bytes.
pub(super) const WORD_BYTES: usize = 64;

/// The error for a transaction or a call above `bytes_max`.
pub(super) fn too_long(bytes_max: usize) -> Error {
    format!("ERR a transaction or a script's call may have {bytes_max} bytes, counting {WORD_BYTES} more per word: split it").into()
}

/// A command that owns its arguments.
pub(super) struct Call {
    pub(super) command: &'static Command,
    pub(super) arguments: Vec<Vec<u8>>,
}

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Transaction {
    pub(super) calls: Vec<Call>,
    /// Whether one was refused. Later ones are not kept.
    pub(super) is_aborted: bool,
}

/// The keys that a connection watches.
pub(super) enum Watch {
    /// The store's key, and its version if the read has succeeded.
    One(Vec<u8>, Arc<OnceLock<u64>>),
    Several,
}

/// The source of a command's reply.
enum Source {
    Known(Vec<u8>),
    /// The next step of each of these jobs.
    Jobs(&'static Command, Vec<usize>),
}

#[derive(Default)]
pub(super) struct SplitTransaction {
    jobs: Vec<KeyJob>,
    job_of_key: HashMap<Vec<u8>, usize>,
    sources: Vec<Source>,
}

impl SplitTransaction {
    pub(super) fn add_reply(&mut self, reply: Vec<u8>) {
        self.sources.push(Source::Known(reply));
    }

    pub(super) fn add_steps(&mut self, command: &'static Command, steps: Vec<(Vec<u8>, Step)>) {
        let jobs = steps.into_iter().map(|(key, step)| {
            let job = self.job(key);
            self.jobs[job].steps.push(step);
            job
        });
        let source = Source::Jobs(command, jobs.collect());
        self.sources.push(source);
    }

    fn job(&mut self, key: Vec<u8>) -> usize {
        *self.job_of_key.entry(key).or_insert_with_key(|key| {
            self.jobs.push(KeyJob {
                key: key.clone(),
                ..KeyJob::default()
            });
            self.jobs.len() - 1
        })
    }

    /// The jobs, unless the transaction asks for more than they guarantee.
    pub(super) fn take_jobs(
        &mut self,
        watch: Option<&Watch>,
        is_single_key: bool,
    ) -> Result<Vec<KeyJob>, Error> {
        if let Some(Watch::One(key, version)) = watch {
            let job = self.job(key.clone());
            // No record has the greatest version.
            self.jobs[job].watched = Some(version.get().copied().unwrap_or(u64::MAX));
        }
        let reason = match (
            watch,
            self.jobs.iter().filter(|job| !job.key.is_empty()).count(),
        ) {
            (Some(Watch::Several), _) | (Some(_), 2..) => {
                "WATCH works only on one key, and the transaction may use no other".to_owned()
            }
            (None, keys @ 2..) if is_single_key => {
                format!("it has {keys} keys, and --resp-single-key-transactions allows one")
            }
            _ => return Ok(std::mem::take(&mut self.jobs)),
        };
        Err(format!("EXECABORT Transaction discarded because {reason}.").into())
    }

    /// Writes the reply to `EXEC`. Each command on a key that has failed gets an error that names the key.
    pub(super) fn reply(
        self,
        outcomes: Vec<Outcome>,
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let mut steps = Vec::with_capacity(outcomes.len());
        for outcome in outcomes {
            let Some(outcome) = outcome.transpose() else {
                replies.null_array();
                return Ok(());
            };
            steps.push(outcome.map(Vec::into_iter).map_err(Error::from));
        }
        if let [Err(error)] = &steps[..] {
            return Err(error.clone());
        }
        for (key, job) in &self.job_of_key {
            if let Err(error) = &mut steps[*job] {
                error.extend([b" (key '", printed(key, 128), b"')"].concat());
            }
        }
        replies.array(self.sources.len());
        for source in self.sources {
            match source {
                Source::Known(reply) => replies.raw(&reply),
                Source::Jobs(command, jobs) => {
                    let parts = jobs.into_iter().map(|job| match &mut steps[job] {
                        Ok(steps) => steps.next().expect("each step has a reply"),
                        Err(error) => Replies::collect(false, |_| Err(error.clone())),
                    });
                    replies.raw(&command.join(parts.collect()));
                }
            }
        }
        Ok(())
    }
}

//! Chooses the member of a replicated store that gets the operations.
//!
//! A member's own view does not show whether it can serve: a deposed leader still claims its role, and may still answer gets.
//! So the client asks all members for a write, and takes the first that acknowledges one. All its connections share that choice.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use batchkv_protocol::{Operation, Refusal};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::{OPEN_TIME, REOPEN_PAUSE, StoreAccess};
use crate::single_commands::SingleAnswer;
use crate::store::{Fault, StoreProtocol};

/// Only a store that the launcher has started gets this key, so it needs no prefix. A simple server may limit keys to 16 bytes.
const SCRATCH_KEY: &[u8] = b"batchkv-member";
/// At the start the address names the leader first. That member gets this long, so that no follower forwards the workload.
const HEAD_START: Duration = Duration::from_secs(1);
/// A member that has not answered gets the next write after this time, or after a quarter of the elapsed search if that is longer.
/// So the writes of a long election cannot overload a slow store.
const OVERLAP_TIME_MIN: Duration = Duration::from_millis(300);

/// The server of the address that new connections try first.
#[derive(Debug, Default)]
pub(super) struct HostChoice {
    index: AtomicUsize,
    has_changed: AtomicBool,
    /// One connection searches, and the others wait for its result.
    search: Mutex<()>,
    /// Each member's latest reason in the last search, unless that has succeeded.
    search_failure: watch::Sender<Option<String>>,
}

impl StoreAccess {
    pub(crate) fn chosen_host(&self) -> &str {
        &self.endpoint.hosts[self.chosen_index()]
    }

    pub(super) fn chosen_index(&self) -> usize {
        self.choice.index.load(Ordering::Relaxed)
    }

    /// Whether the operations have gone to several servers, one after the other, so that none has counted all of them.
    pub(crate) fn has_changed_host(&self) -> bool {
        self.choice.has_changed.load(Ordering::Relaxed)
    }

    pub(crate) fn search_failure(&self) -> Option<String> {
        self.choice.search_failure.borrow().clone()
    }

    /// Chooses the first member of a run.
    pub(crate) async fn choose_first<P: StoreProtocol>(
        &self,
        limit: Duration,
    ) -> Result<(), Fault> {
        let first = timeout(HEAD_START, self.try_write::<P>(0)).await;
        if first != Ok(Ok(())) {
            let found = self.search::<P>(0, limit).await?;
            self.choice.index.store(found, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Chooses a server in place of `lost`, unless another connection has done that.
    /// A store that runs already gets no write, so its servers are only tried one after the other.
    pub(super) async fn leave<P: StoreProtocol>(
        &self,
        lost: &str,
        deadline: Instant,
    ) -> Result<(), Fault> {
        let _searching = self.choice.search.lock().await;
        if self.chosen_host() != lost {
            return Ok(());
        }
        let mut new = (self.chosen_index() + 1) % self.endpoint.hosts.len();
        if self.run().has_members {
            new = self.search::<P>(new, deadline - Instant::now()).await?;
        }
        self.choose(new);
        Ok(())
    }

    pub(super) fn choose(&self, index: usize) {
        if self.choice.index.swap(index, Ordering::Relaxed) != index {
            self.choice.has_changed.store(true, Ordering::Relaxed);
        }
    }

    /// The index of the first server that acknowledges a write. The attempts overlap, because some servers may hang.
    pub(super) async fn search<P: StoreProtocol>(
        &self,
        first: usize,
        limit: Duration,
    ) -> Result<usize, Fault> {
        let hosts = &self.endpoint.hosts;
        let mut faults: Vec<Option<Fault>> = vec![None; hosts.len()];
        let publish_failure = |faults: &[Option<Fault>]| {
            let text = no_write_text(hosts, faults);
            self.choice.search_failure.send_replace(Some(text));
        };
        publish_failure(&faults);
        let mut attempts: Vec<(usize, Instant, _)> = Vec::new();
        let mut indexes = first..;
        let began = Instant::now();
        let mut ticks = interval(REOPEN_PAUSE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let found = poll_fn(|context| {
            while ticks.poll_tick(context).is_ready() {
                let index = indexes.next().unwrap_or(first) % hosts.len();
                let overlap_time = OVERLAP_TIME_MIN.max(began.elapsed() / 4);
                let mut open = attempts.iter().filter(|(member, _, _)| *member == index);
                if open.all(|(_, sent, _)| Instant::now() >= *sent + overlap_time) {
                    attempts.push((index, Instant::now(), Box::pin(self.try_write::<P>(index))));
                }
            }
            let mut found = None;
            attempts.retain_mut(|(index, _, attempt)| {
                let Poll::Ready(written) = attempt.as_mut().poll(context) else {
                    return true;
                };
                match written {
                    Ok(()) => found = found.or(Some(*index)),
                    Err(fault) => {
                        faults[*index] = Some(fault);
                        publish_failure(&faults);
                    }
                }
                false
            });
            found.map_or(Poll::Pending, Poll::Ready)
        });
        let Ok(found) = timeout(limit, found).await else {
            return Err(Fault::new(no_write_text(hosts, &faults)));
        };
        self.choice.search_failure.send_replace(None);
        Ok(found)
    }

    async fn try_write<P: StoreProtocol>(&self, index: usize) -> Result<(), Fault> {
        let write = async {
            let mut commands = self.single::<P>(&self.endpoint.hosts[index]).await?;
            let put = Operation::Put {
                key: SCRATCH_KEY.into(),
                value: b"1",
            };
            match commands.execute(put).await {
                // A full store serves gets.
                Ok(SingleAnswer::Error(Refusal::OutOfMemory | Refusal::DiskFull, _)) => Ok(()),
                Ok(SingleAnswer::Error(_, words)) => Err(Fault::new(words)),
                Err(fault) if fault.is_loss => Err(fault),
                // The contract explains a malformed reply better than a search that fails.
                _ => Ok(()),
            }
        };
        let secs = OPEN_TIME.as_secs();
        let written = timeout(OPEN_TIME, write).await;
        written.unwrap_or_else(|_| Err(Fault::new(format!("no answer within {secs} s"))))
    }
}

/// `faults` has the latest fault of each host.
fn no_write_text(hosts: &[String], faults: &[Option<Fault>]) -> String {
    let told = |(host, fault): (&String, &Option<Fault>)| match fault {
        Some(fault) => format!("{host}: {fault}"),
        None => format!("{host}: no answer"),
    };
    let reasons: Vec<String> = hosts.iter().zip(faults).map(told).collect();
    format!("no server acknowledges a write ({})", reasons.join("; "))
}

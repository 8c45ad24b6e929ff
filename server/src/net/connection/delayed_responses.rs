//! Answers that [wait for their log position](crate::executor::commit_wait), and the work of their connection meanwhile.

use super::protocol::Protocol;
use super::response_queue::{ServedFrames, keep};
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::OutputBuffer;
use crate::executor::commit_wait::{CommitWait, LogPosition, ReleaseDecision};
use crate::native::session::Progress;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// The log position of the operations executed since `entry`, if their answers may not be sent now.
    #[inline]
    pub(super) fn mark_to_wait_for(
        &self,
        commit_wait: Option<&dyn CommitWait>,
        entry: LogPosition,
    ) -> Option<u64> {
        let commit_wait = commit_wait?;
        let mark = commit_wait.mark(entry);
        let may_leave = self.held.is_empty() && commit_wait.pass(mark) == ReleaseDecision::Now;
        (!may_leave).then_some(mark)
    }

    /// Delays answers. Returns the buffer for the next ones.
    pub(super) fn hold(&mut self, mark: u64, answers: P::Output) -> P::Output {
        let frames = self.session.frames_answered_at_once() - self.served_frames;
        self.served_frames += frames;
        let served = ServedFrames {
            frames,
            read_at: self.read_at,
        };
        let spare = &P::buffers(self.context).spare;
        let mut buffers = spare.take();
        let next = self.held.push(mark, served, answers, &mut buffers);
        spare.set(buffers);
        next
    }

    /// Sends the delayed answers that may be sent by now. If there are none, continues as `progress` says, or waits.
    #[cold]
    pub(super) async fn wait_at_gate(&mut self, progress: Progress) -> Result<(), ConnectionEnd> {
        let context = self.context;
        let Some(commit_wait) = context.executor.commit_wait() else {
            return Ok(());
        };
        // Every release from now on wakes this future.
        let notified = commit_wait.notify().notified();
        match self.held.pass(commit_wait) {
            None => return Ok(()),
            Some(ReleaseDecision::Now) => {
                self.release(commit_wait);
                return self.flush().await;
            }
            Some(ReleaseDecision::Never) => {
                P::write_error(
                    "the server's disk failed: the outcome of unanswered operations is unknown",
                    &mut self.output,
                );
                return Err(ConnectionEnd::ClosedWithReason(CloseReason::Broken));
            }
            Some(ReleaseDecision::Later) => {}
        }
        let is_stopping = context.is_stopping();
        let goes_on = self.held.has_capacity() && commit_wait.has_capacity() && !is_stopping;
        match progress {
            Progress::More if goes_on => tokio::task::yield_now().await,
            Progress::Idle if goes_on => return self.receive(notified).await,
            _ => notified.await,
        }
        Ok(())
    }

    /// Writes the answers that may be sent, until the socket does not take one whole.
    fn release(&mut self, commit_wait: &dyn CommitWait) {
        let stats = self.context.stats.thread(self.context.thread);
        let spare = &P::buffers(self.context).spare;
        let mut buffers = spare.take();
        while self.output.is_empty() && self.held.pass(commit_wait) == Some(ReleaseDecision::Now) {
            let Some((mut answers, served)) = self.held.pop() else {
                break;
            };
            // If this write fails, the write of the rest fails, too.
            let sent = self.stream.try_write(answers.pending()).unwrap_or(0);
            answers.sent(sent);
            self.bytes_sent += sent as u64;
            if served.frames > 0 {
                stats.served(served.frames, served.read_at.elapsed());
            }
            match answers.is_empty() {
                true => keep(answers, &mut buffers),
                false => self.output = answers,
            }
        }
        spare.set(buffers);
        // Unsent answers move from the pending bytes to the connection's charge. That takes no new memory, so it closes no connection.
        self.update_charge();
    }
}

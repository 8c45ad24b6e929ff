//! Lets a command about scripts wait for the other members of a cluster.

use std::sync::Arc;

use batchkv_security::Rights;

use super::{AdvanceContext, Session, Step};
use crate::dispatch::Drained;
use crate::resp::commands::{Job, Words};
use crate::resp::parse::Fault;
use crate::resp::redis_executor::RedisExecutor;
use crate::resp::script_sharing::{self, Question};

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// `held` begins with the `count` words of an admitted command. Returns `None` if the command may now be executed.
    /// Otherwise it stays in the input, and is read again.
    pub(super) fn ask_members(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        job: Job,
        held: &[u8],
        count: usize,
    ) -> Result<Option<Step>, Fault> {
        let needed_words = match job {
            Job::EvalSha => 2,
            Job::Script => count,
            _ => return Ok(None),
        };
        if self.dispatcher.member().is_none() || std::mem::take(&mut self.has_asked_members) {
            return Ok(None);
        }
        let Some(words) = &Words::read(held, 0, needed_words)? else {
            return Ok(Some(Step::Starved));
        };
        let questions = script_sharing::questions(&self.server.scripts, job, words.arguments());
        // A transaction may still be discarded, and a reader must not take the scripts of other members' applications.
        let stays_local = questions == [Question::Flush]
            && (self.transaction.is_some() || !self.client.peer.rights().include(Rights::WRITE));
        if questions.is_empty() || words.is_cut || stays_local {
            return Ok(None);
        }
        if self.drain(context) != Drained::All {
            return Ok(Some(Step::Blocked));
        }
        self.has_asked_members = true;
        let dispatcher = Arc::clone(&self.dispatcher);
        let scripts = Arc::clone(&self.server.scripts);
        self.start(async move {
            if let Some(member) = dispatcher.member() {
                script_sharing::ask(member, &scripts, questions).await;
            }
            Ok(Vec::new())
        });
        Ok(Some(Step::Done))
    }
}

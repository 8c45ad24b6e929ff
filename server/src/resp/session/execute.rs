//! Sends each whole command that no engine chunk has taken on its way: to its key's queue, into a transaction, or to a task.

use std::sync::{Arc, OnceLock};

use batchkv_client::Batch;
use batchkv_protocol::record::{Change, Update};
use batchkv_security::Rights;

use super::{AdvanceContext, Phase, Session, SessionEnd};
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::dispatch::{Drained, Store};
use crate::resp::answers::Failure;
use crate::resp::commands::{self, Command, Job, Words};
use crate::resp::database::Database;
use crate::resp::key_job::{self, Caller, KeyJob, Outcome};
use crate::resp::key_queues::ROUND_KEYS;
use crate::resp::keyspace::{self, Search};
use crate::resp::memory_usage;
use crate::resp::operation_maker::Action;
use crate::resp::redis_executor::RedisExecutor;
use crate::resp::replies::{Error, Replies};
use crate::resp::reply_tag::Format;
use crate::resp::strings::{self, Plan};
use crate::resp::task::Task;
use crate::resp::transaction::{Call, SplitTransaction, Transaction, WORD_BYTES, Watch, too_long};

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// Checks that the client may now send this command with `count` words.
    #[inline]
    pub(super) fn admit(&self, command: &Command, count: usize) -> Result<(), Error> {
        if self.client.is_at_sentinel && !command.is_for_sentinels() {
            return Err(format!("ERR unknown command '{}' on the sentinel port: send it to the port of --resp-listen", command.name).into());
        }
        if !command.takes(count) {
            return Err(commands::wrong_count(command.name));
        }
        if self.is_stranger() && !command.is_for_strangers() {
            return Err("NOAUTH Authentication required.".into());
        }
        commands::check_rights(command, command.rights, self.client.peer.rights())?;
        if self.client.is_database_refused
            && (command.rights != Rights::NONE || command.is_script())
        {
            return Err(
                "ERR not executed: the last SELECT was refused. Select a database from 0 to 15"
                    .into(),
            );
        }
        match command.job {
            Job::Rename => Err(
                "ERR this server cannot rename keys, because no write is atomic across keys".into(),
            ),
            Job::DbSize
            | Job::FlushDb
            | Job::FlushAll
            | Job::Scan
            | Job::Keys
            | Job::Memory
            | Job::Hello
            | Job::Auth
            | Job::Subscribe(_)
            | Job::Unsubscribe(_)
                if self.transaction.is_some() =>
            {
                Err("ERR Command not allowed inside a transaction".into())
            }
            _ => Ok(()),
        }
    }

    /// Answers a command that is not admitted. Pipelined commands after it must not run outside the context that it asked for.
    pub(super) fn refuse(&mut self, job: Option<Job>, error: &[u8], replies: &mut Replies<'_>) {
        replies.error(error);
        self.queued_bytes = 0;
        if self.transaction.is_some() {
            self.transaction = Some(Transaction {
                calls: Vec::new(),
                is_aborted: true,
            });
        } else if job == Some(Job::Select) && !self.is_stranger() {
            self.client.is_database_refused = true;
        } else if job == Some(Job::Watch) {
            self.watch = Some(Watch::One(Vec::new(), Arc::default()));
        }
    }

    /// Executes an admitted command. Returns `false` if it must wait for earlier ones.
    #[inline]
    pub(super) fn execute(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        command: &'static Command,
        words: &Words<'_>,
    ) -> bool {
        let arguments = words.arguments();
        if !command.has_keys() {
            if self.drain(context) != Drained::All {
                return false;
            }
            let replies = &mut context.replies;
            if let Err(error) =
                self.execute_alone(context.executor, command.job, arguments, replies)
            {
                replies.error(error);
            }
            return true;
        }
        match self.as_operation(context.executor, command, arguments) {
            // The command enters an engine chunk after the jobs have ended.
            Ok(Some(_)) if !self.jobs.is_empty() => return false,
            Ok(_) => {
                self.queued_bytes += words.end;
                self.queue(Call {
                    command,
                    arguments: arguments.iter().map(|it| it.to_vec()).collect(),
                });
            }
            Err(error) => {
                if self.drain(context) != Drained::All {
                    return false;
                }
                context.replies.error(error);
            }
        }
        true
    }

    /// The one operation of an admitted command with a key. `None` if the command needs its key's queue.
    #[inline]
    pub(super) fn as_operation<'a>(
        &self,
        executor: &X,
        command: &Command,
        arguments: &[&'a [u8]],
    ) -> Result<Option<(Action<'a>, Format)>, Error> {
        let clock = || executor.now(None);
        let plan = strings::plan(command, &arguments[1..], self.client.peer.rights(), &clock)?;
        let Plan::Operation(action, format) = plan else {
            return Ok(None);
        };
        let key = arguments[0];
        let database = &self.client.database;
        let is_contended =
            matches!(action, Action::Update(_)) && self.server.queues.is_contended(database, key);
        if is_contended || database.check_key(key.len()).is_err() {
            return Ok(None);
        }
        Ok(Some((action, format)))
    }

    /// Executes a command without a key of its own, after all earlier ones.
    fn execute_alone(
        &mut self,
        executor: &X,
        job: Job,
        arguments: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let database = self.client.database;
        match (job, self.transaction.is_some()) {
            (Job::Multi, true) => return Err("ERR MULTI calls can not be nested".into()),
            (Job::Watch, true) => return Err("ERR WATCH inside MULTI is not allowed".into()),
            (Job::Discard, false) => return Err("ERR DISCARD without MULTI".into()),
            (Job::Multi, false) => self.transaction = Some(Transaction::default()),
            (Job::Discard | Job::Unwatch | Job::Reset, _) => {
                (self.transaction, self.watch, self.queued_bytes) = (None, None, 0)
            }
            (Job::Quit, _) => self.phase = Phase::Ended(SessionEnd::Quit),
            _ => {}
        }
        if job == Job::Reset {
            self.sentinel.unsubscribe_all();
        }
        match job {
            Job::Multi | Job::Discard | Job::Unwatch | Job::Quit => replies.ok(),
            Job::Exec => self.exec(executor)?,
            Job::Watch => self.watch(arguments, replies),
            Job::Script => self
                .server
                .scripts
                .command(arguments[0], &arguments[1..], replies)?,
            Job::DbSize => self.start(keyspace::count(self.store(), database)),
            Job::FlushDb | Job::FlushAll if commands::are_flush_options(arguments) => {
                self.start(keyspace::flush(
                    self.store(),
                    (job == Job::FlushDb).then_some(database),
                ));
            }
            Job::Keys => self.start(Search::new(self.store(), database, arguments[0])?.keys()),
            Job::Scan => {
                let (cursor, pattern, count) = keyspace::scan_arguments(arguments)?;
                let (search, server) = (
                    Search::new(self.store(), database, pattern)?,
                    Arc::clone(&self.server),
                );
                self.start(async move { search.scan(&server.cursors, cursor, count).await });
            }
            Job::Memory => {
                let key = database.stored(memory_usage::key(arguments)?);
                let is_resp3 = self.client.is_resp3;
                self.start(memory_usage::reply(self.store(), key, is_resp3));
            }
            Job::Info => self.info(executor, arguments),
            Job::Wait => self.wait(arguments, replies)?,
            Job::Config | Job::Sentinel | Job::Role | Job::Subscribe(_) | Job::Unsubscribe(_) => {
                self.describe_server(executor, job, arguments, replies)?;
            }
            Job::Ping if self.sentinel.is_subscribed() && !self.client.is_resp3 => {
                self.describe_server(executor, job, arguments, replies)?;
            }
            _ => {
                let clock = &|| executor.now(None);
                if self.client.execute(job, arguments, clock, replies).is_err() {
                    self.phase = Phase::Ended(SessionEnd::Denied);
                }
            }
        }
        Ok(())
    }

    fn store(&self) -> Arc<dyn Store> {
        self.dispatcher.clone()
    }

    pub(super) fn start(
        &mut self,
        work: impl Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    ) {
        self.phase = Phase::Running(Task::start(self.dispatcher.member(), |_| work));
    }

    /// Queues a script, or a command of a transaction.
    pub(super) fn queue_copied(&mut self, call: Call, replies: &mut Replies<'_>) {
        self.queued_bytes += WORD_BYTES;
        let bytes_max = self.queued_bytes_max();
        let Some(transaction) = &mut self.transaction else {
            return self.queue(call);
        };
        if self.queued_bytes > bytes_max {
            return self.refuse(None, &too_long(bytes_max), replies);
        }
        replies.raw(b"+QUEUED\r\n");
        if transaction.is_aborted {
            self.queued_bytes = 0;
        } else {
            transaction.calls.push(call);
        }
    }

    /// The steps of a script or of a command with keys, each with the store's key.
    fn steps(&self, call: Call) -> Vec<(Vec<u8>, key_job::Step)> {
        use key_job::Step::{Command, Refused, Script};
        let database = self.client.database;
        if !call.command.is_script() {
            let parts = call.command.split(&call.arguments);
            return parts
                .map(|part| {
                    (
                        database.stored(&part[0]),
                        Command(call.command, part[1..].to_vec()),
                    )
                })
                .collect();
        }
        vec![match self.server.scripts.invocation(call) {
            Ok(invocation) => (database.stored(invocation.key()), Script(invocation)),
            Err(error) => (Vec::new(), Refused(error)),
        }]
    }

    /// Consecutive jobs of a pipeline start together, so that they share reads and writes.
    fn queue(&mut self, call: Call) {
        for (key, step) in self.steps(call) {
            self.jobs.push(KeyJob {
                key,
                steps: vec![step],
                watched: None,
            });
        }
        if self.jobs.len() >= ROUND_KEYS {
            self.begin_draining();
        }
    }

    /// Starts a task that runs the jobs, and makes the replies from their outcomes.
    fn run_jobs(
        &mut self,
        jobs: Vec<KeyJob>,
        reply: impl FnOnce(Vec<Outcome>) -> Vec<u8> + Send + 'static,
    ) {
        let rights = self.client.peer.rights();
        let caller = Caller::new(
            rights,
            self.client.is_resp3,
            &self.dispatcher.budget,
            &self.counted.0,
        );
        // The reservation of a long command also covers the values that its jobs read and write.
        caller.allow_bytes(SHORT_BYTES_MAX + self.queued_bytes);
        let queues = Arc::clone(&self.server.queues);
        let store = self.store();
        self.phase = Phase::Running(Task::start(self.dispatcher.member(), |task| async move {
            Ok(reply(queues.run(store, jobs, caller, task).await))
        }));
    }

    pub(super) fn start_jobs(&mut self) {
        let jobs = std::mem::take(&mut self.jobs);
        self.run_jobs(jobs, |outcomes| {
            let mut replies = Vec::new();
            for outcome in outcomes {
                match outcome {
                    Ok(steps) => replies.extend(steps.into_iter().flatten()),
                    Err(failure) => replies.push(Replies::collect(false, |_| Err(failure.into()))),
                }
            }
            replies.concat()
        });
    }

    /// `EXEC` refuses a watch of several keys. After an error here, clients would pool the connection without `UNWATCH`.
    fn watch(&mut self, keys: &[&[u8]], replies: &mut Replies<'_>) {
        let key = self.client.database.stored(keys[0]);
        let is_one = keys.iter().all(|it| *it == keys[0]);
        match &self.watch {
            None if is_one => {
                let (store, version) = (self.store(), Arc::new(OnceLock::new()));
                self.watch = Some(Watch::One(key.clone(), Arc::clone(&version)));
                return self.start(async move {
                    Database::default().check_key(key.len())?;
                    let mut batch = Batch::new();
                    batch
                        .update(&key, Update::new(Change::Keep))
                        .expect("the key was checked");
                    let answers = store.execute(batch).await;
                    let found = answers.update(0).ok_or_else(|| Failure::at(&answers, 0))?;
                    version.get_or_init(|| found.meta.version);
                    Ok("+OK\r\n".into())
                });
            }
            Some(Watch::One(watched, _)) if is_one && *watched == key => {}
            _ => self.watch = Some(Watch::Several),
        }
        replies.ok();
    }

    fn exec(&mut self, executor: &X) -> Result<(), Error> {
        let transaction = self.transaction.take().ok_or("ERR EXEC without MULTI")?;
        let (watch, mut split) = (self.watch.take(), SplitTransaction::default());
        let (is_resp3, queued_bytes) =
            (self.client.is_resp3, std::mem::take(&mut self.queued_bytes));
        if transaction.is_aborted {
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }
        // These commands run now, and no job can undo them.
        let is_local = |call: &Call| !call.command.has_keys() && !call.command.is_script();
        let has_effect =
            |call: &Call| matches!(call.command.job, Job::Select | Job::Client | Job::Script);
        if (watch.is_some() || self.server.has_single_key_transactions)
            && transaction.calls.iter().any(has_effect)
        {
            return Err("EXECABORT Transaction discarded because it is limited to one key: send SELECT, CLIENT and SCRIPT before it.".into());
        }
        if transaction
            .calls
            .iter()
            .filter(|call| is_local(call))
            .count()
            > KEYLESS_COMMANDS_MAX
        {
            return Err(format!("EXECABORT Transaction discarded because it has more than {KEYLESS_COMMANDS_MAX} commands without a key.").into());
        }
        for call in transaction.calls {
            if let Err(error) = self.admit(call.command, 1 + call.arguments.len()) {
                split.add_reply(Replies::collect(is_resp3, |_| Err(error)));
            } else if is_local(&call) {
                let arguments: Vec<_> = call.arguments.iter().map(Vec::as_slice).collect();
                split.add_reply(Replies::collect(is_resp3, |replies| {
                    if call.command.job == Job::Info {
                        self.known_info(executor, &arguments, replies);
                        return Ok(());
                    }
                    self.execute_alone(executor, call.command.job, &arguments, replies)
                }));
            } else {
                split.add_steps(call.command, self.steps(call));
            }
        }
        let jobs = split.take_jobs(watch.as_ref(), self.server.has_single_key_transactions)?;
        self.queued_bytes = queued_bytes;
        self.run_jobs(jobs, move |outcomes| {
            Replies::collect(is_resp3, |replies| split.reply(outcomes, replies))
        });
        Ok(())
    }
}

/// Such commands of a transaction run without a pause, and some have long replies.
const KEYLESS_COMMANDS_MAX: usize = 1000;

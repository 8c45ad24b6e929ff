//! The commands that describe the server, and a connection's part in a failover.

use std::sync::Arc;

use batchkv_protocol::availability::Availability;

use super::{Phase, Session, SessionEnd};
use crate::executor::member_api::MemberApi;
use crate::resp::client_counters::ClientTotals;
use crate::resp::commands::Job;
use crate::resp::info::{self, Figures, Settings};
use crate::resp::redis_executor::RedisExecutor;
use crate::resp::replies::{Error, Replies, SYNTAX};
use crate::resp::sentinel::Discovery;
use crate::resp::{parse, strings};

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// Answers `INFO`. It may wait for a new count of the records.
    pub(super) fn info(&mut self, executor: &X, arguments: &[&[u8]]) {
        let (mut sections, now) = self.info_sections(executor, arguments);
        let has_keyspace = info::is_asked("keyspace", arguments) && !self.client.is_at_sentinel;
        let dispatcher = Arc::clone(&self.dispatcher);
        self.start(async move {
            if has_keyspace && let Some(keyspace) = dispatcher.keyspace().await {
                sections.push(info::keyspace_section(&keyspace, now));
            }
            Ok(Replies::collect(false, |replies| {
                replies.text(sections.join("\r\n").as_bytes());
                Ok(())
            }))
        });
    }

    /// Answers `INFO` at once, as a transaction needs it.
    pub(super) fn known_info(
        &mut self,
        executor: &X,
        arguments: &[&[u8]],
        replies: &mut Replies<'_>,
    ) {
        let (mut sections, now) = self.info_sections(executor, arguments);
        if info::is_asked("keyspace", arguments)
            && let Some(keyspace) = self.dispatcher.known_keyspace()
        {
            sections.push(info::keyspace_section(&keyspace, now));
        }
        replies.text(sections.join("\r\n").as_bytes());
    }

    /// Also returns the time by which records expire.
    fn info_sections(
        &mut self,
        executor: &X,
        arguments: &[&[u8]],
    ) -> (Vec<String>, Option<std::time::Duration>) {
        self.publish_counts();
        let figures = Figures {
            settings: self.settings(executor),
            uptime: self.server.started.elapsed(),
            port: self.sentinel.route.local_port,
            memory_bytes: executor.usage().memory_bytes,
            clients: ClientTotals::of(&self.server.counters),
            expired: self.dispatcher.expired(),
            evicted: self.dispatcher.evicted(),
            availability: self.sentinel.availability(),
            service: self.sentinel.info_line(),
        };
        (info::sections(arguments, &figures), executor.now(None))
    }

    fn settings(&self, executor: &X) -> Settings {
        let evictor = executor.evictor();
        Settings {
            is_durable: executor.is_durable(),
            max_memory_bytes: executor.max_memory_bytes(),
            eviction: evictor.map(|it| it.policy()),
            max_connections: self.server.max_connections,
        }
    }

    /// Answers `CONFIG`, and the commands of Sentinel's clients.
    pub(super) fn describe_server(
        &mut self,
        executor: &X,
        job: Job,
        arguments: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        match (job, arguments) {
            (Job::Config, [subcommand, rest @ ..]) => {
                info::config(subcommand, rest, &self.settings(executor), replies)?;
            }
            (Job::Sentinel, [subcommand, _]) if self.sentinel.closes_at(subcommand) => {
                self.phase = Phase::Ended(SessionEnd::Quit);
            }
            (Job::Sentinel, [subcommand, rest @ ..]) => {
                self.sentinel.command(subcommand, rest, replies)?;
                if self.client.is_at_sentinel || rest == [self.sentinel.service_name.as_bytes()] {
                    if let Some(member) = executor.member() {
                        member.note_failover_client();
                    }
                } else if rest.is_empty() {
                    self.discovery = Discovery::Perhaps {
                        frames: self.frames + 1,
                    };
                }
            }
            (Job::Role, _) => self.sentinel.role(replies),
            (Job::Subscribe(kind), _) => self.sentinel.subscribe(kind, arguments, replies)?,
            (Job::Unsubscribe(kind), _) => self.sentinel.unsubscribe(kind, arguments, replies),
            // A subscriber of RESP2 expects only arrays.
            (Job::Ping, _) => {
                replies.array(2);
                replies.text(b"pong");
                replies.text(arguments.first().copied().unwrap_or_default());
            }
            _ => return Err(SYNTAX.into()),
        }
        Ok(())
    }

    /// Answers `WAIT` at once, with the replicas that every acknowledged write has reached beside its leader.
    pub(super) fn wait(&self, arguments: &[&[u8]], replies: &mut Replies<'_>) -> Result<(), Error> {
        strings::integer(arguments[0])?;
        let timeout =
            parse::integer(arguments[1]).ok_or("ERR timeout is not an integer or out of range")?;
        if timeout < 0 {
            return Err("ERR timeout is negative".into());
        }
        replies.integer(
            self.dispatcher
                .member()
                .map_or(0, MemberApi::acknowledging_followers),
        );
        Ok(())
    }

    /// Adds the connection's commands and lookups to its thread's counters.
    #[inline]
    pub(super) fn publish_counts(&mut self) {
        let commands = std::mem::take(&mut self.new_commands);
        self.counted
            .0
            .add(commands, std::mem::take(&mut self.operations.tally.lookups));
    }

    /// A member that is cut off ends the connection at once, because its pending commands would only wait.
    #[inline]
    pub(super) fn is_cut_off(&mut self) -> bool {
        let is_cut_off = self.sentinel.dismissal() == Some(Availability::CutOff);
        if is_cut_off && !matches!(self.phase, Phase::Ended(SessionEnd::CutOff { .. })) {
            let had_task = matches!(self.phase, Phase::Running(_));
            self.phase = Phase::Ended(SessionEnd::CutOff { had_task });
        }
        is_cut_off
    }

    /// Acts on the cluster's changes, when all input is used and answered. A draining member lets a transaction end first.
    #[inline]
    pub(super) fn follow_cluster(&mut self, replies: &mut Replies<'_>) {
        let dismissal = self.sentinel.dismissal();
        let is_new_discovery = self.discovery.pause(self.frames, &self.server.discoveries);
        // A draining member has named another one, which sees no discovery itself.
        if is_new_discovery
            && self.sentinel.availability() == Availability::Draining
            && let Some(member) = self.dispatcher.member()
        {
            member.note_failover_client();
        }
        if self.sentinel.is_subscribed() {
            self.sentinel.publish(replies);
        }
        let is_between = self.transaction.is_none() && self.watch.is_none();
        if dismissal == Some(Availability::CutOff) || dismissal.is_some() && is_between {
            self.phase = Phase::Ended(SessionEnd::Quit);
        }
    }
}

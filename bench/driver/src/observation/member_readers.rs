//! A reader for each member asks for a few hot records, beside the workload and outside its counts.
//!
//! At a leader that is cut off, the workload's first write blocks its connection. Only a connection without writes still gets
//! that member's old values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_client::internal::connect::ConnectOptions;
use batchkv_report::history::history_row::{HistoryRow, RowOperation, Section, Status};
use batchkv_report::history::member_reads::{MemberFigures, MemberReads};
use batchkv_workload::{Kind, Stamp};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::member_link::{MemberAnswer, MemberLink};
use crate::clock::unix_nanos;
use crate::command::config::Config;

/// The pause between an answer and the next get.
const PAUSE: Duration = Duration::from_millis(25);
/// After this time the reader goes on with a new connection. So a member that wakes from a pause has a recent get.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// The old connection waits this much longer, because a member may fall back on its own copy after a timeout.
const LATE_ANSWER_TIME: Duration = Duration::from_secs(10);
/// A reader keeps this many answers, which it gets in about half an hour. It then only counts the others.
const ROWS_MAX: usize = 1 << 16;

/// The running readers.
pub(crate) struct MemberReaders {
    stop: watch::Sender<bool>,
    readers: Vec<JoinHandle<Reader>>,
}

/// What all readers have found. The times are those of this client's clock.
#[derive(Debug)]
pub(crate) struct ReadMembers {
    pub(crate) reads: MemberReads,
    pub(crate) rows: Vec<HistoryRow>,
}

impl MemberReaders {
    /// Starts a reader for each of the `hosts`, in the run with this id.
    pub(crate) fn start(config: &Arc<Config>, run: u64, hosts: Vec<String>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let start = |(member, address)| {
            let figures = MemberFigures {
                address,
                ..MemberFigures::default()
            };
            let mut reader = Reader {
                config: Arc::clone(config),
                run,
                member,
                figures,
                rows: Vec::new(),
                damaged: None,
            };
            let mut stopped = stopped.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = reader.read() => {}
                    _ = stopped.changed() => {}
                }
                reader
            })
        };
        let readers = (0..).zip(hosts).map(start).collect();
        Self { stop, readers }
    }

    pub(crate) async fn finish(self, config: &Config) -> ReadMembers {
        self.stop.send_replace(true);
        let mut reads = MemberReads {
            allows_stale: config.allows_stale_members,
            ..MemberReads::default()
        };
        let mut rows = Vec::new();
        for reader in self.readers {
            let reader = reader.await.expect("a reader does not panic");
            reads.members.push(reader.figures);
            reads.damaged = reads.damaged.or(reader.damaged);
            rows.extend(reader.rows);
        }
        ReadMembers { reads, rows }
    }
}

struct Reader {
    config: Arc<Config>,
    run: u64,
    member: u16,
    figures: MemberFigures,
    rows: Vec<HistoryRow>,
    damaged: Option<String>,
}

struct AnsweredGet {
    link: MemberLink,
    record: u64,
    sent: Instant,
    answer: MemberAnswer,
}

impl Reader {
    /// Never ends.
    async fn read(&mut self) {
        let config = Arc::clone(&self.config);
        let options = ConnectOptions {
            client_id: Some(config.position.client_id(self.run)),
            maps: true,
            cluster: true,
            credentials: config.credentials(),
            ..ConnectOptions::default()
        };
        let mut link = None;
        let mut late_gets = JoinSet::new();
        for &record in config.member_records.iter().cycle() {
            sleep(PAUSE).await;
            while let Some(ended) = late_gets.try_join_next() {
                if let Ok(Some(get)) = ended.expect("a get does not panic") {
                    self.take(get);
                }
            }
            if link.is_none() {
                let opening =
                    MemberLink::open(&self.figures.address, config.targets.first(), &options);
                link = timeout(ANSWER_TIME, opening).await.unwrap_or(None);
            }
            let Some(mut connected) = link.take() else {
                continue;
            };
            let key = config.spec.keys().key(record).as_bytes().to_vec();
            self.figures.sent += 1;
            let mut get = Box::pin(async move {
                let sent = Instant::now();
                let answer = connected.get(&key).await?;
                Some(AnsweredGet {
                    link: connected,
                    record,
                    sent,
                    answer,
                })
            });
            match timeout(ANSWER_TIME, &mut get).await {
                Ok(answered) => link = answered.map(|get| self.take(get)),
                Err(_) => {
                    late_gets.spawn(timeout(LATE_ANSWER_TIME, get));
                }
            }
        }
    }

    /// The answer counts as having come now, which can only excuse it. Returns the get's connection.
    fn take(&mut self, get: AnsweredGet) -> MemberLink {
        match get.answer {
            MemberAnswer::Value(value) => self.take_value(get.record, &value, get.sent),
            MemberAnswer::Missing => self.take_missing(get.record, get.sent),
            MemberAnswer::Refused => {}
        }
        get.link
    }

    fn take_value(&mut self, record: u64, value: &[u8], sent: Instant) {
        self.figures.answered += 1;
        let spec = &self.config.spec;
        let key = spec.keys().key(record);
        match spec.value_format().check(key.hash(), value) {
            Ok(Some(stamp)) if self.config.unsettled_loads.allows(record, stamp) => {}
            Ok(Some(stamp)) if stamp.run == self.run as u16 => self.keep(record, Some(stamp), sent),
            Err(_) if !self.may_hold_foreign_values() && self.damaged.is_none() => {
                let member = self.member;
                let bytes = value.len();
                self.damaged = Some(format!(
                    "member {member} returned {bytes} bytes for key '{key}' that are damaged or another key's"
                ));
            }
            _ => {}
        }
    }

    /// The user's own values remain without a load, and for a while on the replicas of a running store.
    fn may_hold_foreign_values(&self) -> bool {
        let config = &self.config;
        !config.load || (config.allows_stale_members && config.started_store.is_none())
    }

    fn take_missing(&mut self, record: u64, sent: Instant) {
        self.figures.answered += 1;
        let spec = &self.config.spec;
        if self.config.load && spec.ttl().is_none() && spec.mix().share(Kind::Delete) == 0.0 {
            self.keep(record, None, sent);
        }
    }

    fn keep(&mut self, record: u64, stamp: Option<Stamp>, sent: Instant) {
        if self.rows.len() == ROWS_MAX {
            return;
        }
        let mut row = HistoryRow {
            part: Section::Window,
            record,
            kind: RowOperation::Get,
            status: Status::Unknown,
            writer: stamp.map(|it| it.writer),
            sequence: stamp.map(|it| it.sequence),
            worker: self.config.threads + usize::from(self.member),
            batch: self.figures.sent as u32,
            position: 0,
            queued_nanos: unix_nanos(sent),
            answered_nanos: None,
            member: Some(self.member),
        };
        row.answer(unix_nanos(Instant::now()));
        self.rows.push(row);
    }
}

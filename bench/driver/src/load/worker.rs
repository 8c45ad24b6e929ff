//! What the tasks and requests of one worker share; all of it on the worker's thread.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::pending;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use batchkv_client::error::{ConnectionError, Loss};
use batchkv_client::internal::connection::Traffic;
use batchkv_client::internal::routing_table::RoutingTable;
use batchkv_protocol::{Answer, Ownership, Refusal};
use batchkv_report::history::value::ValueId;
use batchkv_report::measurement::cluster::Trouble;
use batchkv_report::measurement::counts::Kinds;
use batchkv_report::verdict::ExampleKind;
use batchkv_targets::{MemberInUse, Target};
use batchkv_workload::random::Random;
use batchkv_workload::{
    FormattedKeys, Inserts, Kind, Presence, Spec, StaleReadDetector, Stamp, Writer,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::clock;
use crate::command::config::Config;
use crate::history::read_sample::ReadSample;
use crate::history::recorder::{EVENTS_MAX, Recorder, SentBatch};
use crate::history::unsettled_loads::UnsettledLoads;
use crate::history::write_log::WriteLog;
use crate::history::write_watermarks::WriteWatermarks;
use crate::load::cluster_stats::ClusterStats;
use crate::load::fault_log::FaultLog;
use crate::load::interval::Volume;
use crate::load::memory::RequestMemory;
use crate::load::precise_timer::PreciseTimer;
use crate::load::report::Message;
use crate::load::send_order::SendOrder;
use crate::load::step::Step;
use crate::load::update_state::UpdateState;
use crate::load::worker_stats::{Stage, WorkerStats};
use crate::terminal::grouped;

/// Of large requests one in so many is watched, drawn by the seed of the run: what is known of a record lies outside the
/// cache.
const WATCHED_ONE_IN: u64 = 2;
/// Requests of fewer operations are all watched.
const WATCHED_ALL_BELOW: usize = 256;
/// Names the random stream that draws them.
const WATCH_STREAM: u64 = 0x7761_7463;

/// One worker.
pub(super) struct Worker {
    pub(super) spec: Spec,
    targets: Vec<Target>,
    has_bridge: bool,
    /// For another store with members: the member of each connection.
    pub(super) members_in_use: Vec<MemberInUse>,
    /// Present in a run with events.
    pub(super) fault_log: Option<RefCell<FaultLog>>,
    pub(super) unsettled_loads: Arc<UnsettledLoads>,
    /// Present where the servers are members of a cluster.
    pub(super) cluster: Option<Rc<ClusterStats>>,
    /// Who owns which partition, as the connections learn it.
    pub(super) routes: Arc<RoutingTable>,
    /// What the worker's connections have moved, all together.
    traffic: Box<dyn Fn() -> Traffic>,
    pub(super) seed: u64,
    pub(super) client: u32,
    pub(super) run: u16,
    pub(super) verify: bool,
    /// Operations arrive by a schedule, at which tasks are woken.
    pub(super) timer: Option<Rc<PreciseTimer>>,
    pub(super) writer: RefCell<Writer>,
    /// Names its values, with the run.
    pub(super) writer_number: u16,
    pub(super) witness: RefCell<StaleReadDetector>,
    pub(super) sample: RefCell<ReadSample>,
    /// Which requests are watched.
    watch: RefCell<Random>,
    /// The client's, where records are deleted and nobody else deletes.
    pub(super) presence: Option<Arc<Presence>>,
    /// Whether records are deleted.
    pub(super) deletes: bool,
    /// Whether every get must find its record, unless that has expired.
    pub(super) has_every_record: bool,
    /// The steps outside the workload that have an unknown outcome, and so must be repeated.
    pub(super) failed_steps: RefCell<Vec<Step>>,
    pub(super) inserts: RefCell<Inserts>,
    pub(super) updates: UpdateState,
    /// Present with --check-linearizability, in an audit, and once what was written is read back.
    pub(super) recorder: OnceCell<RefCell<Recorder>>,
    /// When its writes were over.
    pub(super) ends: RefCell<WriteWatermarks>,
    /// Batches so far.
    batches: Cell<u32>,
    pub(super) stats: RefCell<WorkerStats>,
    /// Bytes of keys and values, written and read.
    payload: Cell<Traffic>,
    /// Memory of ended requests.
    pub(super) spare: RefCell<Vec<RequestMemory>>,
    /// A buffer for what is drawn for a request that is about to be written.
    pub(super) drawn: RefCell<Vec<Step>>,
    /// A buffer for the keys that are being placed or written.
    pub(super) keys: RefCell<FormattedKeys>,
    /// What became unknown on each connection.
    unknown: RefCell<Vec<Kinds>>,
    /// Whether a server's loss was told: its connections are lost together.
    loss_told: RefCell<Vec<bool>>,
    /// The highest index of a server of the run.
    last_server: usize,
    order: RefCell<SendOrder>,
    /// Whether answers may refer to an equal one in their frame.
    pub(super) takes_references: bool,
    stopping: Cell<bool>,
    reading_back: Cell<bool>,
    report: UnboundedSender<Message>,
    index: usize,
}

impl Worker {
    /// Worker `index` in the run of this id. Its connections update `routes`.
    pub(super) fn new(
        config: &Config,
        run: u64,
        index: usize,
        routes: Arc<RoutingTable>,
        traffic: Box<dyn Fn() -> Traffic>,
        presence: Option<Arc<Presence>>,
        report: UnboundedSender<Message>,
    ) -> Self {
        let writer = config.share(index).writer();
        let (servers, seed) = (config.hosts.len(), config.seed ^ run);
        let deletes = config.spec.mix().share(Kind::Delete) > 0.0;
        // Values name a run by fewer bits.
        let run = run as u16;
        Self {
            spec: config.spec.clone(),
            targets: config.targets.clone(),
            has_bridge: config.has_bridge(),
            members_in_use: Vec::new(),
            fault_log: { config.faults.clone() }.map(|plan| FaultLog::new(plan, servers).into()),
            unsettled_loads: Arc::clone(&config.unsettled_loads),
            seed: config.seed,
            client: config.position.client,
            run,
            verify: config.verify,
            timer: None,
            writer: RefCell::new(Writer::new(run, writer)),
            writer_number: writer,
            witness: RefCell::new(StaleReadDetector::new(config.spec.records(), seed)),
            watch: RefCell::new(Random::new(&[seed, WATCH_STREAM, writer.into()])),
            sample: RefCell::new(ReadSample::new(config)),
            presence,
            deletes,
            has_every_record: config.load && !deletes && config.levels.is_linearizable(),
            failed_steps: RefCell::default(),
            recorder: recorder(config, index, writer)
                .map_or_else(OnceCell::new, |it| RefCell::new(it).into()),
            ends: RefCell::new(WriteWatermarks::new(clock::now())),
            updates: UpdateState::new(config),
            batches: Cell::new(0),
            inserts: RefCell::new(Inserts::new(config.spec.records(), config.share(index))),
            stats: RefCell::new(WorkerStats::new(clock::now())),
            payload: Cell::default(),
            spare: RefCell::default(),
            drawn: RefCell::default(),
            keys: RefCell::new(FormattedKeys::new(config.spec.keys())),
            last_server: servers - 1,
            order: RefCell::default(),
            takes_references: config.dedup_answers,
            cluster: None,
            routes,
            traffic,
            unknown: RefCell::default(),
            loss_told: RefCell::new(vec![false; servers]),
            stopping: Cell::new(false),
            reading_back: Cell::new(false),
            report,
            index,
        }
    }

    #[inline]
    fn ownership(&self, partition: u32) -> Ownership {
        let ownership = self.routes.live().ownership(partition);
        ownership.expect("a key's partition is one of the map's")
    }

    /// The server that a partition's operations are sent to. One that is none of the run's cannot be: then
    /// another refuses them, which ends in the results.
    #[inline]
    pub(super) fn owner(&self, partition: u32) -> usize {
        match self.last_server {
            0 => 0,
            last => (self.ownership(partition).owner as usize).min(last),
        }
    }

    #[inline]
    pub(super) fn epoch(&self, partition: u32) -> u64 {
        self.ownership(partition).epoch
    }

    #[inline]
    pub(super) fn value_bytes(&self, record: u64, stamp: Stamp) -> usize {
        self.spec.value_sizes().bytes(record, stamp)
    }

    /// Whether a value has the length that the workload gives it. One without a stamp is too short for one.
    #[inline]
    pub(super) fn has_length(&self, record: u64, stamp: Option<Stamp>, value: &[u8]) -> bool {
        match stamp {
            Some(stamp) => self.value_bytes(record, stamp) == value.len(),
            None => self.spec.has_short_values(),
        }
    }

    pub(super) fn stage(&self) -> Stage {
        self.stats.borrow().stage()
    }

    /// Whether operations arrive by a schedule.
    pub(super) fn is_open_loop(&self) -> bool {
        self.timer.is_some()
    }

    /// Waits until `instant`, which an open loop's tasks do.
    pub(super) async fn timer(&self, instant: Instant) {
        match &self.timer {
            Some(timer) => timer.wait(instant).await,
            None => pending().await,
        }
    }

    /// Whether tasks send nothing any more.
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    /// Moves steps into `memory`, grouped by partition. With references the steps on a record also stand together, as far as a
    /// class for each step achieves that. An open loop's have a time each, `intended`. What is left in both means nothing.
    pub(super) fn group(
        &self,
        steps: &mut Vec<Step>,
        intended: &mut Vec<u64>,
        memory: &mut RequestMemory,
    ) {
        let partitions = self.routes.live().partitioning().partitions();
        // A server that owns one partition, or the destination of a cluster's, which is one.
        let is_one = self.cluster.is_some() || partitions as usize == self.last_server + 1;
        if is_one && !self.takes_references {
            mem::swap(steps, &mut memory.steps);
            mem::swap(intended, &mut memory.intended);
            return;
        }
        let own_partitions = match is_one {
            true => 1,
            false => (partitions as usize).div_ceil(self.last_server + 1),
        };
        let parts = match self.takes_references {
            true => (steps.len() / own_partitions).next_power_of_two(),
            false => 1,
        };
        let mut order = self.order.borrow_mut();
        order.classify(steps, partitions, parts as u32);
        order.arrange(steps, intended, memory);
    }

    /// Takes note that a batch is about to be queued.
    pub(super) fn sending(&self) -> SentBatch {
        let batch = self.batches.get();
        self.batches.set(batch.wrapping_add(1));
        SentBatch {
            batch,
            queued: clock::now(),
        }
    }

    /// Whether the gets of a request of so many operations are compared with the worker's own writes.
    pub(super) fn watches(&self, operations: usize) -> bool {
        operations < WATCHED_ALL_BELOW
            || self.is_reading_back()
            || self.watch.borrow_mut().below(WATCHED_ONE_IN) == 0
    }

    /// The value of this worker's write with that sequence.
    pub(super) fn value_id(&self, sequence: u64) -> ValueId {
        ValueId::new(self.writer.borrow().loaded().writer, sequence)
    }

    /// Lets tasks send again, behind the window: nothing of it is counted in a second.
    pub(super) fn begin_closing(&self) {
        self.send_again(false);
        self.sample.borrow_mut().is_closing = true;
        if let Some(recorder) = self.recorder() {
            recorder.borrow_mut().begin_closing();
        }
    }

    /// Lets tasks send behind the window's end; what they read back is to be the newest.
    pub(super) fn send_again(&self, reads_back: bool) {
        self.stopping.set(false);
        self.reading_back.set(reads_back);
        if let Some(cluster) = &self.cluster {
            cluster.read_new(reads_back);
        }
    }

    /// What is recorded, if anything is.
    #[inline(always)]
    pub(super) fn recorder(&self) -> Option<&RefCell<Recorder>> {
        self.recorder.get()
    }

    /// The number of the server that answers on this connection, for a history. A bridge does not tell which server it asked.
    pub(super) fn member(&self, server: usize, link: usize) -> Option<u16> {
        if self.has_bridge {
            return None;
        }
        match self.members_in_use.get(link) {
            Some(member) => member.number(),
            None => Some(server as u16),
        }
    }

    /// Whether the run measures another store.
    pub(super) fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Whether what is answered now was read back.
    pub(super) fn is_reading_back(&self) -> bool {
        self.reading_back.get()
    }

    /// Begins the load or the warm-up.
    pub(super) fn begin(&self, stage: Stage) {
        let volume = self.volume();
        self.stats.borrow_mut().begin(stage, clock::now(), volume);
    }

    /// Ends the stage early: nothing more is sent or counted.
    pub(super) fn stop(&self) {
        self.stopping.set(true);
        self.stats.borrow_mut().stop(clock::now());
    }

    /// The measured window from begin to end, once it is known.
    pub(super) fn span(&self) -> Option<(Instant, Instant)> {
        self.stats.borrow().span
    }

    /// Notes operations that were generated by `now`, and how long ago altogether.
    pub(super) fn generated(&self, now: Instant, operations: usize, ago_nanos: u128) {
        self.close_seconds(now);
        let operations = operations as u64;
        let mut stats = self.stats.borrow_mut();
        stats.generated(now, operations, ago_nanos);
    }

    /// Hands over the seconds that are over.
    pub(super) fn close_seconds(&self, now: Instant) {
        let due = |stats: &WorkerStats| stats.boundary().is_some_and(|boundary| now >= boundary);
        if !due(&self.stats.borrow()) {
            return;
        }
        let volume = self.volume();
        let cluster = self.cluster.as_ref();
        let mut trouble = cluster.map_or(Trouble::default(), |cluster| cluster.take_trouble());
        let mut stats = self.stats.borrow_mut();
        while let Some(mut closed) = stats.close(now, volume) {
            closed.interval.trouble.add(&mem::take(&mut trouble));
            self.send(Message::Second(Box::new(closed)));
        }
        // An open loop goes on until all that arrived in the window is sent.
        if stats.stage() == Stage::Over && !self.is_open_loop() {
            self.stopping.set(true);
        }
    }

    /// Connection `link` to `server` was lost with a request under way.
    pub(super) fn lost(
        &self,
        server: usize,
        link: usize,
        unknown: &Kinds,
        cause: &ConnectionError,
    ) {
        self.add_unknown(link, unknown);
        if !mem::replace(&mut self.loss_told.borrow_mut()[server], true) {
            self.stopping.set(true);
            let what = match cause.loss {
                Loss::Dropped => "the client abandoned its unanswered requests".into(),
                Loss::Reported(ref reason) if !self.targets.is_empty() => {
                    format!("it was lost: {}: {reason}", self.targets[server])
                }
                _ => format!("it was lost: {cause}"),
            };
            let peer = if self.has_bridge {
                "The bridge".into()
            } else {
                format!("Server {server}")
            };
            let text = format!("{peer} must answer until the end, but {what}; look at its log.");
            self.send(Message::ServerLost(server, text));
        }
    }

    /// Takes note of operations of which nobody knows, sent over connection `link` last.
    pub(super) fn add_unknown(&self, link: usize, kinds: &Kinds) {
        let mut unknown = self.unknown.borrow_mut();
        if unknown.len() <= link {
            unknown.resize(link + 1, Kinds::default());
        }
        unknown[link].add(kinds);
        if let Some(cluster) = &self.cluster {
            cluster.count(&Trouble {
                unknown: kinds.total(),
                ..Trouble::default()
            });
        }
    }

    /// A record was not loaded: the workload needs every one, so the load ends here.
    #[cold]
    pub(super) fn load_failed(&self, why: &str) {
        if !self.stopping.replace(true) {
            let text = format!("Every record must be loaded, but {why}.");
            self.send(Message::Failed(text));
        }
    }

    /// A record and its key, for a finding.
    pub(super) fn record_text(&self, record: u64) -> String {
        format!("record {record} (key '{}')", self.spec.keys().key(record))
    }

    /// Keeps the first faults of each kind in words. Returns whether it has kept this one.
    #[cold]
    pub(super) fn example(
        &self,
        kind: ExampleKind,
        record: u64,
        detail: impl FnOnce() -> String,
    ) -> bool {
        let fault = match kind {
            ExampleKind::Missing => " was there, and is not found",
            ExampleKind::Refused => " was refused: ",
            ExampleKind::Unknown => " has an unknown outcome: ",
            ExampleKind::WrongValue => ": ",
        };
        let words = || format!("{}{fault}{}", self.record_text(record), detail());
        self.stats.borrow_mut().example_of(kind, words)
    }

    /// An operation has failed at `server`. Shows another store's own reason, and returns whether there is one.
    #[cold]
    pub(super) fn store_failed(&self, kind: ExampleKind, server: usize, record: u64) -> bool {
        let Some(reason) = self.store_refusal(server) else {
            return false;
        };
        let is_known = self
            .stats
            .borrow()
            .examples
            .iter()
            .any(|it| it.text.ends_with(&reason));
        if !is_known && self.example(kind, record, || reason.clone()) {
            self.send(Message::StoreError(reason));
        }
        true
    }

    /// Another store's own reason for its latest failed operation.
    pub(super) fn store_refusal(&self, server: usize) -> Option<String> {
        self.targets.get(server)?.last_refusal()
    }

    /// A put of the load was refused.
    #[cold]
    pub(super) fn load_refused(&self, server: usize, answer: &Answer<'_>) {
        if let Some(reason) = self.store_refusal(server) {
            return self.load_failed(&format!("the store refused one: {reason}"));
        }
        let (reason, cure) = match answer {
            Answer::Refused(Refusal::OutOfMemory) => {
                let records = grouped(self.spec.records());
                let bytes = self.spec.records() as f64 * self.spec.record_bytes();
                let cure = format!(
                    ". The keys and values of {records} records are {:.0} MiB, and a server needs more than that \
                     for its share of them; load fewer or shorter ones, or allow the servers more (their --max-memory)",
                    bytes / f64::from(1 << 20)
                );
                (Refusal::OutOfMemory.to_string(), cure)
            }
            Answer::Refused(reason) => (reason.to_string(), "; look at its log".into()),
            other => (format!("{other:?}"), "; look at its log".into()),
        };
        self.load_failed(&format!("server {server} refused one: {reason}{cure}"));
    }

    /// What became unknown on a connection.
    pub(super) fn unknown(&self, link: usize) -> Kinds {
        self.unknown.borrow().get(link).copied().unwrap_or_default()
    }

    pub(super) fn send(&self, message: Message) {
        // The main thread goes away only when the run is over.
        let _ = self.report.send(message);
    }

    /// Takes note of bytes of keys and values that were written into a frame.
    #[inline]
    pub(super) fn wrote(&self, bytes: usize) {
        let mut payload = self.payload.get();
        payload.bytes_sent += bytes as u64;
        self.payload.set(payload);
    }

    /// Takes note of bytes of values that were read from a frame.
    #[inline]
    pub(super) fn read(&self, bytes: usize) {
        let mut payload = self.payload.get();
        payload.bytes_received += bytes as u64;
        self.payload.set(payload);
    }

    fn volume(&self) -> Volume {
        Volume {
            traffic: (self.traffic)(),
            payload: self.payload.get(),
            batches: self.batches.get().into(),
        }
    }

    /// The worker's number.
    pub(super) fn index(&self) -> usize {
        self.index
    }
}

/// The recorder of histories of worker `index`, and its ledger.
fn recorder(config: &Config, index: usize, writer: u16) -> Option<Recorder> {
    let ledger = config.audit.then(|| WriteLog::new(writer, clock::now()));
    let list = config.watch_list.clone();
    let of_members = &config.member_records;
    let records = list.is_some() || ledger.is_some() || !of_members.is_empty();
    records.then(|| Recorder::new(index, list, of_members, EVENTS_MAX / config.threads, ledger))
}

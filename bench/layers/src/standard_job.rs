//! The parts of the standard job that several measurements use.

use batchkv_protocol::{Key, PartitionMap, RequestWriter, SendBuffer};
use batchkv_store::Partitioned;
use batchkv_workload::{
    Identity, Inserts, KeyBuf, KeyStyle, Kind, Operation, Options, Phase, Spec, Stream,
    WorkerPosition,
};

/// The number of operations in a request.
pub const OPERATIONS: usize = 8192;
/// The value of every put.
pub const VALUE: [u8; 128] = [7; 128];

/// YCSB-B over a million records, with the named chooser.
#[must_use]
pub fn spec(chooser: &str) -> Spec {
    let chooser = Some(chooser.parse().expect("a chooser's name"));
    Spec::new(Options {
        chooser,
        ..Options::default()
    })
    .expect("a workload")
}

/// One server with the default number of partitions.
#[must_use]
pub fn map() -> PartitionMap {
    PartitionMap::fixed(PartitionMap::partitions_default(1), 1).expect("a map")
}

/// The server's store, empty.
#[must_use]
pub fn store() -> Partitioned {
    Partitioned::new(map().partitioning().partitions(), None)
}

/// The whole work, for a single worker.
#[must_use]
pub fn share() -> WorkerPosition {
    WorkerPosition::new(0, 1, 0, 1).expect("one worker of one client")
}

/// One operation, ready to be written.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    /// The key's partition.
    pub partition: u32,
    /// The record's key.
    pub key: KeyBuf,
    /// Whether the operation puts [`VALUE`]; otherwise it gets the key.
    pub is_put: bool,
}

impl Step {
    /// The operation on the key of `record`.
    #[must_use]
    pub fn new(map: &PartitionMap, record: u64, is_put: bool) -> Self {
        let key = KeyBuf::new(KeyStyle::Decimal, record);
        Self {
            partition: map.partition_of(wire_key(&key)),
            key,
            is_put,
        }
    }
}

/// The operation stream of one task, and its generator.
pub struct Source {
    stream: Stream,
    inserts: Inserts,
    /// Operations that are generated ahead, as the driver does. The next field counts those already taken.
    drawn: [Operation; DRAWN_AHEAD],
    taken: usize,
}

const DRAWN_AHEAD: usize = 32;

impl Source {
    /// A stream over `spec`; all sources with the same spec give the same operations.
    #[must_use]
    pub fn new(spec: &Spec) -> Self {
        Self::of_task(spec, 0)
    }

    /// As [`new`](Self::new), with other operations for each task.
    #[must_use]
    pub fn of_task(spec: &Spec, task: u32) -> Self {
        let identity = Identity {
            seed: 1,
            client: 0,
            task,
            phase: Phase::Run,
        };
        Self {
            stream: Stream::new(spec, identity),
            inserts: Inserts::new(spec.records(), share()),
            drawn: [Operation::default(); DRAWN_AHEAD],
            taken: DRAWN_AHEAD,
        }
    }

    /// The next operation: its record, and whether it is a put.
    #[inline]
    pub fn draw(&mut self) -> (u64, bool) {
        if self.taken == DRAWN_AHEAD {
            self.stream.draw(&mut self.drawn, &mut self.inserts);
            self.taken = 0;
        }
        let operation = self.drawn[self.taken];
        self.taken += 1;
        (operation.record, operation.kind != Kind::Read)
    }

    /// The steps of one request, sorted by partition.
    pub fn steps(&mut self, map: &PartitionMap) -> Vec<Step> {
        let mut steps: Vec<Step> = (0..OPERATIONS)
            .map(|_| {
                let (record, is_put) = self.draw();
                Step::new(map, record, is_put)
            })
            .collect();
        steps.sort_by_key(|step| step.partition);
        steps
    }
}

/// The key in the form that the protocol's writer takes.
#[inline]
#[must_use]
pub fn wire_key(key: &KeyBuf) -> Key<'_> {
    let (buffer, key_bytes) = key.padded();
    Key::within(buffer, 0, key_bytes).expect("a key lies within its buffer")
}

/// Appends the frames of one request of `steps`, sorted by partition.
pub fn write_request(steps: &[Step], out: &mut SendBuffer) {
    let mut writer = RequestWriter::begin(out, 1);
    let mut at = 0;
    while let Some(step) = steps.get(at) {
        let key = wire_key(&step.key);
        let fits = if step.is_put {
            let target = writer.put(step.partition, 1, key, VALUE.len());
            target
                .map(|target| target.copy_from_slice(&VALUE))
                .is_some()
        } else {
            writer.get(step.partition, 1, key)
        };
        if fits {
            at += 1;
        } else {
            writer.finish(false);
            writer = RequestWriter::begin(out, 1);
        }
    }
    writer.finish(true);
}

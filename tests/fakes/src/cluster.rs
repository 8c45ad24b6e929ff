//! A small cluster in this process: real replicas of partitions, without consensus. Tests control how its servers fail.

use crate::server::{self, Peer};
use batchkv_cluster::{
    GroupRefusal, Proposal, ProposalAnswer as Applied, Replica, Write, WriteOutcome,
};
use batchkv_protocol::control::{ErrorFrame, FEATURE_CLUSTER, FEATURE_MAP, FEATURE_UPDATES};
use batchkv_protocol::frame::{self, Kind};
use batchkv_protocol::group_options::{RESTORED, VERSION_BYTES};
use batchkv_protocol::{
    Answer, AnswerWriter, Control, Counters, Freshness, GroupOptions, MapFrame, Operation,
    Ownership, PartitionMap, Position, Refusal, RequestFrame, SendBuffer, ServerAddress,
    ServerHello,
};
use batchkv_store::Partitioned;
use std::collections::HashMap;
use std::io;
use std::io::Write as _;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const PARTITIONS: u32 = 4;

/// What a server does with a group of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    Serve,
    /// Closes the connection before it applies the group.
    CutBefore,
    /// Closes all connections of the server, and applies the group only after the client has had time to resend it.
    ApplyLate,
    /// Applies the group, and closes the connection before it sends any answer.
    CutBehind,
    /// Applies the group, and closes the connection after the first half of the answers.
    CutAmid,
    /// Refuses the group.
    Refuse(Refusal),
    /// Refuses the group for lack of memory if it has a put.
    Full,
    /// Applies the group, and answers that its outcome is unknown.
    Unsettle,
    /// Transfers the partition to the next server, and names the new owner.
    HandOver,
    /// Transfers the partition and answers nothing. All other servers send the new map to their clients.
    Hang,
    /// Answers reads that any replica may serve from the entry that the client has seen, and not from newer ones. Serves all
    /// other groups normally.
    Lag,
}

/// What a server does instead of reporting the counts of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CountsFault {
    /// Closes the connection, like a server that ends at this moment.
    Close,
    /// Sends a frame that only clients may send.
    WrongFrame,
    /// Sends an error.
    Error,
}

/// Chooses the server's action for a group, from the server's number, the partition and the group's options.
pub type Script = dyn FnMut(u32, u32, &GroupOptions) -> Act + Send;

/// The state that all servers share.
pub struct FakeCluster {
    pub addresses: Vec<String>,
    partitions: Vec<Mutex<Partition>>,
    script: Mutex<Box<Script>>,
    /// Each connection, and the number of its server. The lock is held while writing to a connection.
    peers: Mutex<Vec<(u32, TcpStream)>>,
    /// The fault of each server that has one, by its number.
    counts_faults: Mutex<HashMap<u32, CountsFault>>,
}

struct Partition {
    replica: Replica<Partitioned>,
    owner: Ownership,
    /// The values that were put under each key, each with the entry of its put.
    puts: HashMap<Vec<u8>, Vec<(u64, Vec<u8>)>>,
}

impl FakeCluster {
    /// Starts servers that act according to `script`.
    pub fn start(
        servers: u32,
        script: impl FnMut(u32, u32, &GroupOptions) -> Act + Send + 'static,
    ) -> Arc<Self> {
        let listeners: Vec<TcpListener> = (0..servers).map(|_| server::listener()).collect();
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let engine = Arc::new(Partitioned::new(PARTITIONS, None));
        let partition = |number| {
            Mutex::new(Partition {
                replica: Replica::new(engine.clone(), number),
                owner: Ownership {
                    owner: number % servers,
                    epoch: 1,
                },
                puts: HashMap::new(),
            })
        };
        let world = Arc::new(Self {
            addresses: listeners.iter().map(address).collect(),
            partitions: (0..PARTITIONS).map(partition).collect(),
            script: Mutex::new(Box::new(script)),
            peers: Mutex::default(),
            counts_faults: Mutex::default(),
        });
        for (server, listener) in (0..).zip(listeners) {
            let world = world.clone();
            server::start_with(listener, move |peer| world.serve(server, peer));
        }
        world
    }

    fn map(&self) -> PartitionMap {
        let owner = |partition: &Mutex<Partition>| partition.lock().unwrap().owner;
        PartitionMap::new(self.partitions.iter().map(owner).collect()).unwrap()
    }

    /// The version of partition `number`: how many puts and deletes it has executed.
    pub fn version(&self, number: u32) -> u64 {
        let partition = self.partitions[number as usize].lock().unwrap();
        partition.replica.version()
    }

    /// Makes a server fail each request for its counts.
    pub fn fail_counts(&self, server: u32, fault: CountsFault) {
        self.counts_faults.lock().unwrap().insert(server, fault);
    }

    fn counts_fault(&self, server: u32) -> Option<CountsFault> {
        self.counts_faults.lock().unwrap().get(&server).copied()
    }

    fn hello(&self, server: u32) -> ServerHello {
        let map = self.map();
        ServerHello {
            features: FEATURE_MAP | FEATURE_CLUSTER | FEATURE_UPDATES,
            map_fingerprint: map.fingerprint(),
            partitions: map.partitions().to_vec(),
            ..server::hello(server, 1)
        }
    }

    /// The map of servers and owners that clients get.
    fn map_frame(&self, version: u64) -> SendBuffer {
        let servers = (0..).zip(&self.addresses);
        let servers = servers.map(|(id, address)| ServerAddress {
            id,
            address: address.clone(),
        });
        let mut out = SendBuffer::default();
        Control::Map(MapFrame {
            version,
            servers: servers.collect(),
            partitions: self.map().partitions().to_vec(),
        })
        .write(&mut out);
        out
    }

    fn serve(&self, server: u32, mut peer: Peer) -> io::Result<()> {
        // Like a real server, it accepts only the offered features. A connection for the status offers no map.
        let mut hello = self.hello(server);
        hello.features &= peer.take_hello()?.features;
        let sends_maps = hello.features & FEATURE_MAP != 0;
        peer.say_hello(hello)?;
        if sends_maps {
            let map = self.map_frame(1);
            let mut peers = self.peers.lock().unwrap();
            peer.stream.write_all(map.pending())?;
            peers.push((server, peer.stream.try_clone()?));
        }
        let mut counters = Counters::default();
        while let Some(body) = peer.frame()? {
            let mut out = SendBuffer::default();
            match frame::kind(&body).unwrap() {
                Kind::Control => match self.counts_fault(server) {
                    None => Control::Counters(counters).write(&mut out),
                    Some(CountsFault::WrongFrame) => Control::CountersRequest.write(&mut out),
                    Some(CountsFault::Error) => {
                        let text = "no counts".to_owned();
                        Control::Error(ErrorFrame { text }).write(&mut out);
                    }
                    Some(CountsFault::Close) => return peer.stream.shutdown(Shutdown::Both),
                },
                _ if self.request(server, &body, &mut counters, &mut out) => {}
                _ => {
                    peer.stream.write_all(out.pending())?;
                    return peer.stream.shutdown(Shutdown::Both);
                }
            }
            let _peers = self.peers.lock().unwrap();
            peer.stream.write_all(out.pending())?;
        }
        Ok(())
    }

    /// Makes all servers except `silent` send the current map to their clients.
    fn notify(&self, silent: u32) {
        let map = self.map_frame(2);
        for (server, stream) in self.peers.lock().unwrap().iter_mut() {
            if *server != silent {
                // The client may have closed the connection.
                let _ = stream.write_all(map.pending());
            }
        }
    }

    /// Closes all connections of a server.
    fn cut(&self, server: u32) {
        for (owner, stream) in self.peers.lock().unwrap().iter() {
            if *owner == server {
                // The client may have closed the connection.
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
    }

    /// Asks the script for a group's fate, and returns when the group is due.
    fn next_act(&self, server: u32, partition: u32, options: &GroupOptions) -> Act {
        let act = (self.script.lock().unwrap())(server, partition, options);
        if act == Act::ApplyLate {
            self.cut(server);
            std::thread::sleep(Duration::from_millis(700));
        }
        act
    }

    /// Answers a request with one group. Returns `false` if the server must close the connection instead.
    fn request(
        &self,
        server: u32,
        body: &[u8],
        counters: &mut Counters,
        out: &mut SendBuffer,
    ) -> bool {
        let request = RequestFrame::parse(body).unwrap();
        request.validate(self.map().partitioning()).unwrap();
        let mut cursor = request.cursor();
        let header = cursor.next_group(body).unwrap().unwrap();
        let options = match header.flags {
            0 => GroupOptions::default(),
            flags => cursor.read_options(flags, body).unwrap(),
        };
        let mut operations = Vec::new();
        while !options.opens
            && let Some(operation) = cursor.next_operation(body).unwrap()
        {
            operations.push(operation);
        }
        let act = self.next_act(server, header.partition, &options);
        let mut partition = self.partitions[header.partition as usize].lock().unwrap();
        let is_put = |operation: &Operation<'_>| matches!(operation, Operation::Put { .. });
        let answers = match act {
            Act::CutBefore => return false,
            Act::Full if operations.iter().any(is_put) => {
                Err(Answer::Refused(Refusal::OutOfMemory))
            }
            Act::Refuse(reason) => Err(Answer::Refused(reason)),
            Act::HandOver | Act::Hang => {
                partition.owner.owner = (server + 1) % self.addresses.len() as u32;
                partition.owner.epoch += 1;
                Err(Answer::WrongOwner(partition.owner))
            }
            Act::Lag if reads_any(&options) => Ok(partition.answer_late(&options, &operations)),
            _ => partition.answer(server, header.epoch, &options, &operations),
        };
        if act == Act::CutBehind {
            return false;
        }
        if act == Act::Hang {
            drop(partition);
            self.notify(server);
            return true;
        }
        let answers = match act {
            Act::Unsettle => Err(Answer::Refused(Refusal::Unsettled)),
            _ => answers,
        };
        let entry = match act {
            Act::Lag if reads_any(&options) => options.any.unwrap(),
            _ => partition.replica.applied(),
        };
        let half = match act {
            Act::CutAmid => header.operations / 2,
            _ => header.operations,
        };
        if half == 0 {
            return false;
        }
        write_answers(
            (request.id, act != Act::CutAmid),
            &options,
            half,
            answers,
            entry,
            counters,
            out,
        );
        act != Act::CutAmid
    }
}

/// The outcome of each operation, or one answer for all of them.
type Answered = Result<Vec<(WriteOutcome, bool)>, Answer<'static>>;

impl Partition {
    /// Answers gets with the values at the entry that the client has seen.
    fn answer_late(
        &self,
        options: &GroupOptions,
        operations: &[Operation<'_>],
    ) -> Vec<(WriteOutcome, bool)> {
        let get = |operation: &Operation<'_>| {
            let puts = self.puts.get(operation.key().bytes());
            let puts = puts.map_or(&[][..], Vec::as_slice);
            let seen = puts.partition_point(|(entry, _)| Some(*entry) <= options.any);
            puts[..seen]
                .last()
                .map_or(WriteOutcome::Missing, |(version, value)| {
                    WriteOutcome::Value {
                        version: *version,
                        value: value.as_slice().into(),
                    }
                })
        };
        operations.iter().map(|one| (get(one), false)).collect()
    }

    fn answer(
        &mut self,
        server: u32,
        epoch: u64,
        options: &GroupOptions,
        operations: &[Operation<'_>],
    ) -> Answered {
        if !reads_any(options) && (self.owner.owner != server || epoch > self.owner.epoch) {
            return Err(Answer::WrongOwner(self.owner));
        }
        let proposal = match options.opens {
            true => Proposal::OpenSession,
            false => Proposal::Writes {
                sequence: options.sequence,
                writes: operations.iter().map(|one| write(one, options)).collect(),
            },
        };
        let bytes = proposal.encode().unwrap();
        let index = self.replica.applied() + 1;
        let version_before = self.replica.version();
        let mut applied = None;
        let taken = |answer, _| applied = Some(answer);
        self.replica.apply(index, 0, [&bytes[..]], taken).unwrap();
        // The replica answers a resent group without executing it again.
        let is_executed = self.replica.version() > version_before;
        for operation in operations {
            if is_executed && let Operation::Put { key, value } = operation {
                let puts = self.puts.entry(key.bytes().to_vec()).or_default();
                puts.push((index, value.to_vec()));
            }
        }
        match applied.unwrap() {
            Applied::Opened { session } => Err(Answer::Opened { session }),
            Applied::Applied(outcomes) => Ok(outcomes
                .iter()
                .map(|outcome| (outcome.clone(), options.versions))
                .collect()),
            Applied::Refused(GroupRefusal::SessionExpired) => {
                Err(Answer::Refused(Refusal::SessionExpired))
            }
            Applied::Refused(GroupRefusal::Answered) => Err(Answer::Refused(Refusal::Answered)),
            Applied::Refused(GroupRefusal::Full) => Err(Answer::Refused(Refusal::Busy)),
            Applied::Refused(GroupRefusal::TooFarAhead) => {
                Err(Answer::Refused(Refusal::TooFarAhead))
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Whether any replica may answer the group.
fn reads_any(options: &GroupOptions) -> bool {
    options.any.is_some() && options.sequence.is_none()
}

/// Converts an operation into the form that all members execute.
fn write<'a>(operation: &Operation<'a>, options: &GroupOptions) -> Write<'a> {
    let key = operation.key().bytes();
    match *operation {
        Operation::Get { .. } => Write::Get { key },
        Operation::Delete { .. } => Write::Delete { key },
        Operation::Put { value, .. } if options.versions => {
            let (value, version) = value.split_last_chunk::<VERSION_BYTES>().unwrap();
            let version = u64::from_le_bytes(*version);
            match version {
                u64::MAX => Write::Put { key, value },
                RESTORED.. => Write::Restore {
                    key,
                    value,
                    version: version - RESTORED,
                },
                version => Write::PutIf {
                    key,
                    value,
                    version,
                },
            }
        }
        Operation::Put { value, .. } => Write::Put { key, value },
        _ => unreachable!("only plain operations are sent"),
    }
}

fn write_answers(
    (id, last): (u64, bool),
    options: &GroupOptions,
    operations: u16,
    answers: Answered,
    entry: u64,
    counters: &mut Counters,
    out: &mut SendBuffer,
) {
    let mut writer = AnswerWriter::begin(out, id);
    if options.any.is_some() {
        writer = writer.fresh(Freshness {
            entry,
            behind: 0,
            heard: Duration::ZERO,
        });
    }
    for operation in 0..u32::from(operations) {
        let position = Position {
            group: 0,
            operation,
        };
        let fits = match &answers {
            Err(answer) => {
                count(*answer, counters);
                writer.answer(position, *answer)
            }
            Ok(outcomes) => {
                let (outcome, versions) = &outcomes[operation as usize];
                let mut value = Vec::new();
                let answer = answer_of(outcome, *versions, &mut value);
                count(answer, counters);
                writer.answer(position, answer)
            }
        };
        assert!(fits, "a test's groups are answered in one frame");
    }
    writer.finish(last);
}

fn answer_of<'a>(outcome: &'a WriteOutcome, versions: bool, buffer: &'a mut Vec<u8>) -> Answer<'a> {
    match outcome {
        WriteOutcome::Stored { version } if versions => Answer::StoredAs { version: *version },
        WriteOutcome::Stored { .. } => Answer::Stored,
        WriteOutcome::Deleted { existed } => Answer::Deleted { existed: *existed },
        WriteOutcome::Mismatch { found } => {
            Answer::Refused(Refusal::VersionMismatch { found: *found })
        }
        WriteOutcome::Value { version, value } => {
            buffer.extend_from_slice(value);
            if versions {
                buffer.extend_from_slice(&version.to_le_bytes());
            }
            Answer::Value(buffer)
        }
        WriteOutcome::Missing => Answer::Missing,
        WriteOutcome::Forgotten => Answer::Refused(Refusal::Forgotten),
        _ => unreachable!("only plain operations are sent"),
    }
}

/// Counts an answer as a server does.
pub fn count(answer: Answer<'_>, counters: &mut Counters) {
    match answer {
        Answer::Value(_) => {
            counters.gets += 1;
            counters.hits += 1;
        }
        Answer::Missing => counters.gets += 1,
        Answer::Stored | Answer::StoredAs { .. } => counters.puts += 1,
        Answer::Deleted { .. } => counters.deletes += 1,
        Answer::Refused(_) => counters.refused += 1,
        Answer::WrongOwner(_) => counters.wrong_owner += 1,
        Answer::Opened { .. } | Answer::Records(_) => {}
        _ => unreachable!("only plain operations are sent"),
    }
}

//! A number that tells whether two runs have the same workload.

use crate::hash;
use crate::inserts::Inserts;
use crate::load::LoadOrder;
use crate::spec::Spec;
use crate::stream::{Identity, Phase, Stream};
use crate::values::Stamp;
use crate::worker_position::{WorkerPosition, WorkerPositionError};

/// Stands for the load among the numbers of the kinds.
const LOADED: u64 = 5;

/// The number of operations of each stream, and of records of the load, that the fingerprint covers.
const OPERATIONS: usize = 64;

/// The fingerprint of the work of client `client` of `clients` with `tasks` tasks. It is a hash of the first operations of
/// every task's measured stream and of the client's load, with their keys and value lengths. It is the same on every machine
/// and with any number of workers.
///
/// # Errors
/// When `client` is not below `clients`.
pub fn fingerprint(
    spec: &Spec,
    seed: u64,
    client: u32,
    clients: u32,
    tasks: u32,
) -> Result<u64, WorkerPositionError> {
    let share = WorkerPosition::new(client, clients, 0, 1)?;
    let mut sum = hash::words(&[spec.records(), u64::from(clients), u64::from(tasks)]);
    let mut add = |kind: u64, record: u64, sequence: u64| {
        let stamp = Stamp {
            run: 0,
            writer: share.writer(),
            sequence,
        };
        let key = spec.keys().key(record);
        let value_bytes = spec.value_sizes().bytes(record, stamp) as u64;
        sum = hash::words(&[sum, kind, record, hash::key(key.as_bytes()), value_bytes]);
    };
    for record in LoadOrder::new(spec.records(), share).take(OPERATIONS) {
        add(LOADED, record, 0);
    }
    for task in 0..tasks {
        let identity = Identity {
            seed,
            client,
            task,
            phase: Phase::Run,
        };
        let mut stream = Stream::new(spec, identity);
        let mut inserts = Inserts::new(spec.records(), share);
        for sequence in 1..=OPERATIONS as u64 {
            let operation = stream.next(&mut inserts);
            let kind = operation.kind as u64;
            let kind = kind + u64::from(kind >= LOADED);
            add(kind, operation.record, sequence);
        }
    }
    Ok(sum)
}

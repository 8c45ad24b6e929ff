//! Checks gets that find no value in a workload with deletes. It covers all workers of one client, if no other client deletes.
//!
//! A get may find no value if a delete can be the last operation that took effect on its record. Deletes are numbered in the
//! order of sending. Suppose that a put is sent when all earlier deletes are acknowledged, and that the put is acknowledged
//! too. Then the put took effect after all these deletes. A get that is sent later finds a value, unless another delete was
//! sent before its answer arrived. Uncertain cases are not judged: this can miss lost records, but never reports false ones.

use std::sync::atomic::{AtomicU32, Ordering};

/// The largest number of records that are watched; each takes twelve bytes.
pub const RECORDS_MAX: u64 = 1 << 22;

/// The deletes and puts of each record.
#[derive(Debug)]
pub struct Presence {
    records: Vec<RecordPresence>,
}

#[derive(Debug)]
struct RecordPresence {
    deletes_sent: AtomicU32,
    deletes_acknowledged: AtomicU32,
    /// One more than the number of deletes that certainly took effect before a put; 0 = the record may never have existed.
    behind: AtomicU32,
}

/// The state when a get or a put was sent: one more than a number of deletes, or 0 if nothing is certain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Certainty(u32);

impl Presence {
    /// A state without deletes, for this many records, which are `loaded` or not. `None` for more than [`RECORDS_MAX`].
    pub fn new(records: u64, loaded: bool) -> Option<Self> {
        let known = |_| RecordPresence {
            deletes_sent: AtomicU32::new(0),
            deletes_acknowledged: AtomicU32::new(0),
            behind: AtomicU32::new(loaded.into()),
        };
        (records <= RECORDS_MAX).then(|| Self {
            records: (0..records).map(known).collect(),
        })
    }

    fn known(&self, record: u64) -> Option<&RecordPresence> {
        self.records.get(record as usize)
    }

    /// Call this before a delete is sent.
    pub fn delete_sent(&self, record: u64) {
        if let Some(known) = self.known(record) {
            known.deletes_sent.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Registers that the delete was acknowledged. After a delete without acknowledgement, its record is not judged any more.
    pub fn delete_acknowledged(&self, record: u64) {
        if let Some(known) = self.known(record) {
            known.deletes_acknowledged.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Call this before a put is sent. Keep the result until the answer arrives.
    pub fn put_sent(&self, record: u64) -> Certainty {
        let Some(known) = self.known(record) else {
            return Certainty(0);
        };
        // The order matters: acknowledged deletes never exceed those sent. If both are equal, no delete was in flight at the
        // second load.
        let acknowledged = known.deletes_acknowledged.load(Ordering::SeqCst);
        let sent = known.deletes_sent.load(Ordering::SeqCst);
        Certainty(if acknowledged == sent { sent + 1 } else { 0 })
    }

    /// Registers that the put was acknowledged.
    pub fn put_acknowledged(&self, record: u64, at: Certainty) {
        if let Some(known) = self.known(record) {
            known.behind.fetch_max(at.0, Ordering::SeqCst);
        }
    }

    /// Call this before a get is sent. Keep the result until the answer arrives.
    pub fn get_sent(&self, record: u64) -> Certainty {
        let behind = self
            .known(record)
            .map(|known| known.behind.load(Ordering::SeqCst));
        Certainty(behind.unwrap_or(0))
    }

    /// Whether the record is lost, given that the get found no value.
    pub fn is_lost(&self, record: u64, at: Certainty) -> bool {
        self.known(record).is_some_and(|known| {
            let sent = known.deletes_sent.load(Ordering::SeqCst);
            at.0 > 0 && sent < at.0
        })
    }
}

//! The memory that puts may still take on the replicas of each partition. A leader admits a put only if it fits on every voter.
//!
//! Other servers' announcements are up to a heartbeat old, and those of a silent server much older. But this server holds about
//! the same records as they do. So another server's free memory is the announced amount, less what this server has gained since. Each
//! announcement thus gives a *ceiling*: this server's live bytes at which the other one is full.
//!
//! That estimate is too low on a server that lags: the announced free memory already counts the puts that this server has yet to apply.
//! So a put that fits the announcement but not the estimate is refused as busy. The client resends it until the two agree.
//! If the other server has not announced its free memory recently, the estimate is final.
//!
//! A server that receives snapshots gains records that the others already have. It then takes their announced free memory as it is.
//! While it holds a partition twice, its own free memory counts for nobody, and the others keep its earlier ceiling.
//! Both states outlast the snapshot briefly. In that time a put must also fit the ceilings, or it is refused as busy and resent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batchkv_protocol::{Operation, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::Engine;
use batchkv_store::memory_limit::{self, PutReservation, PutReservations};

use crate::announcement::{Announcement, FreeMemory, HAS_DUPLICATES};
use crate::directory::Directory;
use crate::gossip::{LocalReplica, SUSPECT_AFTER};
use crate::mutex::Mutex;
use crate::placement::ServerState;
use crate::state_machines::ImportMemory;

const NO_CEILING: u64 = u64::MAX;

/// Another server with a memory limit.
#[derive(Debug)]
struct LimitedServer {
    max_bytes: u64,
    announced_bytes: u64,
    ceiling: u64,
    /// The number of its last announcement among all that this server has received.
    announcement: u64,
    /// This server's live bytes at the other's last announcements.
    live_bytes: [u64; 2],
    /// When its last usable announcement arrived, on this server's monotonic clock.
    announced_at: Duration,
}

impl LimitedServer {
    /// The other server may not have applied this one's latest gains yet, so they do not raise the ceiling.
    fn after(
        known: Option<&Self>,
        memory: FreeMemory,
        live_bytes: u64,
        announcement: u64,
        now: Duration,
    ) -> Self {
        let (ceiling, [older, old]) =
            known.map_or((0, [live_bytes; 2]), |it| (it.ceiling, it.live_bytes));
        let at = |live_bytes| memory.free_memory_bytes.saturating_add(live_bytes);
        Self {
            max_bytes: memory.max_bytes,
            announced_bytes: memory.free_memory_bytes,
            ceiling: ceiling.max(at(older.min(old))).min(at(live_bytes)),
            announcement,
            live_bytes: [old, live_bytes],
            announced_at: now,
        }
    }
}

/// The lowest ceiling and the least announced free memory among the other voters of a partition.
#[derive(Debug)]
struct VotersMemory {
    ceiling: AtomicU64,
    /// The lowest ceiling among the voters without a usable announcement for [`SUSPECT_AFTER`].
    /// Such a voter is down, holds a partition twice, or has a full disk.
    silent_ceiling: AtomicU64,
    announced_bytes: AtomicU64,
    oldest_announcement: AtomicU64,
}

impl VotersMemory {
    fn update(&self, voters: &[&LimitedServer], now: Duration) {
        let lowest = |bytes: fn(&&LimitedServer) -> u64| {
            voters.iter().map(bytes).min().unwrap_or(NO_CEILING)
        };
        self.announced_bytes
            .store(lowest(|it| it.announced_bytes), Ordering::Relaxed);
        self.oldest_announcement
            .store(lowest(|it| it.announcement), Ordering::Relaxed);
        self.ceiling
            .store(lowest(|it| it.ceiling), Ordering::Relaxed);
        let silent = voters
            .iter()
            .filter(|it| now.saturating_sub(it.announced_at) > SUSPECT_AFTER);
        let silent_ceiling = silent.map(|it| it.ceiling).min();
        self.silent_ceiling
            .store(silent_ceiling.unwrap_or(NO_CEILING), Ordering::Relaxed);
    }
}

/// A member's knowledge of its own memory and of the others'.
#[derive(Debug)]
pub struct MemberMemory<E> {
    engine: Arc<E>,
    pub(super) imports: Arc<ImportMemory>,
    others: Mutex<BTreeMap<u64, LimitedServer>>,
    voters: Box<[VotersMemory]>,
    /// The number of servers that may lead partitions.
    servers: AtomicU64,
    pub(super) reservations: PutReservations,
    /// The live bytes for which a cache's disk has space.
    disk_bytes_max: AtomicU64,
}

impl<E: Engine> MemberMemory<E> {
    pub(super) fn new(engine: Arc<E>, partitions: usize, max_bytes: Option<u64>) -> Self {
        let unlimited = |_| VotersMemory {
            ceiling: NO_CEILING.into(),
            silent_ceiling: NO_CEILING.into(),
            announced_bytes: NO_CEILING.into(),
            oldest_announcement: 0.into(),
        };
        Self {
            engine,
            imports: Arc::new(ImportMemory::new(max_bytes)),
            others: Mutex::default(),
            voters: (0..partitions).map(unlimited).collect(),
            servers: AtomicU64::new(1),
            reservations: PutReservations::default(),
            disk_bytes_max: AtomicU64::new(u64::MAX),
        }
    }

    /// Lowers a cache's free memory to the free space of its disk, so that the leaders evict before the disk is full.
    pub fn limit_by_disk(&self, live_bytes_max: Option<u64>) {
        self.disk_bytes_max
            .store(live_bytes_max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// This server's limit and free memory; `None` without a limit.
    #[must_use]
    pub fn own(&self) -> Option<FreeMemory> {
        let max_bytes = self.imports.max_bytes?;
        let mut free_memory_bytes = memory_limit::free_memory_bytes(&*self.engine, max_bytes);
        let disk_bytes_max = self.disk_bytes_max.load(Ordering::Relaxed);
        if disk_bytes_max < max_bytes {
            free_memory_bytes =
                free_memory_bytes.min(disk_bytes_max.saturating_sub(self.engine.live_bytes()));
        }
        Some(FreeMemory {
            max_bytes,
            free_memory_bytes,
        })
    }

    /// The least free memory among the voters of a partition; `None` if none has a limit.
    #[must_use]
    pub fn free_memory_bytes(&self, partition: u32) -> Option<u64> {
        let voters = &self.voters[partition as usize];
        let ceiling = voters.ceiling.load(Ordering::Relaxed);
        let announced_bytes = voters.announced_bytes.load(Ordering::Relaxed);
        let others =
            (ceiling != NO_CEILING).then(|| self.free_bytes_of_other(ceiling, announced_bytes));
        self.own_free_memory_bytes().into_iter().chain(others).min()
    }

    /// The least free memory among the voters, if no snapshot has distorted this server's live bytes.
    fn estimated_free_bytes(&self, partition: u32) -> u64 {
        let ceiling = self.voters[partition as usize]
            .ceiling
            .load(Ordering::Relaxed);
        let others = ceiling.saturating_sub(self.engine.live_bytes());
        self.own()
            .map_or(others, |own| own.free_memory_bytes.min(others))
    }

    fn free_bytes_of_other(&self, ceiling: u64, announced_bytes: u64) -> u64 {
        let estimate = ceiling.saturating_sub(self.engine.live_bytes());
        if self.is_catching_up() {
            announced_bytes
        } else {
            estimate
        }
    }

    /// This server's free memory; `None` without a limit, and while it holds a partition twice.
    #[must_use]
    pub fn own_free_memory_bytes(&self) -> Option<u64> {
        let own = self.own()?;
        (!self.imports.has_duplicates()).then_some(own.free_memory_bytes)
    }

    /// Whether this server receives snapshots. Its own puts and deletes then change the others' free memory only with their announcements.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.imports.is_catching_up()
    }

    /// A number that changes whenever all other voters of a partition have announced their free memory anew.
    #[must_use]
    pub fn oldest_announcement(&self, partition: u32) -> u64 {
        self.voters[partition as usize]
            .oldest_announcement
            .load(Ordering::Relaxed)
    }

    /// Admits the puts among `operations`, which this server is about to propose. The caller keeps the reservation until they
    /// are applied or refused. Other operations need none.
    ///
    /// # Errors
    /// As [`PutReservations::reserve`].
    pub fn admit<'a>(
        &self,
        partition: u32,
        operations: impl Iterator<Item = Operation<'a>>,
    ) -> Result<Option<PutReservation>, Refusal> {
        let is_settling = self.is_catching_up() && !self.imports.is_receiving();
        let mut free_memory_bytes = match self.free_memory_bytes(partition) {
            Some(free_memory_bytes) => free_memory_bytes,
            None if is_settling => NO_CEILING,
            None => return Ok(None),
        };
        let bytes = memory_limit::put_bytes(operations);
        #[cfg(feature = "simulation")]
        if mutant::is(Mutant::PutsInFlightIgnored) && bytes <= free_memory_bytes {
            return Ok(None);
        }
        if is_settling && bytes <= free_memory_bytes {
            free_memory_bytes = free_memory_bytes.min(self.estimated_free_bytes(partition));
            if bytes > free_memory_bytes {
                return Err(Refusal::Busy);
            }
        }
        let servers = self.servers.load(Ordering::Relaxed);
        let reserve = || self.reservations.reserve(bytes, free_memory_bytes, servers);
        (bytes > 0).then(reserve).transpose()
    }

    /// Whether the puts among `operations` fit this server's free memory, and the free memory that the other voters last announced.
    /// If a voter has not announced its free memory recently, this server's estimate decides.
    #[must_use]
    pub fn fits_announced_memory<'a>(
        &self,
        partition: u32,
        operations: impl Iterator<Item = Operation<'a>>,
    ) -> bool {
        let voters = &self.voters[partition as usize];
        let silent_ceiling = voters.silent_ceiling.load(Ordering::Relaxed);
        let bytes = memory_limit::put_bytes(operations);
        bytes <= voters.announced_bytes.load(Ordering::Relaxed)
            && bytes <= silent_ceiling.saturating_sub(self.engine.live_bytes())
            && self.own_free_memory_bytes().is_none_or(|own| bytes <= own)
    }

    /// The servers that are full, as far as this one knows. `me` is its id.
    pub fn full_servers(&self, me: u64) -> Vec<u64> {
        let servers = self.of_servers(me).into_iter();
        let full =
            servers.filter(|(_, it)| memory_limit::is_full(it.free_memory_bytes, it.max_bytes));
        full.map(|(id, _)| id).collect()
    }

    /// The memory of each server with a limit, by its id. `me` is this server's.
    #[must_use]
    pub fn of_servers(&self, me: u64) -> BTreeMap<u64, FreeMemory> {
        let own = self.own().filter(|_| !self.imports.has_duplicates());
        let others = self.others.lock();
        let others = others.iter().map(|(id, other)| {
            let memory = FreeMemory {
                max_bytes: other.max_bytes,
                free_memory_bytes: self.free_bytes_of_other(other.ceiling, other.announced_bytes),
            };
            (*id, memory)
        });
        others.chain(own.map(|own| (me, own))).collect()
    }

    pub(super) fn receive(&self, from: u64, announcement: Announcement, now: Duration) {
        #[cfg(feature = "simulation")]
        if mutant::is(Mutant::OthersMemoryIgnored) {
            return;
        }
        if announcement.features & HAS_DUPLICATES != 0 {
            return;
        }
        let mut others = self.others.lock();
        let number = others
            .values()
            .map(|it| it.announcement + 1)
            .max()
            .unwrap_or(0);
        let known = others
            .remove(&from)
            .filter(|_| !self.imports.is_receiving());
        if let Some(memory) = announcement.memory {
            others.insert(
                from,
                LimitedServer::after(
                    known.as_ref(),
                    memory,
                    self.engine.live_bytes(),
                    number,
                    now,
                ),
            );
        }
    }

    /// Forgets servers that have left, and finds the ceiling of each partition that runs here.
    pub(super) fn update(
        &self,
        directory: &Directory,
        local: &BTreeMap<u32, LocalReplica>,
        now: Duration,
    ) {
        let is_there = |id: u64| {
            directory
                .server(id)
                .is_some_and(|it| it.state != ServerState::Gone)
        };
        let mut others = self.others.lock();
        others.retain(|id, _| is_there(*id));
        let servers = directory.servers().iter().filter(|it| is_there(it.id));
        self.servers
            .store(servers.count().max(1) as u64, Ordering::Relaxed);
        for (&partition, local) in local {
            let limited = local.status.voters().filter_map(|id| others.get(&id));
            let voters: Vec<_> = limited.collect();
            self.voters[partition as usize].update(&voters, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use batchkv_store::{Dashmap, Exportable as _};

    use super::*;

    const MAX_BYTES: u64 = 1 << 20;

    fn announcement(free_memory_bytes: u64) -> Announcement {
        Announcement {
            memory: Some(FreeMemory {
                max_bytes: MAX_BYTES,
                free_memory_bytes,
            }),
            features: 0,
            unix_nanos: None,
        }
    }

    #[test]
    fn puts_right_after_a_snapshot_count_against_the_announced_free_memory() {
        let engine = Arc::new(Dashmap::new(1, None));
        let member_memory = MemberMemory::new(Arc::clone(&engine), 1, None);
        member_memory.voters[0]
            .ceiling
            .store(MAX_BYTES, Ordering::Relaxed);
        member_memory.voters[0]
            .announced_bytes
            .store(MAX_BYTES, Ordering::Relaxed);
        drop(member_memory.imports.begin(0, 0));
        let value = &vec![0; MAX_BYTES as usize / 2];
        let refusal = || {
            member_memory
                .admit(
                    0,
                    [Operation::Put {
                        key: "key".into(),
                        value,
                    }]
                    .into_iter(),
                )
                .err()
        };
        assert_eq!(refusal(), None);
        engine.import(0, b"key", value).unwrap();
        assert_eq!(refusal(), Some(Refusal::Busy));
    }

    #[test]
    fn the_estimate_is_final_only_for_a_voter_without_a_recent_usable_announcement() {
        let engine = Arc::new(Dashmap::new(1, None));
        let member_memory = MemberMemory::new(Arc::clone(&engine), 1, None);
        let fits = |now, value_bytes: u64| {
            member_memory.voters[0].update(&[&member_memory.others.lock()[&2]], now);
            let put = Operation::Put {
                key: "key".into(),
                value: &vec![0; value_bytes as usize],
            };
            member_memory.fits_announced_memory(0, [put].into_iter())
        };
        member_memory.receive(2, announcement(MAX_BYTES), Duration::ZERO);
        engine
            .import(0, b"key", &vec![0; MAX_BYTES as usize * 3 / 4])
            .unwrap();
        assert!(fits(SUSPECT_AFTER, MAX_BYTES / 2));
        assert!(!fits(SUSPECT_AFTER, MAX_BYTES));

        let later = 2 * SUSPECT_AFTER;
        let unusable = Announcement {
            features: HAS_DUPLICATES,
            ..announcement(MAX_BYTES)
        };
        member_memory.receive(2, unusable, later);
        assert!(!fits(later, MAX_BYTES / 2));
        assert!(fits(later, MAX_BYTES / 8));

        member_memory.receive(2, announcement(MAX_BYTES), later);
        assert!(fits(later, MAX_BYTES / 2));
    }

    #[test]
    fn a_second_copy_of_a_partition_makes_no_server_full() {
        let engine = Arc::new(Dashmap::new(1, None));
        let member_memory = MemberMemory::new(Arc::clone(&engine), 1, Some(MAX_BYTES));
        member_memory.receive(2, announcement(MAX_BYTES / 2), Duration::ZERO);
        let import = member_memory.imports.begin(1, 1);
        engine
            .import(0, b"key", &vec![0; MAX_BYTES as usize])
            .unwrap();
        assert_eq!(
            (
                member_memory.full_servers(1),
                member_memory.free_memory_bytes(0)
            ),
            (vec![], None)
        );
        drop(import);
        for seconds in 0..2 {
            member_memory.imports.settle(Duration::from_secs(seconds));
        }
        assert_eq!(member_memory.full_servers(1), [1, 2]);
    }

    #[test]
    fn a_server_with_a_second_copy_keeps_its_earlier_free_memory() {
        let member_memory = MemberMemory::new(Arc::new(Dashmap::new(1, None)), 1, None);
        member_memory.receive(2, announcement(MAX_BYTES / 2), Duration::ZERO);
        member_memory.receive(
            2,
            Announcement {
                features: HAS_DUPLICATES,
                ..announcement(0)
            },
            Duration::ZERO,
        );
        assert!(member_memory.full_servers(1).is_empty());
        member_memory.receive(2, announcement(0), Duration::ZERO);
        assert_eq!(member_memory.full_servers(1), [2]);
    }
}

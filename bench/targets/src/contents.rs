//! What a store holds before a run. The client asks for that to protect the user's records.

use std::time::Duration;

use tokio::time::timeout;

/// A store is asked for this many keys. The tests of its contract leave far fewer.
pub(crate) const FIRST_KEYS: usize = 500;
/// Timeout for a server's statistics, first keys and sample together.
pub(crate) const CONTENTS_TIME_MAX: Duration = Duration::from_secs(5);
/// Timeout for listing the first keys. It leaves time for the statistics and the sample.
const LIST_TIME_MAX: Duration = Duration::from_secs(2);

/// The keys, or `None` if the listing fails or is slow. The client then surveys the store, so that failure endangers no record.
pub(crate) async fn keys_if_listed<E>(
    listing: impl Future<Output = Result<Option<Vec<String>>, E>>,
) -> Option<Vec<String>> {
    match timeout(LIST_TIME_MAX, listing).await {
        Ok(Ok(keys)) => keys,
        Ok(Err(_)) | Err(_) => None,
    }
}

/// The contents of a server, or of all servers of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Some hundreds of its keys, or all if it has fewer. `None` if it cannot list them.
    pub first_keys: Option<Vec<String>>,
    /// Present if it evicts records when it is full.
    pub cache: Option<CacheUsage>,
    /// The first records of each Redis server that evicts. It is empty for other stores.
    pub sample: Vec<SampledRecord>,
    /// Whether its access rules deny this user the statistics, as the common rule `-@dangerous` of Redis does.
    pub denies_statistics: bool,
}

/// One of the first records that a store lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SampledRecord {
    /// Its key.
    pub key: String,
    /// Its value, cut to the length of the benchmark's longest values.
    /// It is empty if the read fails, for example because the key holds a Redis hash.
    pub value: Vec<u8>,
}

/// The number of records and the free memory of a store that evicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheUsage {
    /// Its records, in all databases.
    pub records: u64,
    /// The records that it has removed after their expiry time, since its start. It is 0 if the store does not tell.
    pub expired: u64,
    /// Whether some of its records are in another database than the run's.
    pub has_other_databases: bool,
    /// The memory that it can fill without the risk of an eviction.
    pub free_bytes: u64,
    /// Whether the buffers of requests and replies take their memory from the same limit.
    pub counts_buffers: bool,
    /// The memory that it allocates at once for a size class of records, or 0 if it has no such classes.
    pub page_bytes: u64,
}

impl CacheUsage {
    /// A cache with one database, whose limit covers only its records.
    #[must_use]
    pub fn new(records: u64, used_bytes: u64, max_bytes: u64) -> Self {
        // Caches evict before their own count reaches the limit, because of reserves, size classes and uneven shards.
        let safe_bytes = max_bytes / 4 * 3;
        Self {
            records,
            expired: 0,
            has_other_databases: false,
            free_bytes: safe_bytes.saturating_sub(used_bytes),
            counts_buffers: false,
            page_bytes: 0,
        }
    }
}

impl Contents {
    /// The contents of a store with these servers.
    pub fn of_servers(servers: Vec<Self>) -> Self {
        let caches: Vec<CacheUsage> = servers.iter().filter_map(|it| it.cache).collect();
        // Keys spread evenly, so the fullest server evicts first.
        let free_bytes_min = caches.iter().map(|it| it.free_bytes).min();
        let cache = free_bytes_min.map(|free_bytes| CacheUsage {
            records: caches.iter().map(|it| it.records).sum(),
            expired: caches.iter().map(|it| it.expired).sum(),
            has_other_databases: caches.iter().any(|it| it.has_other_databases),
            free_bytes: free_bytes.saturating_mul(caches.len() as u64),
            counts_buffers: caches.iter().any(|it| it.counts_buffers),
            page_bytes: caches.iter().map(|it| it.page_bytes).sum(),
        });
        let sample = servers.iter().flat_map(|it| it.sample.clone()).collect();
        let denies_statistics = servers.iter().any(|it| it.denies_statistics);
        let keys: Option<Vec<_>> = servers.into_iter().map(|it| it.first_keys).collect();
        Self {
            first_keys: keys.map(|keys| keys.concat()),
            cache,
            sample,
            denies_statistics,
        }
    }
}

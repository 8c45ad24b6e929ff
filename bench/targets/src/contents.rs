//! What a store holds before a run. The client asks for that to protect the user's records.

/// A store is asked for this many keys. The tests of its contract leave far fewer.
pub(crate) const FIRST_KEYS: usize = 500;

/// The contents of a server, or of all servers of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Some hundreds of its keys, or all if it has fewer. `None` if it cannot list them.
    pub first_keys: Option<Vec<String>>,
    /// Present if it evicts records when it is full.
    pub cache: Option<CacheUsage>,
}

/// How full a store is that evicts records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheUsage {
    /// Its records, in all databases.
    pub records: u64,
    /// The memory that it can fill before it evicts.
    pub free_bytes: u64,
}

impl Contents {
    /// The contents of a store with these servers.
    pub fn of_servers(servers: Vec<Self>) -> Self {
        let caches: Vec<CacheUsage> = servers.iter().filter_map(|it| it.cache).collect();
        // Keys spread evenly, so the fullest server evicts first.
        let free_bytes_min = caches.iter().map(|it| it.free_bytes).min();
        let cache = free_bytes_min.map(|free_bytes| CacheUsage {
            records: caches.iter().map(|it| it.records).sum(),
            free_bytes: free_bytes.saturating_mul(caches.len() as u64),
        });
        let keys: Option<Vec<_>> = servers.into_iter().map(|it| it.first_keys).collect();
        let first_keys = keys.map(|keys| keys.concat());
        Self { first_keys, cache }
    }
}

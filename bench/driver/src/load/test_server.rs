//! Servers for unit tests.

use std::future::pending;
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use batchkv_protocol::PartitionMap;
use batchkv_server::config::{Config, EngineKind};
use tokio::runtime;

/// Server `index` of `servers`, on threads of its own, for as long as the process lives.
pub(crate) fn start(index: u32, servers: u32) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let config = Config {
        server_index: index,
        map: PartitionMap::fixed(64, servers).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Partitioned,
        threads: 1,
        max_memory_bytes: None,
        buffer_bytes_max: 1 << 30,
        max_connections: 10,
        idle_timeout: Duration::from_secs(60),
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    };
    thread::spawn(|| {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let serving = batchkv_server::run(config, listener, |_| (), pending());
        runtime.unwrap().block_on(serving).map(drop)
    });
    address
}

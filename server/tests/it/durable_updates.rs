//! Counters, versions and deadlines across restarts of a single server, and the background removal of expired records.

use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use batchkv_client::{Batch, Client, Expiry, Outcome, Update};
use batchkv_server::config::EngineKind;

use crate::common::running::{config, runtime};
use crate::common::{directory, wait_until};
use crate::durable::{files, with_server};

async fn connect(address: &str) -> Client {
    Client::builder().connect(&[address]).await.unwrap()
}

fn across_restarts(name: &str, engine: EngineKind) {
    let (directory, mut count, mut session) = (directory(name), 0, None);
    let mut last_version = 0;
    for life in 0..3 {
        with_server(&directory, engine, async |address| {
            let client = connect(address).await;
            if life == 0 {
                client
                    .put_with_ttl("session", "alice", Duration::from_secs(3600))
                    .await
                    .unwrap();
                client
                    .put("plain", "gets its version from a read")
                    .await
                    .unwrap();
            } else {
                assert_eq!(client.get("brief").await.unwrap().unwrap(), "for ever");
                assert_eq!(client.get("left").await.unwrap(), None);
            }
            let read = client.update("session", Update::get()).await.unwrap();
            let found = (
                read.value.unwrap(),
                read.version,
                read.deadline.unwrap(),
                client.get_with_version("plain").await.unwrap(),
            );
            assert_eq!(*session.get_or_insert(found.clone()), found);

            // The log is replayed over a checkpoint that has some of its increments.
            let checkpoints = files(&directory, "image-");
            while files(&directory, "image-") == checkpoints {
                let mut batch = Batch::new();
                for _ in 0..100 {
                    batch
                        .update(b"count", Update::increment(1))
                        .unwrap()
                        .put(b"filler", &[0; 200])
                        .unwrap();
                }
                count += 100;
                assert_eq!(
                    client
                        .execute(batch)
                        .await
                        .update(198)
                        .unwrap()
                        .value
                        .unwrap(),
                    count.to_string().as_bytes()
                );
            }

            // The removal of an expired record must not follow the put in the log.
            let briefly = Update::put(b"").expiry(Expiry::In(1));
            client.update("left", briefly).await.unwrap();
            let brief = client.update("brief", briefly).await.unwrap();
            assert!(std::mem::replace(&mut last_version, brief.version) < brief.version);
            wait_until("time stands still", || {
                SystemTime::now() > brief.deadline.unwrap() + Duration::from_millis(1)
            });
            let mut batch = Batch::new();
            batch
                .get(b"brief")
                .unwrap()
                .put(b"brief", b"for ever")
                .unwrap();
            assert!(
                client
                    .execute(batch)
                    .await
                    .iter()
                    .eq([Outcome::Missing, Outcome::Stored])
            );
        });
    }
}

#[test]
fn counters_versions_and_deadlines_survive_restarts() {
    across_restarts("updates", EngineKind::Partitioned);
    #[cfg(feature = "lsm")]
    across_restarts("updates-lsm", crate::durable::SETTLING);
}

#[test]
fn unread_expired_records_are_freed() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (address, (started, handle)) =
        (listener.local_addr().unwrap().to_string(), mpsc::channel());
    let client = async move {
        let mut batch = Batch::new();
        for key in 0..5000u32 {
            let millis = if key < 10 { 3_600_000 } else { 1 };
            batch
                .update(
                    &key.to_le_bytes(),
                    Update::put(b"").expiry(Expiry::In(millis)),
                )
                .unwrap();
        }
        connect(&address).await.execute(batch).await;
        let handle: batchkv_server::Handle = handle.recv().unwrap();
        wait_until("expired records stay", || {
            handle.observer().snapshot().usage.records == 10
        });
    };
    let server = batchkv_server::run(
        config(),
        listener,
        |handle| started.send(handle).unwrap(),
        client,
    );
    assert_eq!(runtime().block_on(server).unwrap().counters.puts, 5000);
}

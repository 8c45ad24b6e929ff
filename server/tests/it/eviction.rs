//! `--when-full` on every kind of server: puts go on, hot records stay, and the policy spares what it promises to.

use std::net::SocketAddr;

use batchkv_client::{Batch, Expiry, Outcome, Refusal, Update};

use crate::common::cluster::{is_whole, join, key, patient, until};
use crate::common::running::runtime;
use crate::common::{Server, directory};

const LIMIT_BYTES: usize = 4 << 20;
const KEPT: u32 = 50;

/// Offers twice the limit in each of two sizes. The first records must stay: they are hot, or have no deadline.
fn overfill(address: SocketAddr, policy: &str) {
    runtime().block_on(async {
        let (client, mut gets, is_any) = (patient(address).await, Batch::new(), policy == "evict");
        for number in 0..KEPT {
            client.put(key(number), "kept").await.unwrap();
            gets.get(&key(number)).unwrap();
        }
        let expiry = if is_any {
            Expiry::Never
        } else {
            Expiry::In(3_600_000)
        };
        let mut keys = (KEPT..).map(key);
        for value in [vec![1; 500], vec![2; 3000]] {
            for _ in 0..2 * LIMIT_BYTES / value.len() / 50 {
                let mut batch = if is_any { gets.clone() } else { Batch::new() };
                for key in keys.by_ref().take(50) {
                    batch
                        .update(&key, Update::put(&value).expiry(expiry))
                        .unwrap();
                }
                let answers = client.execute(batch).await;
                assert!(
                    answers
                        .iter()
                        .all(|it| matches!(it, Outcome::Value(_) | Outcome::StoredAs { .. })),
                    "{answers:?}"
                );
            }
        }
        let records = client.keys("", None, 10_000).await.unwrap().keys.len();
        assert!(
            (LIMIT_BYTES / 8000..LIMIT_BYTES / 1000).contains(&records),
            "{records}"
        );
        if !is_any {
            let mut batch = Batch::new();
            keys.take(LIMIT_BYTES / 10_000)
                .for_each(|key| _ = batch.put(&key, &[3; 15_000]));
            assert!(
                client
                    .execute(batch)
                    .await
                    .iter()
                    .any(|it| it == Outcome::Refused(Refusal::OutOfMemory))
            );
        }
        assert!(
            client
                .execute(gets)
                .await
                .iter()
                .all(|it| it == Outcome::Value(b"kept"))
        );
    });
}

fn flags(policy: &str) -> Vec<&str> {
    vec!["--max-memory", "4MiB", "--when-full", policy]
}

#[test]
#[ignore = "full tier"]
fn single_servers_evict() {
    for policy in ["evict", "evict-expiring"] {
        let directory = directory(policy);
        let on_disk = ["--data-dir", directory.to_str().unwrap(), "--sync", "none"];
        for more in [&[][..], &["--engine", "dashmap"], &on_disk] {
            let server = Server::start(&[&flags(policy), more].concat());
            overfill(server.address, policy);
        }
    }
}

#[test]
#[ignore = "full tier"]
fn a_cluster_evicts_for_its_smallest_member() {
    for policy in ["evict", "evict-expiring"] {
        let large = ["--max-memory", "64MiB", "--when-full", policy];
        let first = Server::start(
            &[
                &["--cluster", "--bootstrap", "--partitions", "4"][..],
                &large,
            ]
            .concat(),
        );
        let _others = [
            join(first.address, &large),
            join(first.address, &flags(policy)),
        ];
        until(first.address, "three replicas", |status| {
            status.servers.len() == 3 && is_whole(status)
        });
        overfill(first.address, policy);
    }
}

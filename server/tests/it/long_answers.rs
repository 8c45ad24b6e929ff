//! A real member whose clients get long values back from their updates.

use batchkv_client::protocol::record::Returns;
use batchkv_client::{Batch, Outcome, Update};
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use crate::common::Server;
use crate::common::cluster::{is_whole, key, patient, until, update_when_upgraded};
use crate::common::running::runtime;

#[test]
#[ignore = "full tier"]
fn a_member_does_not_keep_the_long_answers_of_idle_clients() {
    const CLIENTS: u32 = 200;
    const KEYS: u32 = 32;
    let member = Server::start(&[
        "--cluster",
        "--bootstrap",
        "--replicas=1",
        "--max-memory=64MiB",
    ]);
    until(member.address, "a whole cluster", is_whole);
    runtime().block_on(async {
        let value = vec![7; VALUE_BYTES_MAX];
        let writer = patient(member.address).await;
        for number in 0..KEYS {
            update_when_upgraded(&writer, &key(number), Update::put(&value)).await;
        }
        let before_kb = member.status_kb("VmRSS");
        for number in 0..CLIENTS {
            let client = patient(member.address).await;
            let update = Update::append(b"").returns(Returns::New);
            let outcome = client.update(key(number % KEYS), update).await.unwrap();
            assert!(outcome.value.is_some_and(|returned| returned == value));
        }
        let grown_mib = member.status_kb("VmRSS").saturating_sub(before_kb) >> 10;
        assert!(grown_mib < u64::from(CLIENTS / 2), "{grown_mib} MiB");
    });
}

#[test]
#[ignore = "full tier"]
fn a_batch_whose_writes_return_more_than_the_memory_of_a_group_is_answered_in_its_order() {
    const UPDATES: usize = 250;
    let member = Server::start(&["--cluster", "--bootstrap", "--replicas=1", "--partitions=1"]);
    until(member.address, "a whole cluster", is_whole);
    runtime().block_on(async {
        let first_bytes = VALUE_BYTES_MAX - UPDATES;
        let client = patient(member.address).await;
        update_when_upgraded(&client, b"long", Update::put(&vec![7; first_bytes])).await;
        let mut batch = Batch::new();
        for _ in 0..UPDATES {
            batch
                .update(b"long", Update::append(b"x").returns(Returns::Old))
                .unwrap();
        }
        batch.put(b"long", b"short").unwrap().get(b"long").unwrap();
        let answers = client.execute(batch).await;
        for at in 0..UPDATES {
            let old = answers.update(at).and_then(|answer| answer.value);
            assert_eq!(old.map(<[u8]>::len), Some(first_bytes + at));
        }
        assert_eq!(answers.get(UPDATES + 1), Some(Outcome::Value(b"short")));
    });
}

//! A real member whose clients each get one long value back from an update, and stay idle afterwards.

use batchkv_client::Update;
use batchkv_client::protocol::record::Returns;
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

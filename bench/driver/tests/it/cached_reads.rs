//! A store whose connections see only their own writes: no worker's own order is violated, so only the sample finds it.

use std::net::TcpListener;

use crate::common;
use crate::harness::{Scratch, client, reasons};

#[test]
#[ignore = "full tier"]
fn reads_that_miss_the_writes_of_another_worker_are_stale() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = common::start_with(listener, move |mut peer| {
        let store = common::Store::default();
        peer.greet(common::hello(0, 1))?;
        while let Some(body) = peer.frame()? {
            peer.respond(&body, &store)?;
        }
        Ok(())
    });
    let flags =
        "--records 200 --no-load --batch-size 8 --tasks 2 --threads 2 --secs 2 --warmup-secs 0";
    // The second window has next to no writes, so only the closing part can find the fault.
    for workload in ["--workload B", "--mix read=0.999999,update=0.000001"] {
        let scratch = Scratch::new("cached");
        let output = scratch.path().display();
        let (code, text, _) = client(&format!(
            "--hosts {address} {flags} {workload} --output {output}"
        ));
        let found = reasons(&scratch.summary(""), "stale-reads");
        assert_eq!((code, found.len()), (1, 1), "{text}");
    }
}

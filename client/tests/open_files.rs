//! An error names the system limit of the client that caused it. This test has its own process, because it changes the
//! process's limit.

#![allow(clippy::unwrap_used)] // a step that fails is a test that fails

use batchkv_fakes::server as fake_server;

use batchkv_client::{Client, Options};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::fs::File;

const OPEN_FILES_MAX: u64 = 64;

#[tokio::test]
async fn running_out_of_file_descriptors_is_reported() {
    let address = fake_server::start(0, 1);
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX, hard).unwrap();
    let mut open = Vec::new();
    while let Ok(file) = File::open("/dev/null") {
        open.push(file);
    }
    let expected = format!(
        "this process may have only {OPEN_FILES_MAX} files open at a time, sockets included, and has reached that number: \
         raise its limit (ulimit -n)"
    );
    // For a host name, the lookup already fails, and the resolver does not name the limit.
    let (_, port) = address.rsplit_once(':').unwrap();
    for host in [address.clone(), format!("localhost:{port}")] {
        let error = Client::connect(&[&host], Options::default()).await;
        assert_eq!(
            error.unwrap_err().to_string(),
            format!("cannot connect to {host}: {expected}")
        );
    }
    open.clear();
    Client::connect(&[address], Options::default())
        .await
        .unwrap();
}

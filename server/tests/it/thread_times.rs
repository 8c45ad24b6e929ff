//! A member's status has the CPU time of all its threads, for a client that asks for them.

use batchkv_client::internal::connect::{ConnectOptions, Greeting, greet};
use batchkv_client::internal::pipelined_request::NoRequest;
use batchkv_protocol::control::THREAD_TIMES_SETTING;
use batchkv_telemetry::ThreadTimes;

use crate::common::Server;

async fn thread_times(greeting: Greeting) -> Option<ThreadTimes> {
    let (connection, io_task) = greeting.into_connection::<NoRequest>();
    tokio::spawn(io_task);
    let status = connection.detailed_status().await.unwrap().unwrap();
    let mut settings = status.settings.iter();
    let (_, text) = settings.find(|(name, _)| name == THREAD_TIMES_SETTING)?;
    Some(ThreadTimes::from_text(text))
}

#[tokio::test]
async fn a_member_names_its_consensus_thread_and_its_main_thread() {
    let server = Server::start(&["--cluster", "--bootstrap", "--replicas=1", "--threads=3"]);
    let address = server.address.to_string();
    let options = ConnectOptions {
        status: true,
        ..ConnectOptions::default()
    };
    let greeting = greet(
        &address,
        &ConnectOptions {
            thread_times: true,
            ..options.clone()
        },
    )
    .await
    .unwrap();
    let times = thread_times(greeting).await.unwrap();
    let counts = ["consensus-", "main", "server-"].map(|name| times.cpu_secs(name).len());
    assert_eq!(counts, [1, 1, 3], "{times}");
    let greeting = greet(&address, &options).await.unwrap();
    assert_eq!(thread_times(greeting).await, None);
}

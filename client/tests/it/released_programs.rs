//! Programs that were written against earlier versions of the library. They must compile and run as they are: change the
//! library, not this file.

use batchkv_fakes::server as fake_server;

/// The example `hello` of commits 7d9f272 and f114f96.
mod hello {
    use batchkv_client::{Batch, Client, Options, Outcome};
    use std::error::Error;

    pub(super) async fn run(hosts: &str) -> Result<Vec<String>, Box<dyn Error>> {
        let hosts: Vec<&str> = hosts.split(',').collect();
        let client = Client::connect(&hosts, Options::default()).await?;

        let mut puts = Batch::new();
        puts.put(b"apple", b"red")?
            .put(b"pear", b"green")?
            .put(b"plum", b"blue")?;
        let mut shown = show("put", &client, puts).await?;

        let mut reads = Batch::new();
        reads.get(b"apple")?.delete(b"plum")?.get(b"plum")?;
        shown.extend(show("read", &client, reads).await?);

        for (host, counts) in hosts.iter().zip(client.close().await?) {
            let executed = counts.served.executed();
            shown.push(format!("{host} executed {executed} operations"));
        }
        Ok(shown)
    }

    async fn show(
        what: &str,
        client: &Client,
        batch: Batch,
    ) -> Result<Vec<String>, Box<dyn Error>> {
        let answers = client.execute(batch).await;
        let mut shown = Vec::new();
        for (index, outcome) in answers.iter().enumerate() {
            shown.push(match outcome {
                Outcome::Value(value) => format!("{what} {index}: {}", value.escape_ascii()),
                other => format!("{what} {index}: {other:?}"),
            });
        }
        match answers.lost() {
            Some(cause) => Err(cause.to_string().into()),
            None => Ok(shown),
        }
    }
}

#[tokio::test]
async fn a_program_with_batches() {
    let host = fake_server::start(0, 1);
    let shown = hello::run(&host).await.unwrap();
    assert_eq!(
        shown[3..5],
        ["read 0: red", "read 1: Deleted { existed: true }"]
    );
    assert_eq!(shown[6], format!("{host} executed 6 operations"));
}

/// A request that writes itself, over connections of its own: f114f96.
mod echo {
    use batchkv_client::connect::{ConnectOptions, greet};
    use batchkv_client::exchange::{Exchange, Lost};
    use batchkv_client::kind::{OperationKind, WrongKind};
    use batchkv_client::lines::{Keeper, Lines};
    use batchkv_client::protocol::{Answer, PartitionMap, RequestWriter};
    use batchkv_client::routes::Routes;
    use std::num::NonZeroUsize;
    use std::sync::Arc;
    use tokio::sync::oneshot;

    const OPERATIONS: usize = 100;

    /// Puts a key, then gets it, again and again.
    struct Echo {
        map: PartitionMap,
        values: usize,
        done: oneshot::Sender<Result<usize, Lost>>,
    }

    impl Exchange for Echo {
        fn operations(&self) -> usize {
            OPERATIONS
        }

        fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool {
            let partition = self.map.partition_of(b"k");
            if index % 2 == 1 {
                return frame.get(partition, 1, b"k");
            }
            let room = frame.put(partition, 1, b"k", 100);
            room.map(|room| room.fill(index as u8)).is_some()
        }

        fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), WrongKind> {
            let kind = [OperationKind::Put, OperationKind::Get][index % 2];
            kind.check(&answer)?;
            if let Answer::Value(value) = answer {
                assert_eq!(value, [index as u8 - 1; 100]);
                self.values += 1;
            }
            Ok(())
        }

        fn answered(&mut self, _operations: usize) {}

        fn ended(self, outcome: Result<(), Lost>) {
            let _ = self.done.send(outcome.map(|()| self.values));
        }
    }

    pub(super) async fn run(host: &str) -> usize {
        let options = ConnectOptions::default();
        let greeting = greet(host, &options).await.unwrap();
        let routes = Arc::new(Routes::new(greeting.map()));
        let spawn = |keeper: Keeper<Echo>| drop(tokio::spawn(keeper.keep()));
        let lines = Lines::new(options, NonZeroUsize::MIN, false, routes, spawn);
        lines.start(host, vec![Some(greeting)]);
        let connection = lines.standing(0, 0).unwrap();
        let (done, outcome) = oneshot::channel();
        connection.submit(Echo {
            map: connection.map().clone(),
            values: 0,
            done,
        });
        let values = outcome.await.unwrap().unwrap();
        lines.close().await.unwrap();
        values
    }
}

#[tokio::test]
async fn a_request_that_writes_itself() {
    assert_eq!(echo::run(&fake_server::start(0, 1)).await, 50);
}

#[test]
fn the_rules_for_resent_groups() {
    use batchkv_client::cluster::pauses::Pauses;
    use batchkv_client::cluster::stream::{NUMBERS_AHEAD_MAX, Stream};
    use batchkv_client::cluster::verdict::{Fate, Next};
    use batchkv_client::protocol::Refusal;

    let mut stream = Stream::new(7);
    let number = stream.take().unwrap();
    assert!(stream.sequence(number).floor < NUMBERS_AHEAD_MAX);
    stream.settle(number);
    let mut pauses = Pauses::default();
    pauses.grow();
    assert!(pauses.drawn() <= pauses.longest());
    let mut fate = Fate::default();
    match fate.refused(Refusal::StreamExpired) {
        Some(Next::Anew) => {}
        Some(Next::Done | Next::Again(_) | Next::Unknown) | None => panic!("a new stream"),
        #[allow(unreachable_patterns)]
        _ => panic!("no other case was known"),
    }
}

#[test]
#[allow(unused_imports)]
fn other_names() {
    use batchkv_client::exchange::NoExchange as _;
    use batchkv_client::exchange::OperationKind as _;
    use batchkv_client::exchange::WrongKind as _;
    use batchkv_client::group::Grouping as _;
    use batchkv_client::hosts::check_hosts as _;
    use batchkv_client::protocol::Answers as _;
    use batchkv_client::protocol::KeptAnswers as _;
    use batchkv_client::protocol::KeptCursor as _;
    use batchkv_client::protocol::LiveMap as _;
    use batchkv_client::protocol::Seen as _;
    use batchkv_client::protocol::live::LiveMap as _;
    use batchkv_client::protocol::map::Ownership as _;
    use batchkv_client::protocol::options::Sequence as _;
    use batchkv_client::protocol::placement as _;
    use batchkv_client::protocol::placement::placement as _;
    use batchkv_client::pump::Pump as _;
    use batchkv_client::system::SystemLimit as _;
}

/// Names of b2cc451.
#[test]
fn earlier_methods() {
    use batchkv_client::routing_table::RoutingTable;
    use batchkv_store::Movable as _;

    let _ = (RoutingTable::news, RoutingTable::more_than);
    let _ = batchkv_client::protocol::RequestWriter::open_stream;
    let _ = batchkv_store::Partitioned::export;
}

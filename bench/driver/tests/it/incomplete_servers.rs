//! Servers with missing reports or wrong clocks: a check without data never counts as passed.

use crate::harness::{SMALL, Scratch, client, reasons};
use batchkv_client::protocol::control::FEATURE_STATUS;
use batchkv_client::protocol::frame::{self, Kind};
use batchkv_client::protocol::{Control, FullStatus, Status};
use batchkv_fakes::server as fake_server;
use batchkv_report::measurement::clock_offset::READINGS;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A run on a server; exit status and summary.
fn measured(name: &str, address: &str) -> (i32, serde_json::Value) {
    let scratch = Scratch::new(name);
    let output = scratch.path().display();
    let (code, _, _) = client(&format!("--hosts {address} {SMALL} --output {output}"));
    (code, scratch.summary(""))
}

/// A run on a server that reports its counters or closes the connection instead; exit status and summary.
fn run(name: &str, tells_counts: bool) -> (i32, serde_json::Value) {
    let store = fake_server::Store::default();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = fake_server::start_with(listener, move |mut peer| {
        peer.greet(fake_server::hello(0, 1))?;
        while let Some(body) = peer.frame()? {
            if frame::kind(&body).unwrap() == Kind::Control && !tells_counts {
                break;
            }
            peer.respond(&body, &store)?;
        }
        Ok(())
    });
    measured(name, &address)
}

#[test]
#[ignore = "full tier"]
fn missing_server_counts_are_no_proof() {
    let (code, summary) = run("counts", false);
    let told = reasons(&summary, "counts-not-told");
    assert_eq!((code, told.len()), (1, 1), "{summary}");
    // The reason names the worker that ends first.
    assert!(told[0].contains("connection 0 of worker"), "{told:?}");
    let (_, honest) = run("counts-told", true);
    assert!(reasons(&honest, "counts-not-told").is_empty(), "{honest}");
}

#[test]
fn a_server_without_status_is_not_taken_for_a_machine_of_its_own() {
    let (code, summary) = run("status", true);
    assert_eq!(code, 0, "{summary}");
    assert_eq!(summary["verdict"], "QUALIFIED");
    let unchecked = reasons(&summary, "not-checked").join(" ");
    for rule in ["shared-machine", "clients-limit"] {
        assert!(unchecked.contains(rule), "{rule}: {summary}");
    }
    let checked = summary["checked"].as_array().unwrap();
    let machine = checked.iter().find(|line| line["rule"] == "shared-machine");
    assert_eq!(machine.unwrap()["outcome"], "not-made");
}

/// Exit status and summary of a run. `clock` turns the true time into the server's; at `None` the server closes the connection.
fn run_with_clock(
    name: &str,
    clock: impl Fn(Duration) -> Option<Duration> + Send + Sync + 'static,
) -> (i32, serde_json::Value) {
    let (store, begin) = (fake_server::Store::default(), Instant::now());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = fake_server::start_with(listener, move |mut peer| {
        let asked = peer.frame()?.unwrap();
        let mut hello = fake_server::hello(0, 1);
        if let Control::ClientHello(asked) = Control::decode(&asked).unwrap() {
            hello.features |= asked.features & FEATURE_STATUS;
        }
        peer.say(&Control::ServerHello(hello))?;
        while let Some(body) = peer.frame()? {
            let is_control = frame::kind(&body).unwrap() == Kind::Control;
            if is_control && Control::decode(&body).unwrap() == Control::StatusRequest {
                let Some(elapsed) = clock(begin.elapsed()) else {
                    break;
                };
                let status = Status {
                    unix_nanos: elapsed.as_nanos() as u64,
                    machine: 1,
                    threads_cpu_micros: vec![elapsed.as_micros() as u64 / 2],
                };
                peer.say(&Control::FullStatus(FullStatus {
                    status,
                    ..FullStatus::default()
                }))?;
            } else {
                peer.respond(&body, &store)?;
            }
        }
        Ok(())
    });
    measured(name, &address)
}

#[test]
#[ignore = "full tier"]
fn a_server_that_restarts_after_a_step_of_the_wall_clock_has_no_wrong_rate() {
    let requests = AtomicUsize::new(0);
    // The first comparison of the clocks takes at most READINGS requests.
    let (code, summary) = run_with_clock("restarted", move |time| {
        match requests.fetch_add(1, Ordering::Relaxed) {
            ..READINGS => Some(time),
            READINGS => None,
            _ => Some(time + Duration::from_secs(10)),
        }
    });
    assert_eq!(code, 0, "{summary}");
}

/// A client whose clock runs at half speed sees all other clocks run at double speed.
#[test]
#[ignore = "full tier"]
fn clocks_of_other_speeds_are_found() {
    for (name, speed) in [("double", 2.0), ("half", 0.5)] {
        let (code, summary) = run_with_clock(name, move |time| Some(time.mul_f64(speed)));
        assert_eq!(code, 1, "{summary}");
        assert_eq!(reasons(&summary, "clock-rates").len(), 1, "{summary}");
    }
    let (code, honest) = run_with_clock("right", Some);
    assert_eq!(code, 0, "{honest}");
    // The server reports another machine, but listens on this one.
    let unchecked = reasons(&honest, "not-checked").join(" ");
    assert!(unchecked.contains("shared-machine"), "{honest}");
    assert!(reasons(&honest, "clock-rates").is_empty(), "{honest}");
}

#[test]
#[ignore = "full tier"]
fn all_connections_of_a_run_are_one_clients_and_another_run_is_another_client() {
    let (store, (told, ids)) = (fake_server::Store::default(), mpsc::channel());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = fake_server::start_with(listener, move |mut peer| {
        told.send(peer.take_hello()?.client_id).unwrap();
        peer.say_hello(fake_server::hello(0, 1))?;
        while let Some(body) = peer.frame()? {
            peer.respond(&body, &store)?;
        }
        Ok(())
    });
    let clients = [(); 2].map(|()| {
        let (code, _, said) = client(&format!("--hosts {address} {SMALL} --connections 2"));
        assert_eq!(code, 0, "{said}");
        let ids: Vec<[u8; 16]> = ids.try_iter().collect();
        // The connections for operations, and the one for status requests.
        assert_eq!(ids, [ids[0]; 3]);
        ids[0]
    });
    assert_ne!(clients[0], clients[1]);
}

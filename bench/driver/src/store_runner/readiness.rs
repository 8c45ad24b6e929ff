//! Waits until a store answers, and says why it does not.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::bail;
use batchkv_cli::listen_address::address_unless_public;
use batchkv_security::Credentials;
use batchkv_targets::{Diagnosis, Occasion, StoreAddress, Target};
use batchkv_telemetry::{Descendants, listening_addresses};
use tokio::time::{sleep, timeout};

use crate::command::args::RunStoreArgs;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// After this time the user learns why the run has not begun.
const NOTICE_TIME: Duration = Duration::from_secs(3);
/// The first probe waits this long for a reply. After each silence the next probe waits twice as long, for a slow store.
const SILENCE_TIME_MIN: Duration = Duration::from_millis(1500);
/// Shorter than the target's own time limit, whose message suspects a wrong port.
const CHECK_TIME: Duration = Duration::from_millis(2500);
/// A port for metrics or debugging may open after the main one. So a node with a public address is checked again after this time.
const LATE_PORTS_TIME: Duration = Duration::from_secs(1);
const CURE: &str = "make it listen on the {address} and {port} of its command";

/// A store that has ended leaves this much time for the probe that was under way.
pub(super) const LAST_PROBE_TIME: Duration = Duration::from_millis(200);

/// The explanation of a probe that had no reply, and that may also have ended the store.
#[derive(Default)]
pub(super) struct LastBreach {
    pub(super) text: Option<String>,
    /// Whether the store has answered on its first connection. The later probes then only meet the consequences.
    is_final: bool,
}

/// Waits for any reply to a get. If the reply is wrong, the client explains that. With `only_listens`, a connection is enough.
///
/// # Errors
/// When the store has not answered within `ready_secs`, or strangers can reach it.
pub(super) async fn wait(
    args: &RunStoreArgs,
    last_breach: &RefCell<LastBreach>,
    notify: fn(&str),
) -> anyhow::Result<()> {
    let address = &args.target;
    let limit_secs = args.ready_secs;
    let noun = args.noun();
    let began = Instant::now();
    let mut has_notified = false;
    let mut silence_time = SILENCE_TIME_MIN;
    let mut probed = began;
    while let Some(fault) = obstacle(address, args.only_listens, silence_time, last_breach).await? {
        if probed.elapsed() >= silence_time {
            let left = Duration::from_secs(limit_secs.into()).saturating_sub(began.elapsed());
            silence_time = (2 * silence_time).min(left).max(SILENCE_TIME_MIN);
        }
        if began.elapsed().as_secs() >= limit_secs.into() {
            // The launcher's store_files.py looks for the first words.
            bail!(
                "the {noun} did not answer at {address} within {limit_secs} s (ready-secs): {}",
                cause(address, &fault, &last_breach.borrow())?
            );
        }
        if began.elapsed() > NOTICE_TIME && !has_notified {
            has_notified = true;
            notify(&format!(
                "waiting up to {limit_secs} s for {address}: {}",
                cause(address, &fault, &last_breach.borrow())?
            ));
        }
        sleep(RETRY_PAUSE).await;
        probed = Instant::now();
    }
    if args.allow_public {
        return Ok(());
    }
    check_private(args.noun())?;
    if address_unless_public("0.0.0.0:0", Some("")).is_err() {
        sleep(LATE_PORTS_TIME).await;
        check_private(args.noun())?;
    }
    Ok(())
}

/// # Errors
/// When strangers can reach a port of the store. It has no password, so they could use it.
fn check_private(noun: &str) -> anyhow::Result<()> {
    let cure = "make it listen only on its {address}, or add --allow-public";
    for listener in listening_addresses(&Descendants::now()?.ids) {
        if let Err(reason) = address_unless_public(&listener.to_string(), Some(cure)) {
            bail!("the {noun} listens on {listener}: {reason}");
        }
    }
    Ok(())
}

/// The reason why the store is not ready; `None` if it is.
async fn obstacle(
    address: &StoreAddress,
    only_listens: bool,
    silence_time: Duration,
    last_breach: &RefCell<LastBreach>,
) -> anyhow::Result<Option<String>> {
    let target = target(address)?;
    if only_listens {
        let connected = target.connect_member(&target.hosts()[0]).await;
        return Ok(connected.err().map(|it| it.to_string()));
    }
    let occasion = Occasion::Start { silence_time };
    let (text, is_final) = match target.try_contract(occasion, 0, |_| ()).await {
        Diagnosis::NoReply(text) => (text, false),
        Diagnosis::OnlyFirstConnection(text) => (text, true),
        // The store may listen by now, so `check` is not called: its optional commands could end the store.
        Diagnosis::NoConnection => return Ok(Some("it accepts no connection".to_owned())),
        Diagnosis::NotTried => return Ok(target.check().await.err().map(|it| it.to_string())),
        _ => return Ok(None),
    };
    let fault = breach_text(&text);
    if !last_breach.borrow().is_final {
        let text = Some(text);
        last_breach.replace(LastBreach { text, is_final });
    }
    Ok(Some(fault))
}

fn breach_text(explanation: &str) -> String {
    format!("it does not answer as it must.\n{explanation}")
}

/// # Errors
/// When the store does not answer any more.
pub(super) async fn check_again(address: &StoreAddress) -> anyhow::Result<()> {
    match timeout(CHECK_TIME, target(address)?.ping()).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(fault)) => bail!("the store no longer answers at {address}: {fault}"),
        Err(_) => bail!("the store hangs: it did not answer at {address} within {CHECK_TIME:?}"),
    }
}

pub(super) fn target(address: &StoreAddress) -> anyhow::Result<Target> {
    Target::new(address, &[], Credentials::default()).map_err(anyhow::Error::msg)
}

fn cause(address: &StoreAddress, fault: &str, last_breach: &LastBreach) -> anyhow::Result<String> {
    if let Some(text) = last_breach.text.as_ref().filter(|_| last_breach.is_final) {
        return Ok(breach_text(text));
    }
    let listeners = listening_addresses(&Descendants::now()?.ids);
    let url = address.to_string();
    let is_meant = |it: &std::net::SocketAddr| {
        url.ends_with(&format!("/{it}"))
            || (it.ip().is_unspecified() && url.ends_with(&format!(":{}", it.port())))
    };
    if listeners.iter().any(is_meant) {
        return Ok(fault.to_owned());
    }
    if listeners.is_empty() {
        return Ok(format!(
            "it listens on no port; {CURE}, or raise ready-secs if it needs longer to start"
        ));
    }
    let listeners: Vec<String> = listeners.iter().map(ToString::to_string).collect();
    Ok(format!(
        "it listens on {} instead; {CURE}",
        listeners.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::thread;

    use super::*;

    fn args(address: &str, ready_secs: u32) -> RunStoreArgs {
        RunStoreArgs {
            target: address.parse().unwrap(),
            ready_secs,
            resources_file: "".into(),
            scratch: "".into(),
            only_listens: false,
            allow_public: false,
            bridge: false,
            recheck_store: false,
            command: Vec::new(),
        }
    }

    fn answer_after(pause: Duration, mut stream: TcpStream) -> io::Result<()> {
        while stream.read(&mut [0; 1024])? > 0 {
            thread::sleep(pause);
            stream.write_all(b"$-1\r\n")?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "current_thread")]
    #[ignore = "full tier"]
    async fn a_store_that_is_slower_than_the_first_probe_becomes_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("redis://{}", listener.local_addr().unwrap());
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                thread::spawn(|| {
                    answer_after(SILENCE_TIME_MIN + Duration::from_millis(200), stream)
                });
            }
        });
        let last_breach = RefCell::default();
        let ready = wait(&args(&address, 120), &last_breach, |_| ()).await;
        ready.unwrap();
    }

    #[tokio::test(flavor = "current_thread")]
    #[ignore = "full tier"]
    async fn later_probes_do_not_hide_that_a_store_serves_only_its_first_connection() {
        for closes_its_port in [false, true] {
            // On 127.0.0.1, another test could listen on the port after this one has closed it.
            let listener = TcpListener::bind("127.83.72.2:0").unwrap();
            let address = format!("redis://{}", listener.local_addr().unwrap());
            let _open_port = (!closes_its_port).then(|| listener.try_clone().unwrap());
            thread::spawn(move || {
                let (stream, _) = listener.accept()?;
                drop(listener);
                answer_after(Duration::ZERO, stream)
            });
            let last_breach = RefCell::default();
            let ready = wait(&args(&address, 2), &last_breach, |_| ()).await;
            let text = ready.unwrap_err().to_string();
            assert!(text.contains("accepts only one connection"), "{text}");
        }
    }
}

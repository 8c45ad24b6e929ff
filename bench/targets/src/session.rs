//! Serves a connection of the driver: answers its hello, and then relays its operations or answers its status requests.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use batchkv_protocol::control::FEATURE_STATUS;
use batchkv_protocol::{Control, Counters, DetailedStatus, FullStatus, PartitionMap, Status};
use tokio::time::{Instant, sleep_until, timeout};

use crate::access::{FAILOVER_TIME, REOPEN_PAUSE, StoreAccess};
use crate::contents::{CONTENTS_TIME_MAX, Contents};
use crate::pipe::DriverLink;
use crate::relay::{LastRefusal, Pause, Relay, StoreConnection};
use crate::store::{Fault, Removed, StoreProtocol, StoreStatus};

/// Time for the operations under way at a redirect. The driver waits a little longer for an answer.
const REDIRECT_TIME: Duration = Duration::from_secs(20);
/// The same for operations that a member has refused. A search that fails ends earlier, and says more.
const RESEND_TIME: Duration = FAILOVER_TIME.saturating_add(Duration::from_secs(2));
/// Time for a server that the store no longer names to give its last replies.
const LEAVE_TIME: Duration = Duration::from_secs(2);
/// If it has held up all answers for this long, it hangs and gets no more time.
const HANG_TIME: Duration = Duration::from_millis(500);
/// A relay gives up after this many connections in a row that were lost with operations, and without any answer.
/// A store that hangs up at random loses a few in a row, if it does so while the relay still sends a long pipeline.
const FRUITLESS_CONNECTIONS_MAX: u32 = 20;

/// The state that a target shares with its connections.
pub(crate) struct TargetState {
    pub(crate) access: StoreAccess,
    /// 0 without shards.
    shard: usize,
    pub(crate) last_refusal: LastRefusal,
    /// The records that the store had removed when it was first asked, and when it was last asked.
    removed: Mutex<Option<[Removed; 2]>>,
    /// Whether the store has moved keys. Its first servers then count only a part of the operations.
    pub(crate) has_moved_keys: AtomicBool,
    /// See [`Target::idle_closes`](crate::Target::idle_closes).
    pub(crate) idle_closes: AtomicU64,
}

impl TargetState {
    pub(crate) fn new(access: StoreAccess, shard: usize) -> Self {
        Self {
            access,
            shard,
            last_refusal: LastRefusal::default(),
            removed: Mutex::new(None),
            has_moved_keys: AtomicBool::new(false),
            idle_closes: AtomicU64::new(0),
        }
    }

    pub(crate) fn removed(&self) -> MutexGuard<'_, Option<[Removed; 2]>> {
        let removed = self.removed.lock();
        removed.expect("nothing panics while it holds the lock")
    }

    fn note(&self, removed: Removed) {
        let mut known = self.removed();
        let first = known.map_or(removed, |[first, _]| first);
        *known = Some([first, removed]);
    }
}

/// See [`Target::check`](crate::Target::check).
pub(crate) async fn check<P: StoreProtocol>(
    target: Arc<TargetState>,
) -> Result<Vec<String>, Fault> {
    let mut first = target.access.open_or_search::<P>().await?.swap_remove(0);
    let host = first.stream.host.clone();
    let checks = first
        .protocol
        .warnings(target.access.run(), &mut first.stream);
    let mut warnings = target.access.in_time::<P, _>(&host, checks).await?;
    let options = &target.access.options;
    if options.effective() != options.of_protocol {
        warnings.push("The options multi and mget have no effect beside serial.".to_owned());
    }
    let has_named_servers = !first.protocol.servers().is_empty();
    if has_named_servers && target.access.run().shards.is_some() {
        return Err(Fault::new(
            "it names the servers of its keys itself, so it is no independent shard: leave out --shards",
        ));
    }
    if !has_named_servers && !target.access.is_direct() && target.access.endpoint.hosts.len() > 1 {
        warnings.push(format!(
            "All operations go to {host}; the other addresses serve only a failover. If the servers are independent, --shards \
             spreads the keys over them."
        ));
    }
    Ok(warnings)
}

/// See [`Target::contents`](crate::Target::contents). It has connections of its own, because a store may hang up at the question.
pub(crate) async fn contents<P: StoreProtocol>(
    target: Arc<TargetState>,
) -> Result<Contents, Fault> {
    let mut servers = Vec::new();
    for mut server in target.access.open_or_search::<P>().await? {
        let question = server.protocol.contents(&mut server.stream);
        let Ok(answer) = timeout(CONTENTS_TIME_MAX, question).await else {
            let secs = CONTENTS_TIME_MAX.as_secs();
            return Err(Fault::new(format!("no answer within {secs} s")));
        };
        servers.push(answer?);
    }
    Ok(Contents::of_servers(servers))
}

/// See [`Target::connect`](crate::Target::connect).
pub(crate) async fn serve<P: StoreProtocol>(
    target: Arc<TargetState>,
    driver: DriverLink,
    client_id: [u8; 16],
) {
    let Err(fault) = converse::<P>(&target, &driver, client_id).await;
    driver.fail(&fault);
}

/// Serves a connection until it fails, or the driver drops it. One that may ask for the status has no operations.
async fn converse<P: StoreProtocol>(
    target: &TargetState,
    driver: &DriverLink,
    client_id: [u8; 16],
) -> Result<Infallible, Fault> {
    let offered = driver.take_hello(client_id).await?;
    let access = &target.access;
    let stores = access.open_or_search::<P>().await?;
    let single = PartitionMap::fixed(1, 1).expect("one server can own one partition");
    let map = target.access.run().shards.as_ref().unwrap_or(&single);
    driver.say_hello(
        offered,
        map,
        target.shard as u32,
        stores[0].protocol.threads(),
    );
    match offered & FEATURE_STATUS {
        0 => relay(target, Relay::new(driver, stores, &target.last_refusal)).await,
        _ => send_status(target, driver, stores).await,
    }
}

/// Relays operations. After a lost connection it goes on, as long as the store does.
async fn relay<P: StoreProtocol>(
    target: &TargetState,
    mut relay: Relay<'_, P>,
) -> Result<Infallible, Fault> {
    let access = &target.access;
    let mut fruitless_connections = 0;
    loop {
        let answered = relay.answered();
        let connected = Instant::now();
        let Err(fault) = relay_until_pause(target, &mut relay).await else {
            continue;
        };
        let is_loss = fault.is_loss;
        let fault = relay.locate(fault);
        let fails_over = access.endpoint.fails_over();
        let was_idle = relay.is_idle();
        let has_answered = relay.answered() > answered;
        // During a failover, all servers may fail operations for a while.
        if has_answered || fails_over {
            fruitless_connections = 0;
        } else if !was_idle {
            fruitless_connections += 1;
        }
        if !is_loss || fruitless_connections == FRUITLESS_CONNECTIONS_MAX {
            return Err(fault);
        }
        let lost = relay.host().to_owned();
        relay.leave_unsettled(&fault);
        if !has_answered {
            // Without a pause, a store that closes each connection at once would make this loop spin.
            sleep_until(connected + REOPEN_PAUSE).await;
        }
        if fails_over {
            // A healthy member may close an idle connection, and keeps the client.
            let lost = if was_idle { "" } else { &lost };
            relay.resume(access.reopen(lost).await?);
            continue;
        }
        // The user needs the first fault, which has also caused a failure to connect again.
        relay.resume(access.open().await.or(Err(fault))?);
        let idle_closes = u64::from(was_idle);
        target.idle_closes.fetch_add(idle_closes, Ordering::Relaxed);
    }
}

/// Relays operations until the next pause, and follows the keys if the store has moved some.
async fn relay_until_pause<P: StoreProtocol>(
    target: &TargetState,
    relay: &mut Relay<'_, P>,
) -> Result<(), Fault> {
    let access = &target.access;
    let servers = relay.servers().to_vec();
    if relay.changes_members() {
        return relay_to_member(access, relay).await;
    }
    let (pause, mut newer) = tokio::select! {
        pause = relay.run() => (pause?, None),
        newer = access.moved::<P>(&servers), if access.endpoint.fails_over() && !servers.is_empty() => (Pause::ServerLeft, Some(newer)),
    };
    let replaced = || Fault::lost("it has another primary now");
    match pause {
        Pause::Redirected => {
            let followed = timeout(REDIRECT_TIME, relay.follow(access, None)).await;
            let secs = REDIRECT_TIME.as_secs();
            followed.map_err(|_| {
                Fault::lost(format!(
                    "it redirected operations, and did not answer them within {secs} s"
                ))
            })??;
        }
        Pause::ServerLeft if !relay.redirects() || relay.stalled_for() > HANG_TIME => {
            return Err(replaced());
        }
        Pause::ServerLeft => {
            if newer.is_none() {
                let moved = timeout(LEAVE_TIME, access.moved::<P>(&servers)).await;
                newer =
                    Some(moved.map_err(|_| Fault::lost("the store has closed the connection"))?);
            }
            let followed = timeout(LEAVE_TIME, relay.follow(access, newer)).await;
            // A new server may not be ready yet. If it stays so, the attempts to reopen say why.
            if followed != Ok(Ok(())) {
                return Err(replaced());
            }
        }
    }
    target.has_moved_keys.store(true, Ordering::Relaxed);
    Ok(())
}

/// Relays operations until the member refuses one for its role, and then takes the refused ones to another member.
async fn relay_to_member<P: StoreProtocol>(
    access: &StoreAccess,
    relay: &mut Relay<'_, P>,
) -> Result<(), Fault> {
    relay.run_on_member(|| access.chosen_host()).await?;
    let followed = timeout(RESEND_TIME, relay.follow(access, None)).await;
    followed.unwrap_or_else(|_| {
        let secs = FAILOVER_TIME.as_secs();
        Err(Fault::new(format!(
            "its members have refused an operation for {secs} s, although they acknowledge other writes"
        )))
    })
}

async fn send_status<P: StoreProtocol>(
    target: &TargetState,
    driver: &DriverLink,
    mut stores: Vec<StoreConnection<P>>,
) -> Result<Infallible, Fault> {
    loop {
        let answer = match driver.control().await? {
            Control::StatusRequest => {
                let machine = target.access.run().machines.get(target.shard).copied();
                Control::DetailedStatus(detailed(status(target, &mut stores).await?, machine))
            }
            Control::CountersRequest => Control::Counters(Counters::default()),
            _ => {
                return Err(Fault::new(
                    "unexpected frame on a connection for the status",
                ));
            }
        };
        driver.say(&answer);
    }
}

/// The status of all servers together.
async fn status<P: StoreProtocol>(
    target: &TargetState,
    stores: &mut [StoreConnection<P>],
) -> Result<StoreStatus, Fault> {
    let (first, others) = stores.split_first_mut().expect("a store has a server");
    let mut sum = first.protocol.status(&mut first.stream).await?;
    for store in others {
        sum.add(store.protocol.status(&mut store.stream).await?);
    }
    if target.access.options.is_serial {
        for (_, operations) in sum
            .settings
            .iter_mut()
            .filter(|(name, _)| name == "operations")
        {
            *operations = "one command at a time on each connection".into();
        }
    }
    if !first.stream.missing.is_empty() {
        let commands = first.stream.missing.join(", ");
        sum.settings.push(("missing commands".into(), commands));
    }
    if target.has_moved_keys.load(Ordering::Relaxed) || target.access.has_changed_host() {
        sum.counters = Counters::default();
    }
    if let Some(removed) = sum.removed {
        target.note(removed);
    }
    Ok(sum)
}

/// The status as a server of batchkv tells it.
fn detailed(status: StoreStatus, machine: Option<u64>) -> DetailedStatus {
    DetailedStatus {
        full: FullStatus {
            status: Status {
                unix_nanos: status.unix_nanos,
                machine: machine.unwrap_or(0),
                threads_cpu_micros: status.threads_cpu_micros,
            },
            ..FullStatus::default()
        },
        counters: status.counters,
        settings: status.settings,
        cluster: None,
    }
}

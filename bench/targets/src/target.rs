//! Another store as the target of the load driver.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use batchkv_protocol::control::FEATURE_STATUS;
use batchkv_protocol::{Control, Counters, DetailedStatus, FullStatus, Status};
use batchkv_security::Credentials;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::access::StoreAccess;
use crate::address::StoreAddress;
use crate::connection::DriverStream;
use crate::relay::{Relay, StoreConnection};
use crate::store::{Fault, Removed, StoreProtocol, StoreStatus};

/// Pause after a connection could not be accepted, which happens when this process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// A store with its address and options. Clones share what is known of the store.
#[derive(Clone)]
pub struct Target(Arc<Shared>);

struct Shared {
    access: StoreAccess,
    /// The records that the store had removed when it was first asked, and when it was last asked.
    removed: Mutex<Option<[Removed; 2]>>,
}

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Target {
    /// The store at `address`. Options are words or `NAME=VALUE`; docs/other-stores.md has them. `credentials` have the
    /// authority that a store with TLS needs.
    ///
    /// # Errors
    /// When the store has no such option.
    pub fn new(
        address: &StoreAddress,
        options: &[String],
        credentials: Credentials,
    ) -> Result<Self, String> {
        (address.kind.check_options)(options)?;
        Ok(Self(Arc::new(Shared {
            access: StoreAccess {
                address: address.clone(),
                options: options.to_vec(),
                credentials,
            },
            removed: Mutex::new(None),
        })))
    }

    /// The options, with commas between.
    #[must_use]
    pub fn options(&self) -> String {
        self.0.access.options.join(",")
    }

    /// Connects to the store and logs in, to find faults early.
    ///
    /// # Errors
    /// When there is no such store, or it does not let this program in.
    pub async fn check(&self) -> Result<(), Fault> {
        (self.0.access.address.kind.check)(self.clone()).await
    }

    /// Listens on a free port of the loopback interface. This runtime serves there the client `client_id`, as a server of
    /// batchkv would do.
    ///
    /// # Errors
    /// When the system gives no port.
    pub async fn serve(&self, client_id: [u8; 16]) -> std::io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn((self.0.access.address.kind.serve)(
            self.clone(),
            listener,
            client_id,
        ));
        Ok(address)
    }

    /// What the store did since it was first asked that makes the figures wrong, as sentences.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let Some([first, last]) = *self.removed() else {
            return Vec::new();
        };
        let mut faults = Vec::new();
        let evicted = last.evicted.saturating_sub(first.evicted);
        if evicted > 0 {
            faults.push(format!(
                "The store must keep all records, but {self} evicted {evicted} of them during the run; give it more memory, or \
                 load fewer --records."
            ));
        }
        let expired = last.expired.saturating_sub(first.expired);
        if expired > 0 {
            faults.push(format!(
                "Records must stay, but in {self} {expired} of them expired during the run, although this client sets no \
                 expiry; stop the store's other clients, or its own limit of age."
            ));
        }
        faults
    }

    fn removed(&self) -> MutexGuard<'_, Option<[Removed; 2]>> {
        let removed = self.0.removed.lock();
        removed.expect("nothing panics while it holds the lock")
    }

    fn note(&self, removed: Removed) {
        let mut known = self.removed();
        let first = known.map_or(removed, |[first, _]| first);
        *known = Some([first, removed]);
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.access.address.fmt(f)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {}", self.options())
    }
}

/// See [`Target::check`].
pub(crate) async fn check<P: StoreProtocol>(target: Target) -> Result<(), Fault> {
    target.0.access.open::<P>().await.map(drop)
}

/// See [`Target::serve`].
pub(crate) async fn serve<P: StoreProtocol>(
    target: Target,
    listener: TcpListener,
    client_id: [u8; 16],
) {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                let target = target.clone();
                tokio::spawn(async move {
                    let mut driver = DriverStream::new(socket);
                    if let Err(fault) = converse::<P>(&target, &mut driver, client_id).await {
                        driver.fail(&fault).await;
                    }
                });
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Serves a connection until the driver closes it. One that may ask for the status has no operations.
async fn converse<P: StoreProtocol>(
    target: &Target,
    driver: &mut DriverStream,
    client_id: [u8; 16],
) -> Result<(), Fault> {
    driver.socket.set_nodelay(true)?;
    let offered = driver.take_hello(client_id).await?;
    let access = &target.0.access;
    let stores = access.open::<P>().await?;
    driver
        .say_hello(offered, stores[0].protocol.threads())
        .await?;
    match offered & FEATURE_STATUS {
        0 => relay(access, Relay::new(driver, stores)).await,
        _ => send_status(target, driver, stores).await,
    }
}

/// Relays operations until the driver closes the connection. If the store loses a server and can go on, so does the relay.
async fn relay<P: StoreProtocol>(
    access: &StoreAccess,
    mut relay: Relay<'_, P>,
) -> Result<(), Fault> {
    loop {
        let (servers, answered) = (relay.servers().to_vec(), relay.answered());
        let ended = tokio::select! {
            ended = relay.run() => ended,
            () = access.moved::<P>(&servers), if access.fails_over() => {
                Err(Fault::lost("it has another primary now"))
            }
        };
        match ended {
            // A server that answers nothing is none to go on with, unless others have named it.
            Err(fault)
                if fault.is_loss
                    && access.fails_over()
                    && (!servers.is_empty() || relay.is_idle() || relay.answered() > answered) =>
            {
                relay.leave_unsettled().await?;
                relay.resume(access.reopen().await?);
            }
            ended => return ended,
        }
    }
}

async fn send_status<P: StoreProtocol>(
    target: &Target,
    driver: &mut DriverStream,
    mut stores: Vec<StoreConnection<P>>,
) -> Result<(), Fault> {
    while let Some(asked) = driver.control().await? {
        let answer = match asked {
            Control::StatusRequest => {
                let mut sum = StoreStatus::default();
                for store in &mut stores {
                    sum.add(store.protocol.status(&mut store.stream).await?);
                }
                target.note(sum.removed);
                Control::DetailedStatus(detailed(sum))
            }
            Control::CountersRequest => Control::Counters(Counters::default()),
            _ => {
                return Err(Fault::new(
                    "unexpected frame on a connection for the status",
                ));
            }
        };
        driver.say(&answer).await?;
    }
    Ok(())
}

/// The status as a server of batchkv tells it. No store tells its machine.
fn detailed(status: StoreStatus) -> DetailedStatus {
    DetailedStatus {
        full: FullStatus::from(Status {
            unix_nanos: status.unix_nanos,
            machine: 0,
            threads_cpu_micros: status.threads_cpu_micros,
        }),
        counters: status.counters,
        settings: status.settings,
        cluster: None,
    }
}

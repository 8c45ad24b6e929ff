//! Connects to a store, and to what is left of it after it has lost a server.

use std::io;
use std::time::Duration;

use batchkv_security::Credentials;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::endpoint::Endpoint;
use crate::relay::StoreConnection;
use crate::store::{Fault, Received, StoreProtocol, StoreStream};

/// Time for a connection to the store and its login. The driver waits for a hello a little longer.
const OPEN_TIME: Duration = Duration::from_secs(3);
/// Time for a store to go on without a server. The driver allows a connection to be silent a little longer.
pub const FAILOVER_TIME: Duration = Duration::from_secs(60);
/// Pause between two attempts to find the server that goes on.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);
/// Pause between two questions whether another server leads.
const WATCH_PAUSE: Duration = Duration::from_millis(500);

/// The address of a store, and what it takes to use it.
pub(crate) struct StoreAccess {
    pub(crate) endpoint: Endpoint,
    pub(crate) options: Vec<String>,
    pub(crate) credentials: Credentials,
}

impl StoreAccess {
    /// Connects to all servers that hold a part of the keys.
    pub(crate) async fn open<P: StoreProtocol>(&self) -> Result<Vec<StoreConnection<P>>, Fault> {
        let first = self.open_first::<P>().await?;
        let servers = first.protocol.servers().to_vec();
        if servers.is_empty() {
            return Ok(vec![first]);
        }
        let mut all = Vec::with_capacity(servers.len());
        for server in &servers {
            all.push(self.open_one(first.protocol.clone(), server).await?);
        }
        Ok(all)
    }

    /// The same after a server was lost, as soon as the store is ready.
    pub(crate) async fn reopen<P: StoreProtocol>(&self) -> Result<Vec<StoreConnection<P>>, Fault> {
        let mut last = Fault::new("");
        let opening = async {
            loop {
                match self.open().await {
                    Ok(stores) => return stores,
                    Err(fault) => last = fault,
                }
                sleep(REOPEN_PAUSE).await;
            }
        };
        let opened = timeout(FAILOVER_TIME, opening).await;
        opened.map_err(|_| {
            let secs = FAILOVER_TIME.as_secs();
            Fault::new(format!(
                "it lost a server, and did not fail over within {secs} s: {last}"
            ))
        })
    }

    /// Completes when the store names other servers than these: one that hangs or is cut off closes no connection.
    pub(crate) async fn moved<P: StoreProtocol>(&self, servers: &[String]) {
        loop {
            sleep(WATCH_PAUSE).await;
            let first = self.open_first::<P>().await;
            if first.is_ok_and(|first| first.protocol.servers() != servers) {
                return;
            }
        }
    }

    /// Connects to the first server of the address that answers.
    async fn open_first<P: StoreProtocol>(&self) -> Result<StoreConnection<P>, Fault> {
        if self.endpoint.has_tls == self.credentials.is_plain() {
            let cure = "TLS needs both the scheme with an s, like rediss://, and the authority of the store's certificate, --tls-ca FILE";
            return Err(Fault::new(cure));
        }
        let protocol = P::new(&self.options).map_err(Fault::new)?;
        let mut opened = Err(Fault::new("its address is empty"));
        for host in &self.endpoint.hosts {
            opened = self.open_one(protocol.clone(), host).await;
            if opened.is_ok() {
                break;
            }
        }
        opened
    }

    async fn open_one<P: StoreProtocol>(
        &self,
        mut protocol: P,
        host: &str,
    ) -> Result<StoreConnection<P>, Fault> {
        let opening = async {
            let socket = TcpStream::connect(host).await;
            let socket = socket.map_err(|error| {
                let cure = "start the store, or correct the address";
                Fault::new(format!("nothing to connect to at {host}: {error}; {cure}"))
            })?;
            socket.set_nodelay(true)?;
            let mut stream = StoreStream {
                host: host.to_owned(),
                socket: self
                    .credentials
                    .secure(host, socket)
                    .await
                    .map_err(handshake_fault)?,
                received: Received::default(),
            };
            protocol.open(&self.endpoint, &mut stream).await?;
            Ok(StoreConnection::new(stream, protocol))
        };
        let opened = timeout(OPEN_TIME, opening).await;
        let opened = opened.unwrap_or_else(|_| {
            let secs = OPEN_TIME.as_secs();
            Err(Fault::lost(format!("no answer within {secs} s")))
        });
        // Other programs do not answer, or close the connection.
        opened.map_err(|fault| match fault.is_loss {
            true => Fault::new(format!("{fault}: is {host} the port of {}?", P::SCHEME)),
            false => fault,
        })
    }
}

/// The store has answered, so the port is right.
fn handshake_fault(error: io::Error) -> Fault {
    if error.kind() != io::ErrorKind::InvalidData {
        return error.into();
    }
    // TLS 1.2 has no alert of its own for a missing certificate.
    let cure = match error.to_string().contains("HandshakeFailure") {
        true => {
            ": it wants a certificate (--tls-cert and --tls-key), or has no cipher with ECDHE and AEAD"
        }
        false => "",
    };
    Fault::new(format!("TLS failed: {error}{cure}"))
}

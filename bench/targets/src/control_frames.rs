//! The frames between driver and relay that are no operations: the hello, the status, and errors.

use std::future::poll_fn;
use std::task::Poll;

use batchkv_protocol::control::{FEATURE_STATUS, FEATURE_UPDATES, MAGIC, VERSION};
use batchkv_protocol::limits::ERROR_TEXT_BYTES_MAX;
use batchkv_protocol::{Control, ErrorFrame, Hello, PartitionMap, Role, ServerHello, ServerLimits};

use crate::pipe::DriverLink;
use crate::store::Fault;

impl DriverLink {
    /// The next frame, which must not have operations.
    pub(crate) async fn control(&self) -> Result<Control, Fault> {
        poll_fn(|_| {
            let requests = &mut self.lock().requests;
            let Some(body) = requests.body()? else {
                return Poll::Pending;
            };
            let control = Control::decode(body)?;
            requests.consume();
            Poll::Ready(Ok(control))
        })
        .await
    }

    /// Reads the driver's hello. Returns the offered features.
    ///
    /// # Errors
    /// When the peer is not the client `client_id`: other programs of this machine must not use the store by this way.
    pub(crate) async fn take_hello(&self, client_id: [u8; 16]) -> Result<u64, Fault> {
        let control = self.control().await?;
        let hello = Hello::from_control(&control);
        match hello {
            Some(hello) if hello.role == (Role::Client { id: client_id }) => Ok(hello.features),
            _ => Err(Fault::new(
                "this port serves only the client that has opened it",
            )),
        }
    }

    /// Answers the driver's hello as a server of `map` with `threads` threads.
    pub(crate) fn say_hello(
        &self,
        offered: u64,
        map: &PartitionMap,
        server_index: u32,
        threads: u32,
    ) {
        let hello = ServerHello {
            magic: MAGIC,
            version: VERSION,
            // The relay always offers updates. The driver has already refused workloads that this store cannot run.
            features: offered & (FEATURE_STATUS | FEATURE_UPDATES),
            server_index,
            threads,
            limits: ServerLimits::BUILT_IN,
            map_fingerprint: map.fingerprint(),
            partitions: map.partitions().to_vec(),
        };
        self.say(&Control::ServerHello(hello));
    }

    pub(crate) fn say(&self, control: &Control) {
        control.write(&mut self.lock().answers);
    }

    /// Sends the reason of a failure.
    pub(crate) fn fail(&self, fault: &Fault) {
        let mut text = fault.to_string();
        while text.len() > ERROR_TEXT_BYTES_MAX {
            text.pop();
        }
        self.say(&Control::Error(ErrorFrame { text }));
    }
}

//! The driver's end of a connection: the hello, and frames that are no operations.

use std::time::Duration;

use batchkv_protocol::control::{
    FEATURE_DETAILED_STATUS, FEATURE_FULL_STATUS, FEATURE_STATUS, MAGIC, VERSION,
};
use batchkv_protocol::limits::{ERROR_TEXT_BYTES_MAX, FRAME_BYTES};
use batchkv_protocol::{
    Control, ErrorFrame, Hello, PartitionMap, ReceiveBuffer, Role, SendBuffer, ServerHello,
    ServerLimits,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::store::Fault;

/// Time for the driver to read the reason of a failure.
const FAREWELL_TIME: Duration = Duration::from_secs(2);

/// The pipe to the driver, and its buffers.
#[derive(Debug)]
pub(crate) struct DriverStream {
    pub(crate) pipe: DuplexStream,
    pub(crate) requests: ReceiveBuffer,
    pub(crate) answers: SendBuffer,
}

impl DriverStream {
    pub(crate) fn new(pipe: DuplexStream) -> Self {
        Self {
            pipe,
            requests: ReceiveBuffer::default(),
            answers: SendBuffer::default(),
        }
    }

    /// The next frame, which must not have operations; `None` when the driver has closed the connection.
    pub(crate) async fn control(&mut self) -> Result<Option<Control>, Fault> {
        loop {
            if let Some(body) = self.requests.body()? {
                let control = Control::decode(body)?;
                self.requests.consume();
                return Ok(Some(control));
            }
            match self.pipe.read(self.requests.spare()).await? {
                0 => return Ok(None),
                count => self.requests.filled(count),
            }
        }
    }

    /// Reads the driver's hello. Returns the offered features.
    ///
    /// # Errors
    /// When the peer is not the client `client_id`: other programs of this machine must not use the store by this way.
    pub(crate) async fn take_hello(&mut self, client_id: [u8; 16]) -> Result<u64, Fault> {
        let control = self.control().await?;
        let hello = control.as_ref().and_then(Hello::from_control);
        match hello {
            Some(hello) if hello.role == (Role::Client { id: client_id }) => Ok(hello.features),
            _ => Err(Fault::new(
                "this port serves only the client that has opened it",
            )),
        }
    }

    /// Answers the driver's hello as a server of `map` with `threads` threads.
    pub(crate) async fn say_hello(
        &mut self,
        offered: u64,
        map: &PartitionMap,
        server_index: u32,
        threads: u32,
    ) -> Result<(), Fault> {
        let hello = ServerHello {
            magic: MAGIC,
            version: VERSION,
            features: offered & (FEATURE_STATUS | FEATURE_FULL_STATUS | FEATURE_DETAILED_STATUS),
            server_index,
            threads,
            limits: ServerLimits::BUILT_IN,
            map_fingerprint: map.fingerprint(),
            partitions: map.partitions().to_vec(),
        };
        self.say(&Control::ServerHello(hello)).await
    }

    pub(crate) async fn say(&mut self, control: &Control) -> Result<(), Fault> {
        control.write(&mut self.answers);
        self.flush().await
    }

    /// Sends all answers. The driver always reads.
    pub(crate) async fn flush(&mut self) -> Result<(), Fault> {
        let pending = self.answers.pending();
        let count = pending.len();
        self.pipe.write_all(pending).await?;
        self.answers.sent(count);
        Ok(())
    }

    /// Sends what is pending and the reason of a failure, and closes the connection when the driver has read them.
    pub(crate) async fn fail(mut self, fault: &Fault) {
        let mut text = fault.to_string();
        while text.len() > ERROR_TEXT_BYTES_MAX {
            text.pop();
        }
        let farewell = async {
            self.say(&Control::Error(ErrorFrame { text })).await?;
            self.pipe.shutdown().await?;
            // On a socket of `Target::serve`, unread input would make the system discard the last frame.
            let mut discarded = vec![0; FRAME_BYTES];
            while self.pipe.read(&mut discarded).await? > 0 {}
            Ok::<_, Fault>(())
        };
        // A driver that is gone needs no reason.
        let _ = timeout(FAREWELL_TIME, farewell).await;
    }
}

//! An operator's connection to one server: it sends a request and reads the answer.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use batchkv_cli::credentials::credentials;
use batchkv_protocol::control::{
    FEATURE_CLUSTER, FEATURE_STATUS, FEATURE_STORE_STATE, FEATURE_UPDATES,
};
use batchkv_protocol::{
    Control, DetailedStatus, Hello, Login, OperatorAnswer, OperatorRequest, ReceiveBuffer, Role,
    SendBuffer,
};
use batchkv_security::BlockingStream;

/// The time limit for connecting to one address of a server.
const CONNECT_TIME: Duration = Duration::from_secs(4);
/// The time limit for each answer: the transfer of a leadership takes a few elections at worst.
const ANSWER_TIME: Duration = Duration::from_secs(15);
const FEATURES: u64 = FEATURE_CLUSTER | FEATURE_UPDATES | FEATURE_STATUS | FEATURE_STORE_STATE;

/// An open connection after its handshake.
pub(crate) struct AdminConnection {
    address: String,
    stream: BlockingStream,
    receive: ReceiveBuffer,
}

/// Connects to the first of `hosts` that answers as a member of a cluster.
///
/// # Errors
/// The reason for each host, if none answers.
pub(crate) fn to_any(hosts: &[String]) -> anyhow::Result<AdminConnection> {
    let mut reasons = Vec::new();
    for host in hosts {
        match to(host) {
            Ok(link) => return Ok(link),
            Err(error) => reasons.push(format!("{error:#}")),
        }
    }
    bail!("{}", reasons.join("; "))
}

/// Connects to the server at `address`, `host:port`.
///
/// # Errors
/// When no server answers there, or it is not a member of a cluster.
pub(crate) fn to(address: &str) -> anyhow::Result<AdminConnection> {
    let (link, is_member) = greet(address)?;
    if !is_member {
        bail!(
            "the server at {address} is in no cluster: it was started without --cluster, and has nothing to administer. \
             For a backup, name its data directory: `backup DIR TO`"
        );
    }
    Ok(link)
}

/// A connection to `address`, if a server outside a cluster serves clients there.
pub(crate) fn to_single_server(address: &str) -> Option<AdminConnection> {
    match greet(address) {
        Ok((link, false)) => Some(link),
        _ => None,
    }
}

/// Connects to any server, and returns whether it is a member of a cluster.
fn greet(address: &str) -> anyhow::Result<(AdminConnection, bool)> {
    let nobody = || format!("no batchkv server at {address}");
    let stream = connect(address).with_context(nobody)?;
    stream.set_read_timeout(Some(ANSWER_TIME))?;
    stream.set_write_timeout(Some(ANSWER_TIME))?;
    let credentials = credentials();
    let stream = BlockingStream::connect(stream, address, &credentials).with_context(nobody)?;
    let mut link = AdminConnection {
        address: address.to_owned(),
        stream,
        receive: ReceiveBuffer::default(),
    };
    if let Some(token) = credentials.token() {
        let token = token.to_owned();
        link.send(&Control::Login(Login { token }))?;
    }
    match link.exchange(&Hello::new(Role::Operator, FEATURES).into())? {
        Control::ServerHello(hello) => Ok((link, hello.features & FEATURE_CLUSTER != 0)),
        _ => bail!("no batchkv server at {address}: its answer is not a hello"),
    }
}

fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let mut last = anyhow!("its name has no address");
    for socket_address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket_address, CONNECT_TIME) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

impl AdminConnection {
    /// The server's address, as the caller gave it.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Sends `request` and returns the answer.
    ///
    /// # Errors
    /// When no answer comes.
    pub(crate) fn ask(&mut self, request: OperatorRequest) -> anyhow::Result<OperatorAnswer> {
        match self.exchange(&Control::OperatorRequest(request))? {
            Control::OperatorAnswer(answer) => Ok(answer),
            _ => bail!(
                "{} sent a frame that is not an answer to an operator's request",
                self.address
            ),
        }
    }

    /// The server's settings and state.
    ///
    /// # Errors
    /// When no answer comes.
    pub(crate) fn details(&mut self) -> anyhow::Result<DetailedStatus> {
        match self.exchange(&Control::StatusRequest)? {
            Control::DetailedStatus(status) => Ok(status),
            // A member of 0.1.3 has no details until it is ready.
            Control::FullStatus(status) => Ok(status.into()),
            _ => bail!(
                "{} sent no details of its status: upgrade that server",
                self.address
            ),
        }
    }

    fn send(&mut self, control: &Control) -> anyhow::Result<()> {
        let mut send = SendBuffer::default();
        control.write(&mut send);
        Ok(self.stream.write_all(send.pending())?)
    }

    fn exchange(&mut self, asked: &Control) -> anyhow::Result<Control> {
        let answered = self.send(asked).and_then(|()| self.receive());
        let answered = answered.with_context(|| format!("no answer from {}", self.address))?;
        match answered {
            Control::Error(error) => bail!("{} says: {}", self.address, error.text),
            control => Ok(control),
        }
    }

    fn receive(&mut self) -> anyhow::Result<Control> {
        loop {
            if let Some(body) = self.receive.body()? {
                let control = Control::decode(body)?;
                self.receive.consume();
                return Ok(control);
            }
            match self.stream.read(self.receive.spare())? {
                0 => bail!("it has closed the connection"),
                bytes => self.receive.filled(bytes),
            }
        }
    }
}

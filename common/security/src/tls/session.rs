//! One TLS connection without I/O: received bytes become plain bytes, and plain bytes become sealed ones.

use std::io::{self, Read as _, Write as _};

use rustls::{
    AlertDescription, CertificateError, Connection, Error, ExtendedKeyPurpose, InvalidMessage,
};
use tokio::io::ReadBuf;

use crate::limits::SESSION_BYTES;

/// The state of one connection.
#[derive(Debug)]
pub(crate) struct TlsSession {
    connection: Connection,
    /// Received bytes that follow those whose plain bytes did not fit.
    held: Vec<u8>,
    /// Number of plain bytes whose sealed ones wait to be sent.
    unsent_bytes: usize,
}

/// The peer's first bytes were no TLS.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("it speaks no TLS")]
struct NoTls;

impl TlsSession {
    pub(super) fn new(connection: impl Into<Connection>) -> Self {
        Self {
            connection: connection.into(),
            held: Vec::new(),
            unsent_bytes: 0,
        }
    }

    /// Uses received bytes, and appends the plain ones to `plain` as far as they fit. An empty slice is the end of the
    /// stream. Call this only after [`take`](Self::take) has found nothing.
    pub(crate) fn receive(&mut self, mut sealed: &[u8], plain: &mut ReadBuf<'_>) -> io::Result<()> {
        loop {
            let used = self.connection.read_tls(&mut sealed)?;
            let state = self.connection.process_new_packets();
            let plain_bytes = state.map_err(as_io_error)?.plaintext_bytes_to_read();
            self.take(plain)?;
            if sealed.is_empty() || used == 0 {
                return Ok(());
            }
            if plain_bytes > 0 && plain.remaining() == 0 {
                // rustls refuses to hold many plain bytes.
                self.held = sealed.to_vec();
                return Ok(());
            }
        }
    }

    /// Appends plain bytes that came earlier. Returns `true` when the peer will send nothing more.
    pub(crate) fn take(&mut self, plain: &mut ReadBuf<'_>) -> io::Result<bool> {
        if plain.remaining() == 0 {
            return Ok(false);
        }
        match self.connection.reader().read(plain.initialize_unfilled()) {
            Ok(0) => Ok(true),
            Ok(bytes) => {
                plain.advance(bytes);
                Ok(false)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if !self.held.is_empty() {
                    let held = std::mem::take(&mut self.held);
                    self.receive(&held, plain)?;
                }
                Ok(false)
            }
            // Each protocol above knows whether its last message is whole, so an end without TLS's own is no error.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Seals bytes from the beginning of `plain`, and returns their number. It is 0 while too many sealed bytes wait.
    pub(crate) fn seal(&mut self, plain: &[u8]) -> io::Result<usize> {
        let taken = self.connection.writer().write(plain)?;
        self.unsent_bytes += taken;
        Ok(taken)
    }

    /// Whether sealed bytes wait to be sent.
    pub(crate) fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }

    /// Writes sealed bytes to `out`, as many as it takes at once.
    pub(crate) fn send(&mut self, out: &mut dyn io::Write) -> io::Result<usize> {
        let sent = self.connection.write_tls(out)?;
        self.unsent_bytes = match self.has_unsent() {
            true => self.unsent_bytes.saturating_sub(sent),
            false => 0,
        };
        Ok(sent)
    }

    /// Bytes of memory that the session takes.
    pub(crate) fn held_bytes(&self) -> usize {
        SESSION_BYTES + self.held.len() + self.unsent_bytes
    }

    /// Tells the peer that nothing more will come.
    pub(crate) fn close(&mut self) {
        self.connection.send_close_notify();
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    pub(crate) fn requested_name(&self) -> Option<&str> {
        match &self.connection {
            Connection::Server(connection) => connection.server_name(),
            Connection::Client(_) => None,
        }
    }

    /// Whether the peer has shown a certificate, which was checked.
    pub(crate) fn has_certificate(&self) -> bool {
        self.connection.peer_certificates().is_some()
    }
}

/// Whether the peer's first bytes were no TLS.
pub(crate) fn is_no_tls(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|error| error.is::<NoTls>())
}

fn as_io_error(error: Error) -> io::Error {
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            io::Error::new(io::ErrorKind::InvalidData, NoTls)
        }
        error => io::Error::new(io::ErrorKind::InvalidData, explained(&error)),
    }
}

/// rustls' word for a certificate that may sign others, as `openssl req -x509` makes them.
const AUTHORITY: &str = "CaUsedAsEndEntity";
/// The keys with which ring signs.
pub(super) const KEY_KINDS: &str =
    "allowed are ECDSA P-256 and P-384, Ed25519, and RSA of 2048 to 4096 bits";
pub(super) const NAMELESS: &str = "its certificate has no subjectAltName, and clients ignore the common name: create one that lists the server's names";

/// The error as a part of a sentence about the peer, or about a file.
pub(super) fn explained(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => {
            "it shows no certificate; name one with --tls-cert and --tls-key".to_owned()
        }
        Error::InvalidCertificate(reason) => explained_certificate(reason),
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "it wants a certificate; name one with --tls-cert and --tls-key".to_owned()
            }
            AlertDescription::CertificateExpired => {
                "it refuses this program's certificate, which has expired".to_owned()
            }
            AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError => {
                "it refuses this program's certificate, which its --tls-peer-ca or --tls-ca has not signed"
                    .to_owned()
            }
            AlertDescription::UnsupportedCertificate => {
                "it refuses this program's certificate, which needs the extended key usage clientAuth".to_owned()
            }
            AlertDescription::ProtocolVersion => "it has no TLS 1.3".to_owned(),
            alert => format!("it ends the connection with the TLS alert {alert:?}"),
        },
        Error::General(text) => text.clone(),
        error => error.to_string(),
    }
}

fn explained_certificate(reason: &CertificateError) -> String {
    match reason {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not signed by the authority in --tls-ca".to_owned()
        }
        CertificateError::ExpiredContext { time, not_after } => {
            let seconds = time.as_secs().saturating_sub(not_after.as_secs());
            format!(
                "its certificate expired {} ago: renew it",
                duration(seconds)
            )
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            let seconds = not_before.as_secs().saturating_sub(time.as_secs());
            let wait = duration(seconds);
            format!("its certificate is valid only in {wait}: check the clocks of both machines")
        }
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => NAMELESS.to_owned(),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            // rustls shows names as they are in its types: `DnsName("kv1")`.
            let presented = presented.iter().map(|name| {
                let name = name.split_once('(').map_or(name.as_str(), |(_, name)| name);
                name.trim_matches(['"', ')', '(']).to_owned()
            });
            let presented: Vec<String> = presented.collect();
            let (expected, presented) = (expected.to_str(), presented.join(", "));
            format!("its certificate is for {presented}, and not for {expected}")
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            let usage = match required {
                ExtendedKeyPurpose::ClientAuth => "clientAuth",
                _ => "serverAuth",
            };
            format!("its certificate lacks the extended key usage {usage}: get one that has it")
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            format!("its certificate is signed with SHA-1, with ECDSA and SHA-512, or with an unsupported kind of key: {KEY_KINDS}")
        }
        reason if reason.to_string().contains("UnsupportedCertVersion") => {
            "its certificate has X.509 version 1: create one with extensions, such as subjectAltName".to_owned()
        }
        reason if reason.to_string().contains(AUTHORITY) => {
            "its certificate is a CA's or self-signed: `batchkv-admin certificates` creates one that its CA signs"
                .to_owned()
        }
        reason => format!("its certificate is wrong: {reason}"),
    }
}

fn duration(seconds: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let unit = UNITS.iter().find(|(length, _)| seconds >= 2 * length);
    match unit {
        Some((length, name)) => format!("{} {name}", seconds / length),
        None => format!("{seconds} seconds"),
    }
}

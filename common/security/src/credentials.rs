//! How a program connects to servers: whom it trusts, and who it is.

use std::env;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::access::AccessControl;
use crate::file_error::{FileError, SECRET, read};
use crate::limits::TOKEN_BYTES_MAX;
use crate::stream::SecureStream;
use crate::text_file::{BYTE_ORDER_MARK, decode};
use crate::tls::{ClientSide, TlsSession, is_no_tls};

/// The variable that names the file with a user's token, and the one that has the token itself.
const TOKEN_FILE_VARIABLE: &str = "BATCHKV_TOKEN_FILE";
const TOKEN_VARIABLE: &str = "BATCHKV_TOKEN";

/// The files of a program that connects to servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CredentialFiles {
    /// The certificate of the authority that has signed the servers' certificates; `None`: plain connections.
    pub ca: Option<PathBuf>,
    /// The program's own certificate, which only servers and operators of a cluster have.
    pub certificate: Option<PathBuf>,
    /// The key of `certificate`.
    pub key: Option<PathBuf>,
    /// The user's token. `None`: the file that the variable `BATCHKV_TOKEN_FILE` names, or the token in `BATCHKV_TOKEN`.
    pub token: Option<PathBuf>,
}

/// Whom a program trusts, and who it is. Without any, it makes plain connections and has no token.
#[derive(Clone, Default)]
pub struct Credentials {
    source: Source,
    token: Option<Arc<str>>,
}

#[derive(Clone, Default)]
enum Source {
    /// Plain connections.
    #[default]
    Plain,
    Files(ClientSide),
    /// Those of a server, which may change while it runs.
    Server(AccessControl),
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// When one of them is unusable, or when there are others and no `ca`: a token would cross the network as plain text.
    pub fn load(files: &CredentialFiles) -> Result<Self, FileError> {
        let identity = match (&files.certificate, &files.key) {
            (Some(certificate), Some(key)) => Some((certificate.as_path(), key.as_path())),
            (None, None) => None,
            (Some(one), None) => {
                return Err(FileError::new(one, "name its key, too, with --tls-key"));
            }
            (None, Some(one)) => {
                return Err(FileError::new(
                    one,
                    "name its certificate, too, with --tls-cert",
                ));
            }
        };
        let source = match (&files.ca, identity) {
            (Some(ca), identity) => Source::Files(ClientSide::load(ca, identity)?),
            (None, Some((path, _))) => {
                let reason = "a certificate needs TLS: name the servers' CA with --tls-ca";
                return Err(FileError::new(path, reason));
            }
            (None, None) => Source::Plain,
        };
        let token = match (&source, &files.token) {
            (Source::Plain, Some(path)) => {
                let reason = "this token would cross the network as plain text: name the servers' CA with --tls-ca";
                return Err(FileError::new(path, reason));
            }
            // The variables may be for other servers.
            (Source::Plain, None) => None,
            (_, path) => token(path.as_deref())?,
        };
        Ok(Self { source, token })
    }

    /// The same files for a store that is not batchkv. It may speak TLS 1.2, and its certificate may be self-signed or of X.509
    /// version 1, if the authority has signed it. With `name`, the certificate must have that name instead of the host's, and may
    /// have it as its common name.
    #[must_use]
    pub fn for_other_store(mut self, name: Option<&str>) -> Self {
        if let Source::Files(side) = &mut self.source {
            *side = side.for_other_store(name);
        }
        self
    }

    /// Whether the program connects without TLS.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        matches!(self.source, Source::Plain)
    }

    /// The token with which the program logs in.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// The settings of TLS, and whether the server may have none.
    fn client_side(&self) -> Option<(ClientSide, bool)> {
        match &self.source {
            Source::Plain => None,
            Source::Files(side) => Some((side.clone(), false)),
            Source::Server(access) => access.to_servers(),
        }
    }

    /// Does the TLS handshake over a connected socket, if there is to be one. `address` is `host:port`, or the host alone.
    ///
    /// # Errors
    /// When the server has no TLS, or its certificate is not that of `address`.
    pub async fn secure<S>(&self, address: &str, socket: S) -> io::Result<SecureStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(session) = self.session(address)? else {
            return Ok(SecureStream::plain(socket));
        };
        let mut stream = SecureStream::sealed(socket, session);
        stream.handshake().await.map(|()| stream)
    }

    /// Connects by `dial`, and [secures](Self::secure) the connection.
    ///
    /// # Errors
    /// Those of `dial` and of [`secure`](Self::secure).
    pub async fn connect<S, F>(
        &self,
        address: &str,
        dial: impl Fn() -> F,
    ) -> io::Result<SecureStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = io::Result<S>>,
    {
        let secured = self.secure(address, dial().await?).await;
        let may_be_plain = self
            .client_side()
            .is_some_and(|(_, may_be_plain)| may_be_plain);
        match secured {
            Err(error) if may_be_plain && is_of_plain_server(&error) => {
                Ok(SecureStream::plain(dial().await?))
            }
            secured => secured.map_err(advised),
        }
    }

    /// A new TLS session with a server; `None` for a plain connection.
    pub(crate) fn session(&self, address: &str) -> io::Result<Option<TlsSession>> {
        let side = self.client_side();
        let session = side.map(|(side, _)| side.session(host(address)));
        session.transpose()
    }
}

impl fmt::Debug for Credentials {
    /// Shows no token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match self.source {
            Source::Plain => "plain",
            Source::Files(_) => "tls",
            Source::Server(_) => "tls of a server",
        };
        write!(f, "Credentials({source}, token: {})", self.token.is_some())
    }
}

/// Adds what to do if the server has no TLS.
pub(crate) fn advised(error: io::Error) -> io::Error {
    match is_no_tls(&error) {
        true => {
            let text = "it speaks no TLS: leave out --tls-ca, or start the server with --tls-cert, --tls-key and --tls-ca";
            io::Error::new(io::ErrorKind::InvalidData, text)
        }
        false => error,
    }
}

/// A server without TLS answers a TLS handshake with an error of its own protocol, or closes the connection.
fn is_of_plain_server(error: &io::Error) -> bool {
    let closed = [
        io::ErrorKind::UnexpectedEof,
        io::ErrorKind::ConnectionReset,
        io::ErrorKind::BrokenPipe,
    ];
    is_no_tls(error) || closed.contains(&error.kind())
}

fn host(address: &str) -> &str {
    let host = match address.rsplit_once(':') {
        // An IPv6 address without a port has more colons, and no brackets.
        Some((host, _)) if !host.contains(':') || host.ends_with(']') => host,
        _ => address,
    };
    host.trim_matches(['[', ']'])
}

/// The user's token, from its file or from the environment.
fn token(file: Option<&Path>) -> Result<Option<Arc<str>>, FileError> {
    let named = env::var_os(TOKEN_FILE_VARIABLE).map(PathBuf::from);
    let Some(path) = file.map(Path::to_owned).or(named) else {
        let variable = env::var(TOKEN_VARIABLE).ok();
        return Ok(variable.map(|token| token.trim_start_matches(BYTE_ORDER_MARK).trim().into()));
    };
    let text = decode(&read(&path, SECRET)?)
        .map_err(|fault| FileError::new(&path, format!("this is no token: {fault}")))?;
    let token = text.trim();
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX || token.contains(char::is_whitespace) {
        let reason = format!(
            "this is no token: the file must have one word of up to {TOKEN_BYTES_MAX} bytes, as `batchkv-admin user add` prints it"
        );
        return Err(FileError::new(&path, reason));
    }
    Ok(Some(token.into()))
}

impl AccessControl {
    /// With what this server connects to others of its cluster, and to itself.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        Credentials {
            source: Source::Server(self.clone()),
            token: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn the_host_has_no_port_and_no_brackets() {
        for (address, expected) in [
            ("kv1:8080", "kv1"),
            ("kv1", "kv1"),
            ("[::1]:8080", "::1"),
            ("::1", "::1"),
            ("127.0.0.1:1", "127.0.0.1"),
        ] {
            assert_eq!(host(address), expected);
        }
    }
}

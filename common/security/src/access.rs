//! The one place where a server lets a connection in, whatever its protocol.
//!
//! 1. Without files everybody may do everything, over plain connections.
//! 2. With them a connection must be TLS. A peer that shows a certificate of the cluster's authority is a server of the
//!    cluster, and may do everything. Any other peer may do everything if the server has no users, and otherwise nothing until
//!    it logs in with a token.
//! 3. While the files are optional, plain connections and peers without a token are let in, too. That is for the time in which
//!    the servers of a cluster change one after the other.
//! 4. A connection ends when a reload takes rights from the token that its peer has logged in with.

use std::fmt;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::file_error::FileError;
use crate::limits::{
    FAREWELL_BYTES_MAX, FAREWELL_TIME, HANDSHAKE_BYTES_MAX, HANDSHAKE_TIME_MAX, RELOAD_TIME,
    SESSION_BYTES, TOKEN_BYTES_MAX,
};
use crate::login::TokenGrant;
use crate::rights::Rights;
use crate::server_settings::{ListenerKind, PeerSettings, ServerFiles};
use crate::stream::SecureStream;
use crate::tls::{ClientSide, ServerSide};

/// The first byte of a TLS connection. No other protocol of a server begins with it: it would be the length of a frame that is
/// shorter than any hello, or no word.
const TLS_HANDSHAKE: u8 = 0x16;

/// Decides who may connect. Clones share their state.
#[derive(Clone, Default)]
pub struct AccessControl(Option<Arc<Guard>>);

struct Guard {
    files: ServerFiles,
    peers: PeerSettings,
    /// The files as they were when all of them were last right. Only a change of the users wakes the receivers.
    current: watch::Sender<Arc<ServerSide>>,
    failed_logins: AtomicU64,
}

/// Why a connection is not let in.
#[derive(Debug)]
pub enum Rejected {
    /// The peer has closed the connection without a byte, as programs do that only look whether a port is open.
    Silent,
    /// The peer speaks no TLS. It can be told so over the plain connection.
    Plain(TcpStream),
    /// The handshake failed. The peer was told as far as TLS can tell it.
    Handshake(io::Error),
}

impl Rejected {
    /// The reason for a peer that speaks no TLS.
    pub const PLAIN: &str = "this server speaks TLS only: programs of batchkv need --tls-ca, redis-cli needs --tls and --cacert";
}

impl From<Rejected> for io::Error {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Silent => io::ErrorKind::UnexpectedEof.into(),
            Rejected::Plain(_) => Self::new(io::ErrorKind::InvalidData, "it speaks no TLS"),
            Rejected::Handshake(error) => error,
        }
    }
}

/// A token that belongs to no user, or not to the named one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no user has this token")]
pub struct LoginFailed;

impl fmt::Debug for AccessControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = self.0.as_ref().map(|guard| &guard.files);
        f.debug_tuple("AccessControl").field(&files).finish()
    }
}

impl AccessControl {
    /// Reads the files. `peers` may name files of their own that identify other servers.
    ///
    /// # Errors
    /// When one of the files is unusable, or two do not fit together.
    pub fn load(files: ServerFiles, peers: PeerSettings) -> Result<Self, FileError> {
        let current = watch::Sender::new(Arc::new(ServerSide::load(&files, &peers)?));
        Ok(Self(Some(Arc::new(Guard {
            files,
            peers,
            current,
            failed_logins: AtomicU64::new(0),
        }))))
    }

    /// Reads the files again. New connections use them, and existing ones [may be revoked](PeerAccess::revocation). If a file is
    /// unusable, the server goes on with what it had. But a broken certificate does not keep a removed user's access alive.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn reload(&self) -> Result<(), FileError> {
        let Some(guard) = &self.0 else {
            return Ok(());
        };
        match ServerSide::load(&guard.files, &guard.peers) {
            Ok(read) => guard.replace(read),
            Err(error) => {
                guard.replace(guard.current().with_present_users(&guard.files)?);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Whether the server has a file of users.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|guard| guard.files.users.is_some())
    }

    /// Whether every client needs a token, or a certificate of the cluster.
    #[must_use]
    pub fn requires_login(&self) -> bool {
        self.has_users()
            && self
                .0
                .as_ref()
                .is_some_and(|guard| !guard.files.is_optional)
    }

    /// Reads the files again and again, and reports each new reason why they cannot be used, and each new warning.
    pub async fn keep_current(self, notice: impl Fn(String)) {
        let mut last: Option<FileError> = None;
        while self.0.is_some() {
            sleep(RELOAD_TIME).await;
            let known = self.warnings();
            let error = self.reload().err();
            if let Some(error) = error.as_ref().filter(|error| Some(*error) != last.as_ref()) {
                notice(format!(
                    "{error}. The server keeps using the previous files"
                ));
            }
            last = error;
            for warning in self.warnings().iter().filter(|it| !known.contains(it)) {
                notice(warning.to_string());
            }
        }
    }

    /// Faults of the present files that lock out some clients, and with which the server still runs.
    #[must_use]
    pub fn warnings(&self) -> Vec<FileError> {
        let warnings = |guard: &Arc<Guard>| guard.current().warnings.clone();
        self.0.as_ref().map(warnings).unwrap_or_default()
    }

    /// Does the TLS handshake with a new connection, if there is to be one, and tells what the peer may do.
    ///
    /// # Errors
    /// When the peer is not let in.
    pub async fn admit(
        &self,
        socket: TcpStream,
        kind: ListenerKind,
    ) -> Result<(SecureStream<TcpStream>, PeerAccess), Rejected> {
        let Some(guard) = &self.0 else {
            return Ok((SecureStream::plain(socket), PeerAccess::full()));
        };
        let late = || io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake took too long");
        let mut first = [0];
        let peeked = timeout(HANDSHAKE_TIME_MAX, socket.peek(&mut first)).await;
        let peeked = peeked.unwrap_or_else(|_| Err(late()));
        if peeked.map_err(Rejected::Handshake)? == 0 {
            return Err(Rejected::Silent);
        }
        if first != [TLS_HANDSHAKE] {
            return match guard.files.is_optional {
                true => Ok((SecureStream::plain(socket), PeerAccess::full())),
                false => Err(Rejected::Plain(socket)),
            };
        }
        let current = guard.current();
        let session = current.session(kind).map_err(Rejected::Handshake)?;
        let mut stream = SecureStream::sealed(socket, session);
        let met = timeout(HANDSHAKE_TIME_MAX, stream.handshake()).await;
        if let Err(error) = met.unwrap_or_else(|_| Err(late())) {
            part(stream.into_socket()).await;
            return Err(Rejected::Handshake(error));
        }
        let is_free = guard.files.is_optional || current.users().is_none();
        let is_server = current.has_peer_authority && stream.has_certificate();
        let rights = if is_free || is_server {
            Rights::ALL
        } else {
            Rights::NONE
        };
        Ok((stream, PeerAccess::new(rights, self.clone())))
    }

    /// The present settings for connections to other servers, and whether these may be plain.
    pub(crate) fn to_servers(&self) -> Option<(ClientSide, bool)> {
        let guard = self.0.as_ref()?;
        Some((guard.current().to_servers.clone(), guard.files.is_optional))
    }

    /// Most bytes of memory that [`admit`](Self::admit) takes for a connection; 0 without TLS.
    #[must_use]
    pub fn handshake_bytes_max(&self) -> usize {
        self.0.as_ref().map_or(0, |_| HANDSHAKE_BYTES_MAX)
    }

    /// Bytes of memory that an admitted connection takes while nothing waits in it; 0 without TLS.
    #[must_use]
    pub fn session_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |_| SESSION_BYTES)
    }

    /// The earliest end of the server's certificates, their intermediates and authorities, in seconds since 1970;
    /// `None` without TLS.
    #[must_use]
    pub fn certificate_end(&self) -> Option<u64> {
        Some(self.0.as_ref()?.current().certificate_end)
    }

    /// Number of wrong tokens so far.
    #[must_use]
    pub fn failed_logins(&self) -> u64 {
        let count = |guard: &Arc<Guard>| guard.failed_logins.load(Ordering::Relaxed);
        self.0.as_ref().map_or(0, count)
    }
}

impl Guard {
    fn current(&self) -> Arc<ServerSide> {
        self.current.borrow().clone()
    }

    fn replace(&self, read: ServerSide) {
        self.current.send_if_modified(|current| {
            let have_users_changed = current.users() != read.users();
            *current = Arc::new(read);
            have_users_changed
        });
    }
}

/// Lets a refused peer read what was sent to it: closing with unread input would destroy that.
pub async fn part(mut socket: TcpStream) {
    let farewell = async {
        socket.shutdown().await?;
        let (mut discarded, mut input) = (0, [0; 1024]);
        while discarded < FAREWELL_BYTES_MAX {
            match socket.read(&mut input).await? {
                0 => break,
                bytes => discarded += bytes,
            }
        }
        io::Result::Ok(())
    };
    let _ = timeout(FAREWELL_TIME, farewell).await;
}

/// What a connected peer may do. Each protocol's session has one and asks it.
#[derive(Debug, Clone)]
pub struct PeerAccess {
    rights: Rights,
    /// The rights before any login.
    first_rights: Rights,
    access: AccessControl,
    /// The current login, shared with the future of [`revocation`](Self::revocation).
    watched_login: Option<Arc<Mutex<Option<TokenGrant>>>>,
}

impl PeerAccess {
    /// A peer that may do everything.
    #[must_use]
    pub fn full() -> Self {
        Self::new(Rights::ALL, AccessControl::default())
    }

    fn new(rights: Rights, access: AccessControl) -> Self {
        Self {
            rights,
            first_rights: rights,
            access,
            watched_login: None,
        }
    }

    /// Ready once a reload of the users has taken rights from the peer's login. The caller then closes the connection.
    /// Call it before the first login. A protocol that logs in with each request does not need it.
    pub fn revocation(&mut self) -> impl Future<Output = ()> + use<> {
        let guard = self.access.0.as_ref().filter(|it| it.files.users.is_some());
        let reloads = guard.map(|guard| guard.current.subscribe());
        self.watched_login = guard.map(|_| Arc::default());
        let watched = reloads.zip(self.watched_login.clone());
        async move {
            if let Some((mut reloads, login)) = watched {
                while reloads.changed().await.is_ok() {
                    let login = *login.lock().unwrap_or_else(PoisonError::into_inner);
                    let current = reloads.borrow_and_update().clone();
                    if current
                        .users()
                        .zip(login)
                        .is_some_and(|(users, it)| !users.still_grants(it))
                    {
                        return;
                    }
                }
            }
            pending().await
        }
    }

    fn set_login(&mut self, login: Option<TokenGrant>) {
        self.rights = login.map_or(self.first_rights, |login| login.rights);
        if let Some(watched) = &self.watched_login {
            *watched.lock().unwrap_or_else(PoisonError::into_inner) = login;
        }
    }

    /// The peer's present rights on the store. A user with only the role `metrics` has none, like a peer without a token.
    #[must_use]
    #[inline]
    pub fn rights(&self) -> Rights {
        self.rights.on_store()
    }

    /// Whether the peer has any role.
    #[must_use]
    pub fn may_read_metrics(&self) -> bool {
        self.rights != Rights::NONE
    }

    /// Gives the peer the rights of the user with this token, and this name if one is given. On a server without users every
    /// token is accepted, and changes nothing.
    ///
    /// # Errors
    /// When there is no such user. Let the peer wait for [`FAILED_LOGIN_TIME`](crate::FAILED_LOGIN_TIME) then.
    pub fn log_in(&mut self, name: Option<&[u8]>, token: &[u8]) -> Result<(), LoginFailed> {
        let Some(guard) = &self.access.0 else {
            return Ok(());
        };
        let current = guard.current();
        let Some(users) = current.users() else {
            return Ok(());
        };
        let is_short = token.len() <= TOKEN_BYTES_MAX;
        let login = is_short.then(|| users.log_in(name, token)).flatten();
        let login = login.ok_or_else(|| {
            guard.failed_logins.fetch_add(1, Ordering::Relaxed);
            LoginFailed
        })?;
        self.set_login(Some(login));
        Ok(())
    }

    /// Logs in with the value of an HTTP request's header `authorization`, if it has one.
    ///
    /// # Errors
    /// As [`log_in`](Self::log_in), and when it is not `Bearer TOKEN`.
    pub fn log_in_by_header(&mut self, value: Option<&[u8]>) -> Result<(), LoginFailed> {
        const SCHEME: &[u8] = b"Bearer ";
        let Some(value) = value else {
            return Ok(());
        };
        let (scheme, token) = value.split_at_checked(SCHEME.len()).unwrap_or((value, b""));
        let token = match scheme.eq_ignore_ascii_case(SCHEME) {
            true => token.trim_ascii(),
            false => b"",
        };
        self.log_in(None, token)
    }

    /// Takes back what a login has changed.
    pub fn log_out(&mut self) {
        self.set_login(None);
    }

    /// Whether the server has users, so that a token means something.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.access.has_users()
    }
}

impl Default for PeerAccess {
    fn default() -> Self {
        Self::full()
    }
}

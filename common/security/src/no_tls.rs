//! Replaces the module `tls` in a program that was built without TLS and users. Its types have no values, so that connections
//! are plain.

use std::io;
use std::path::Path;

use tokio::io::ReadBuf;

use crate::file_error::FileError;
use crate::login::TokenGrant;
use crate::server_settings::{ListenerKind, PeerSettings, ServerFiles};

fn absent(path: &Path) -> FileError {
    FileError::new(path, "this program was built without TLS")
}

#[derive(Debug)]
pub(crate) enum TlsSession {}

impl TlsSession {
    pub(crate) fn receive(&mut self, _: &[u8], _: &mut ReadBuf<'_>) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn take(&mut self, _: &mut ReadBuf<'_>) -> io::Result<bool> {
        match *self {}
    }

    pub(crate) fn seal(&mut self, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn has_unsent(&self) -> bool {
        match *self {}
    }

    pub(crate) fn send(&mut self, _: &mut dyn io::Write) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn held_bytes(&self) -> usize {
        match *self {}
    }

    pub(crate) fn close(&mut self) {
        match *self {}
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        match *self {}
    }

    pub(crate) fn has_certificate(&self) -> bool {
        match *self {}
    }

    pub(crate) fn requested_name(&self) -> Option<&str> {
        match *self {}
    }
}

pub(crate) fn is_no_tls(_: &io::Error) -> bool {
    false
}

#[derive(Debug, Clone)]
pub(crate) enum ClientSide {}

impl ClientSide {
    pub(crate) fn load(ca: &Path, _: Option<(&Path, &Path)>) -> Result<Self, FileError> {
        Err(absent(ca))
    }

    pub(crate) fn for_other_store(&self, _: Option<&str>) -> Self {
        match *self {}
    }

    pub(crate) fn session(&self, _: &str) -> io::Result<TlsSession> {
        match *self {}
    }
}

pub(crate) struct ServerSide {
    pub(crate) to_servers: ClientSide,
    pub(crate) has_peer_authority: bool,
    pub(crate) certificate_end: u64,
    pub(crate) warnings: Vec<FileError>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Users {}

impl Users {
    pub(crate) fn log_in(&self, _: Option<&[u8]>, _: &[u8]) -> Option<TokenGrant> {
        match *self {}
    }

    pub(crate) fn still_grants(&self, _: TokenGrant) -> bool {
        match *self {}
    }
}

impl ServerSide {
    pub(crate) fn load(files: &ServerFiles, _: &PeerSettings) -> Result<Self, FileError> {
        Err(absent(&files.certificate))
    }

    pub(crate) fn with_present_users(&self, _: &ServerFiles) -> Result<Self, FileError> {
        match self.to_servers {}
    }

    pub(crate) fn session(&self, _: ListenerKind) -> io::Result<TlsSession> {
        match self.to_servers {}
    }

    pub(crate) fn users(&self) -> Option<&Users> {
        match self.to_servers {}
    }
}

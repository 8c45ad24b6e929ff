//! The parts of a store's address that connections use.

/// The servers of a store, and the login there. It has no `Debug`, which would show the password.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) has_tls: bool,
    /// `host:port` of at least one server. If there are several, each has the records or names the server that has them.
    pub(crate) hosts: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) database: Option<String>,
    /// Whether a lost server may return.
    pub(crate) reconnects: bool,
}

impl Endpoint {
    /// Whether the address is one server, without a login or a database.
    pub(crate) fn is_direct(&self) -> bool {
        self.hosts.len() == 1 && self.is_bare()
    }

    /// Whether a connection needs neither a login nor a database.
    pub(crate) fn is_bare(&self) -> bool {
        self.user.is_none() && self.password.is_none() && self.database.is_none()
    }

    /// Whether the store can go on after the loss of a server: that returns, or the address has several.
    pub(crate) fn fails_over(&self) -> bool {
        self.reconnects || self.hosts.len() > 1
    }
}

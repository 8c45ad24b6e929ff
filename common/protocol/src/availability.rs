//! Which members of a cluster an application should use, as one member sees it.

/// Whether a member should get an application's requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Availability {
    /// It should.
    Serving,
    /// It still answers, but it will end, or clients may not find it yet.
    Draining,
    /// It lacks the contact that writes need.
    #[default]
    CutOff,
}

/// The addresses of a member's Redis port, as `host:port`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RedisAddresses {
    /// For clients in the members' network.
    pub internal: String,
    /// For clients that come through a published port.
    pub external: String,
    /// The same two for its sentinel port, if it has one.
    pub sentinel: Option<(String, String)>,
}

impl RedisAddresses {
    /// Both are the same if no port is published.
    #[must_use]
    pub fn new(internal: String, external: String) -> Self {
        Self {
            internal,
            external,
            sentinel: None,
        }
    }
}

/// One member's view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AvailabilityView {
    /// The member's id.
    pub id: u64,
    /// Its own state.
    pub own: Availability,
    /// How often it has stopped serving while clients could fail over. Each time its clients must reconnect.
    pub dismissals: u64,
    /// The other members that serve and have a Redis port, by rising id.
    pub others: Vec<(u64, RedisAddresses)>,
    /// Those that do not serve at present, as far as this member has ever heard them.
    pub absent: Vec<(u64, RedisAddresses)>,
}

/// Answers a question of another member's Redis port, if it can. It must not block.
pub type Responder = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send>;

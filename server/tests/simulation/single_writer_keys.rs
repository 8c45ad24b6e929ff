//! Keys that only one client writes, so that the correct answer to each operation is known.

use batchkv_client::{Batch, Outcome};
use batchkv_protocol::Refusal;
use batchkv_protocol::group_options::ANY_VERSION;
use batchkv_simulation::below;
use tokio::time::Instant;

/// The known state of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Absent,
    Present {
        value: u64,
        /// The version, if an answer contained it.
        version: Option<u64>,
    },
}

/// A key and its expected state.
#[derive(Debug, Clone)]
pub(crate) struct SingleWriterKeys {
    pub(crate) key: Vec<u8>,
    state: State,
    /// The other possible states after an operation with unknown outcome. The client then stops using the key.
    pub(crate) doubts: Vec<State>,
    newest_version: u64,
    /// The acknowledged states, each with the time of its acknowledgement.
    acknowledged: Vec<(State, Instant)>,
}

/// An operation on an owned key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ask {
    Get { versioned: bool },
    Put { value: u64 },
    PutIf { value: u64, version: u64 },
    Delete,
}

impl SingleWriterKeys {
    pub(crate) fn new(key: String) -> Self {
        Self {
            key: key.into_bytes(),
            state: State::Absent,
            doubts: Vec::new(),
            newest_version: 0,
            acknowledged: vec![(State::Absent, Instant::now())],
        }
    }

    /// Takes the state that was found after a power loss. Writes acknowledged since `lost_since` may be lost.
    pub(crate) fn find(&mut self, found: Outcome<'_>, lost_since: Instant) -> Result<(), String> {
        let next = self.acknowledged.iter().skip(1).map(|(_, at)| *at);
        let next = next.chain([Instant::now()]);
        let states = self.acknowledged.iter().zip(next).enumerate();
        // A state that was replaced before `lost_since` cannot come back.
        let fitting =
            states.filter(|(_, ((state, _), until))| is(*state, found) && *until >= lost_since);
        // A key is absent many times. Up to the last of them all writes may have survived, and may come back after the next loss.
        let known = fitting.map(|(place, _)| place).last();
        let Some(known) = known else {
            return Err(format!(
                "{found:?} behind a loss since {lost_since:?}: {self:?}"
            ));
        };
        // The next power loss may take this state, too.
        self.acknowledged.truncate(known + 1);
        if let State::Present { version, .. } = &mut self.acknowledged[known].0 {
            *version = None;
        }
        self.state = self.acknowledged[known].0;
        self.newest_version = 0;
        Ok(())
    }

    /// A random operation. Puts store `value`.
    pub(crate) fn draw(&self, value: u64) -> Ask {
        match below(6) {
            0 => Ask::Get { versioned: false },
            1 => Ask::Get { versioned: true },
            2 => Ask::Put { value },
            3 => Ask::PutIf {
                value,
                version: match self.state {
                    _ if below(4) == 0 => ANY_VERSION,
                    State::Absent => 0,
                    State::Present { version, .. } => version.unwrap_or(ANY_VERSION) - below(2),
                },
            },
            _ => Ask::Delete,
        }
    }

    pub(crate) fn add(&self, ask: Ask, batch: &mut Batch) {
        let bytes = |value: u64| value.to_le_bytes();
        match ask {
            Ask::Get { versioned: false } => batch.get(&self.key).unwrap(),
            Ask::Get { versioned: true } => batch.get_with_version(&self.key).unwrap(),
            Ask::Put { value } => batch.put(&self.key, &bytes(value)).unwrap(),
            Ask::PutIf { value, version } => {
                batch.put_if(&self.key, &bytes(value), version).unwrap()
            }
            Ask::Delete => batch.delete(&self.key).unwrap(),
        };
    }

    /// Records an outcome while writes may be lost. Nothing is checked then, because no state is certain.
    pub(crate) fn note(&mut self, ask: Ask, outcome: Outcome<'_>) {
        let state = match ask {
            Ask::Put { value } | Ask::PutIf { value, .. } => State::Present {
                value,
                version: None,
            },
            Ask::Delete => State::Absent,
            Ask::Get { .. } => return,
        };
        match outcome {
            Outcome::Unknown => self.doubts.push(state),
            Outcome::Stored | Outcome::StoredAs { .. } | Outcome::Deleted { .. } => {
                self.acknowledged.push((state, Instant::now()));
            }
            _ => {}
        }
    }

    /// Records an outcome. Returns an error if it is impossible.
    pub(crate) fn take(&mut self, ask: Ask, outcome: Outcome<'_>) -> Result<(), String> {
        let before = self.state;
        let taken = self.check(ask, outcome);
        if self.state != before {
            self.acknowledged.push((self.state, Instant::now()));
        }
        taken
    }

    fn check(&mut self, ask: Ask, outcome: Outcome<'_>) -> Result<(), String> {
        if !self.doubts.is_empty() && !matches!(outcome, Outcome::Unknown) {
            return match outcome {
                Outcome::NotSent => Ok(()),
                other => Err(format!("{other:?} behind what is unknown")),
            };
        }
        let before = self.state;
        match (ask, outcome) {
            (_, Outcome::NotSent | Outcome::WrongOwner(_)) => return Ok(()),
            (Ask::PutIf { version, .. }, Outcome::Refused(Refusal::VersionMismatch { found })) => {
                return self.mismatch(version, found);
            }
            (_, Outcome::Refused(Refusal::VersionMismatch { .. })) => {}
            (_, Outcome::Refused(_)) => return Ok(()),
            (Ask::Get { .. }, Outcome::Unknown) => return Ok(()),
            (Ask::Get { versioned: false }, outcome) if self.is_read(outcome) => {
                return Ok(());
            }
            (Ask::Get { versioned: true }, Outcome::Versioned { value, version }) => {
                let is_new = version >= self.newest_version;
                let known = self.state;
                if is_new && self.is_read(Outcome::Value(value)) && is_version(known, version) {
                    self.newest_version = version;
                    self.set_version(version);
                    return Ok(());
                }
            }
            (Ask::Get { versioned: true }, Outcome::Missing) if before == State::Absent => {
                return Ok(());
            }
            (Ask::Put { value }, Outcome::Stored) => {
                self.state = State::Present {
                    value,
                    version: None,
                };
                return Ok(());
            }
            (Ask::PutIf { value, version }, Outcome::StoredAs { version: new })
                if new > self.newest_version && self.may_be_at(version) =>
            {
                self.newest_version = new;
                let version = Some(new);
                self.state = State::Present { value, version };
                return Ok(());
            }
            (Ask::Delete, Outcome::Deleted { existed }) if existed == (before != State::Absent) => {
                self.state = State::Absent;
                return Ok(());
            }
            (Ask::Put { value } | Ask::PutIf { value, .. }, Outcome::Unknown) => {
                let version = None;
                self.doubts.push(State::Present { value, version });
                return Ok(());
            }
            (Ask::Delete, Outcome::Unknown) => {
                self.doubts.push(State::Absent);
                return Ok(());
            }
            _ => {}
        }
        Err(format!("{ask:?} of {before:?} was answered {outcome:?}"))
    }

    fn mismatch(&self, wanted: u64, found: u64) -> Result<(), String> {
        let is_so = match self.state {
            State::Absent => found == 0,
            State::Present { version, .. } => {
                found > 0 && version.is_none_or(|version| version == found)
            }
        };
        match is_so && wanted != found && wanted != ANY_VERSION {
            true => Ok(()),
            false => Err(format!(
                "{:?}: version {wanted} was refused for {found}",
                self.state
            )),
        }
    }

    /// Whether a put with this version as its condition can have taken effect.
    fn may_be_at(&self, wanted: u64) -> bool {
        wanted == ANY_VERSION
            || match self.state {
                State::Absent => wanted == 0,
                State::Present { version, .. } => {
                    wanted > 0 && version.is_none_or(|version| version == wanted)
                }
            }
    }

    fn set_version(&mut self, told: u64) {
        if let State::Present { version, .. } = &mut self.state {
            *version = Some(told);
        }
    }

    fn is_read(&self, outcome: Outcome<'_>) -> bool {
        is(self.state, outcome)
    }

    /// Whether the key's final state, as a reader found it, is possible.
    pub(crate) fn may_be(&self, outcome: Outcome<'_>) -> bool {
        self.is_read(outcome) || self.doubts.iter().any(|state| is(*state, outcome))
    }
}

fn is(state: State, outcome: Outcome<'_>) -> bool {
    match (state, outcome) {
        (State::Absent, Outcome::Missing) => true,
        (State::Present { value, .. }, Outcome::Value(bytes)) => bytes == value.to_le_bytes(),
        _ => false,
    }
}

fn is_version(state: State, told: u64) -> bool {
    match state {
        State::Absent => false,
        State::Present { version, .. } => version.is_none_or(|version| version == told),
    }
}

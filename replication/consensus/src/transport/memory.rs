//! A network in memory that simulates the faults of a real one, with random numbers from a seed.
//!
//! With tokio's paused clock and one thread for all nodes, a seed reproduces a run: the same messages are lost, repeated,
//! delayed or reordered.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::addresses::Addresses;
use super::{Deliver, Lane, SendError, Transport};
use crate::{task, wire};

/// The faults of a network. Each is drawn independently for each message.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Faults {
    /// The share of messages that are lost, from 0 to 1.
    pub lost: f64,
    /// The share of messages that arrive a second time.
    pub repeated: f64,
    /// The share of snapshot chunks that arrive with a changed byte.
    pub damaged: f64,
    /// The shortest delay of a message.
    pub delay_min: Duration,
    /// The longest delay. Messages are reordered if it differs from the shortest.
    pub delay_max: Duration,
}

impl Default for Faults {
    /// A network without faults whose messages take half a millisecond.
    fn default() -> Self {
        Self {
            lost: 0.0,
            repeated: 0.0,
            damaged: 0.0,
            delay_min: Duration::from_micros(500),
            delay_max: Duration::from_micros(500),
        }
    }
}

#[cfg(feature = "simulation")]
thread_local! {
    static PRESENT: RefCell<Option<Rc<Network>>> = const { RefCell::new(None) };
}

/// The time between two checks of a message that is held back.
const HELD_TIME: Duration = Duration::from_millis(10);

/// The network that all nodes of a test share.
pub struct Network(RefCell<State>);

struct State {
    random: Xoshiro256PlusPlus,
    faults: Faults,
    nodes: BTreeMap<u64, Deliver>,
    /// How often each node has started.
    starts: BTreeMap<u64, u64>,
    /// Nodes whose messages are held back.
    held: BTreeSet<u64>,
    /// Cut links, each from one node to another.
    cut: BTreeSet<(u64, u64)>,
    /// The address checks of nodes that can only be reached at certain addresses.
    address_checks: BTreeMap<u64, AddressCheck>,
    /// Pairs of connected nodes, each with the lower id first.
    connected: BTreeSet<(u64, u64)>,
}

/// Whether an address leads to a node.
type AddressCheck = Rc<dyn Fn(&str) -> bool>;

impl Network {
    /// Creates a network without nodes and without faults.
    pub fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self(RefCell::new(State {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            faults: Faults::default(),
            nodes: BTreeMap::new(),
            starts: BTreeMap::new(),
            held: BTreeSet::new(),
            cut: BTreeSet::new(),
            address_checks: BTreeMap::new(),
            connected: BTreeSet::new(),
        })))
    }

    /// Makes this the network of all servers that start on this thread from now on.
    #[cfg(feature = "simulation")]
    pub fn make_present(self: &Rc<Self>) {
        PRESENT.set(Some(Rc::clone(self)));
    }

    /// Returns the network of this thread.
    #[cfg(feature = "simulation")]
    pub fn present() -> Option<Rc<Self>> {
        PRESENT.with_borrow(Clone::clone)
    }

    /// Returns the transport of a starting node that others can only reach at an address for which `is_own_address` returns
    /// `true`: see [`Transport::learn`].
    pub fn node_at(
        self: &Rc<Self>,
        id: u64,
        is_own_address: impl Fn(&str) -> bool + 'static,
    ) -> Rc<dyn Transport> {
        let transport = self.node(id);
        let mut state = self.0.borrow_mut();
        state.address_checks.insert(id, Rc::new(is_own_address));
        transport
    }

    /// Returns the transport of a starting node. The transport of an earlier start of the node no longer sends or receives.
    pub fn node(self: &Rc<Self>, id: u64) -> Rc<dyn Transport> {
        let mut state = self.0.borrow_mut();
        state.end(id);
        let starts = state.starts.entry(id).or_default();
        *starts += 1;
        Rc::new(MemoryTransport {
            id,
            start: *starts,
            network: Rc::clone(self),
            addresses: RefCell::default(),
        })
    }

    /// Sets the faults for messages from now on.
    pub fn set_faults(&self, faults: Faults) {
        self.0.borrow_mut().faults = faults;
    }

    /// Cuts or restores the link from one node to another. The opposite direction is a separate link.
    pub fn set_cut(&self, from: u64, to: u64, cut: bool) {
        let mut state = self.0.borrow_mut();
        if cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    /// Holds back all messages to and from a node, or releases them.
    pub fn set_held(&self, node: u64, is_held: bool) {
        let mut state = self.0.borrow_mut();
        match is_held {
            true => state.held.insert(node),
            false => state.held.remove(&node),
        };
    }

    /// Restores all links.
    pub fn mend(&self) {
        let mut state = self.0.borrow_mut();
        state.cut.clear();
        state.held.clear();
    }

    fn is_held(&self, from: u64, to: u64) -> bool {
        let held = &self.0.borrow().held;
        held.contains(&from) || held.contains(&to)
    }

    /// Delivers a message, unless its link was cut or one of the nodes has stopped meanwhile.
    fn arrive(&self, from: u64, to: u64, message: Bytes) {
        let deliver = {
            let state = self.0.borrow();
            if state.cut.contains(&(from, to)) || !state.nodes.contains_key(&from) {
                return;
            }
            state.nodes.get(&to).map(Rc::clone)
        };
        if let Some(deliver) = deliver {
            // A malformed message would end a connection, but this network has none.
            let _malformed = deliver(from, message);
        }
    }
}

impl State {
    /// Removes a node with its connections.
    fn end(&mut self, id: u64) {
        let _dead = self.nodes.remove(&id);
        self.address_checks.remove(&id);
        self.connected
            .retain(|(one, other)| *one != id && *other != id);
    }

    /// Whether one node is connected to another, or can connect with the addresses that it knows.
    fn connect(&mut self, from: u64, to: u64, known: &Addresses) -> bool {
        let pair = (from.min(to), from.max(to));
        let leads = self.address_checks.get(&to).map(Rc::clone);
        let leads = leads.is_none_or(|leads| known.candidates().iter().any(|it| leads(it)));
        self.connected.contains(&pair) || leads && self.connected.insert(pair)
    }

    /// Returns the delay of each copy of a message: none if it is lost.
    fn draw(&mut self) -> Vec<Duration> {
        if self.chance(self.faults.lost) {
            return Vec::new();
        }
        let copies = 1 + usize::from(self.chance(self.faults.repeated));
        (0..copies).map(|_| self.delay()).collect()
    }

    /// Returns the message as it arrives, perhaps damaged.
    fn carry(&mut self, message: Bytes) -> Bytes {
        if !wire::is_chunk(&message) || !self.chance(self.faults.damaged) {
            return message;
        }
        let mut damaged = message.to_vec();
        damaged.last_mut().into_iter().for_each(|byte| *byte ^= 1);
        damaged.into()
    }

    fn chance(&mut self, share: f64) -> bool {
        /// 2^53, the number of values that a float distinguishes between 0 and 1.
        const STEPS: f64 = 9_007_199_254_740_992.0;
        (self.random.next_u64() >> 11) as f64 / STEPS < share
    }

    fn delay(&mut self) -> Duration {
        let Faults {
            delay_min,
            delay_max,
            ..
        } = self.faults;
        let span = delay_max.saturating_sub(delay_min).as_micros() as u64 + 1;
        delay_min + Duration::from_micros(self.random.next_u64() % span)
    }
}

struct MemoryTransport {
    id: u64,
    /// The start of the node that it belongs to.
    start: u64,
    network: Rc<Network>,
    /// By node.
    addresses: RefCell<BTreeMap<u64, Addresses>>,
}

impl MemoryTransport {
    fn is_present(&self, state: &State) -> bool {
        state.starts.get(&self.id) == Some(&self.start)
    }
}

impl Transport for MemoryTransport {
    fn attach(&self, deliver: Deliver) {
        let mut state = self.network.0.borrow_mut();
        if self.is_present(&state) {
            state.nodes.insert(self.id, deliver);
        }
    }

    fn learn(&self, node: u64, address: &str) {
        let mut addresses = self.addresses.borrow_mut();
        addresses.entry(node).or_default().learn(address);
    }

    fn recall(&self, node: u64, address: &str) {
        let mut addresses = self.addresses.borrow_mut();
        addresses.entry(node).or_default().recall(address);
    }

    fn send(&self, to: u64, _lane: Lane, message: Bytes) -> Result<(), SendError> {
        let (delays, message) = {
            let mut state = self.network.0.borrow_mut();
            if !self.is_present(&state) || !state.nodes.contains_key(&self.id) {
                return Err(SendError);
            }
            let mut addresses = self.addresses.borrow_mut();
            if !state.connect(self.id, to, addresses.entry(to).or_default()) {
                return Err(SendError);
            }
            (state.draw(), state.carry(message))
        };
        for delay in delays {
            let (network, from, message) = (Rc::clone(&self.network), self.id, message.clone());
            task::spawn(async move {
                tokio::time::sleep(delay).await;
                while network.is_held(from, to) {
                    tokio::time::sleep(HELD_TIME).await;
                }
                network.arrive(from, to, message);
            });
        }
        Ok(())
    }

    /// A cut link counts as closed, so that simulations also have living leaders without a connection.
    fn is_connected(&self, node: u64) -> bool {
        let state = self.network.0.borrow();
        state.nodes.contains_key(&node) && !state.cut.contains(&(node, self.id))
    }

    fn close(&self) {
        let mut state = self.network.0.borrow_mut();
        if self.is_present(&state) {
            state.end(self.id);
        }
    }
}

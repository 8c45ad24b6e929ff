//! Events of a simulated cluster.

use proptest::prelude::{Just, Strategy, any, prop_oneof};

#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A server reconciles, and executes the selected actions.
    Reconcile(usize, u64),
    /// A server's heartbeat reaches the selected servers.
    Beat(usize, u64),
    /// The selected servers receive the current directory.
    Learn(u64),
    /// All copies to members complete.
    CatchUp,
    Pass(u64),
    Kill(usize),
    /// A server's replica of a partition stops by a fault.
    Stop(usize, usize),
    Join,
    Drain(usize),
    Undrain(usize),
    /// From now on no other server hears this one, which still leads its groups and hears the others.
    Mute(usize),
    /// All live servers are heard again.
    Unmute,
}

pub(crate) fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        20 => (any::<usize>(), any::<u64>()).prop_map(|(at, done)| Event::Reconcile(at, done)),
        20 => (any::<usize>(), any::<u64>()).prop_map(|(from, to)| Event::Beat(from, to)),
        10 => any::<u64>().prop_map(Event::Learn),
        8 => Just(Event::CatchUp),
        8 => (0..3_000_u64).prop_map(Event::Pass),
        1 => any::<usize>().prop_map(Event::Kill),
        1 => (any::<usize>(), any::<usize>()).prop_map(|(at, which)| Event::Stop(at, which)),
        2 => Just(Event::Join),
        1 => any::<usize>().prop_map(Event::Drain),
        1 => any::<usize>().prop_map(Event::Undrain),
    ]
}

pub(crate) fn event_or_silence() -> impl Strategy<Value = Event> {
    prop_oneof![
        25 => event(),
        1 => any::<usize>().prop_map(Event::Mute),
        1 => Just(Event::Unmute),
    ]
}

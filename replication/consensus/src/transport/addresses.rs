//! The known addresses of a node.
//!
//! Servers move: machines get new addresses, and containers are started elsewhere. A group's entries contain the address that
//! a member had when it joined, so this address is tried last. Addresses learned later are tried first, the newest before the
//! others. The node at an address must prove that it has the expected id, so a wrong address only costs an attempt.

use std::sync::Arc;

/// Most learned addresses of a node. Three sources may differ at a time: the directory, the node itself, and the other
/// servers.
const LEARNED_MAX: usize = 4;

/// The addresses of one node: host names or IP addresses, each with a port.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// Learned addresses. The newest one, or the one of the last connection, is first.
    learned: Vec<Arc<str>>,
    /// The address with which the node became a member of a group.
    original: Option<Arc<str>>,
}

impl Addresses {
    /// Adds a learned address of the node. Returns whether it is new.
    pub(super) fn learn(&mut self, address: &str) -> bool {
        let is_new = self.learned.iter().all(|known| **known != *address);
        if is_new {
            self.learned.insert(0, address.into());
            self.learned.truncate(LEARNED_MAX);
        }
        is_new
    }

    /// Sets the address with which the node became a member of a group. Returns whether it is new.
    pub(super) fn recall(&mut self, address: &str) -> bool {
        let is_new = self.original.as_deref() != Some(address);
        if is_new {
            self.original = Some(address.into());
        }
        is_new
    }

    /// Records a successful connection to this address.
    pub(super) fn confirm(&mut self, address: &Arc<str>) {
        self.learned.retain(|known| known != address);
        self.learned.insert(0, Arc::clone(address));
        self.learned.truncate(LEARNED_MAX);
    }

    /// Returns the addresses to try, in this order.
    pub(super) fn candidates(&self) -> Vec<Arc<str>> {
        let original = self.original.iter();
        let original = original.filter(|address| !self.learned.contains(address));
        self.learned.iter().chain(original).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(addresses: &Addresses) -> Vec<String> {
        let candidates = addresses.candidates();
        candidates.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_newest_word_goes_first_and_what_a_log_keeps_last() {
        let mut addresses = Addresses::default();
        assert!(addresses.recall("old:1"));
        assert!(addresses.learn("directory:1"));
        assert!(addresses.learn("itself:1"));
        // The directory repeats its address many times a second, and this one is not new.
        assert!(!addresses.learn("directory:1"));
        assert_eq!(texts(&addresses), ["itself:1", "directory:1", "old:1"]);
        let back: Arc<str> = "old:1".into();
        addresses.confirm(&back);
        assert_eq!(texts(&addresses), ["old:1", "itself:1", "directory:1"]);
    }

    #[test]
    fn a_node_that_moves_often_is_found_where_it_is() {
        let mut addresses = Addresses::default();
        for place in 0..20 {
            addresses.learn("what the directory says:1");
            addresses.learn(&format!("{place}:1"));
            assert_eq!(texts(&addresses)[0], format!("{place}:1"));
            assert!(texts(&addresses).len() <= LEARNED_MAX);
        }
    }
}

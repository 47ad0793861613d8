//! The addresses at which this node calls the others. The replicated state contains them. If a node has stated another
//! one since, this one counts until the leader has registered it.
//!
//! An address only determines where a call goes. The certificate of the other side proves that it is the right node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use scrap_host::os::sync::lock;
use scrap_schema::id::NodeId;

/// An address that a node has stated.
#[derive(Debug, Clone, PartialEq, Eq)]
struct StatedAddress {
    address: String,
    /// The address in the replicated state at that time.
    registered: String,
}

/// The addresses that other nodes have stated, and the nodes that do not answer.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    stated: Mutex<BTreeMap<NodeId, StatedAddress>>,
    unreachable: Mutex<BTreeMap<NodeId, String>>,
    /// The addresses at which a locked node has refused the last call.
    locked: Mutex<BTreeSet<String>>,
}

impl AddressBook {
    /// Returns the address at which a node is called. `registered` is the one in the replicated state.
    pub(super) fn present_address(&self, node: NodeId, registered: String) -> String {
        let mut stated = lock(&self.stated);
        if stated.get(&node).is_some_and(|entry| entry.registered != registered) {
            stated.remove(&node);
        }
        stated.get(&node).map_or(registered, |entry| entry.address.clone())
    }

    /// Records the address that a node has stated. Returns whether it is another one than before.
    pub(super) fn record(&self, node: NodeId, address: &str, registered: &str) -> bool {
        let mut stated = lock(&self.stated);
        if address == registered {
            return stated.remove(&node).is_some();
        }
        let entry =
            StatedAddress { address: address.to_owned(), registered: registered.to_owned() };
        stated.insert(node, entry.clone()) != Some(entry)
    }

    /// Records whether a locked node has refused a call. `address` is only evaluated if this can be news.
    pub(super) fn record_lock(&self, is_locked: bool, address: impl FnOnce() -> Option<String>) {
        let is_relevant = is_locked || !lock(&self.locked).is_empty();
        let Some(address) = is_relevant.then(address).flatten() else { return };
        match is_locked {
            true => lock(&self.locked).insert(address),
            false => lock(&self.locked).remove(&address),
        };
    }

    pub(super) fn locked(&self) -> BTreeSet<String> {
        lock(&self.locked).clone()
    }

    /// Returns the nodes that did not answer the last search for a leader, with their addresses.
    pub(super) fn unreachable(&self) -> BTreeMap<NodeId, String> {
        lock(&self.unreachable).clone()
    }

    /// Replaces the nodes that do not answer. Returns whether they have changed.
    pub(super) fn set_unreachable(&self, nodes: BTreeMap<NodeId, String>) -> bool {
        let mut unreachable = lock(&self.unreachable);
        let has_changed = *unreachable != nodes;
        *unreachable = nodes;
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stated_address_counts_until_the_registered_one_changes() {
        let (book, ben) = (AddressBook::default(), NodeId(2));
        let present = |registered: &str| book.present_address(ben, registered.to_owned());
        assert_eq!(present("old:1"), "old:1");
        assert!(book.record(ben, "new:1", "old:1"));
        assert!(!book.record(ben, "new:1", "old:1"), "the address is known already");
        assert_eq!(present("old:1"), "new:1");
        assert_eq!(present("newest:1"), "newest:1");
        assert_eq!(present("old:1"), "old:1", "a registration replaces earlier statements");
        // The node has returned to its registered address.
        assert!(book.record(ben, "new:1", "old:1") && book.record(ben, "old:1", "old:1"));
        assert_eq!(present("old:1"), "old:1");
    }
}

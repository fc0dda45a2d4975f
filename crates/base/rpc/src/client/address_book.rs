//! The nodes' addresses, from control state and from what the nodes have since reported themselves.

use lakeport_types::NodeId;
use std::collections::BTreeMap;

/// A node that has moved is found at its new address before control state has it, and can't record it there unless it is
/// reached. So a discovered address takes precedence until the recorded one changes.
#[derive(Default)]
pub(super) struct AddressBook {
    recorded: BTreeMap<NodeId, String>,
    discovered: BTreeMap<NodeId, String>,
}

impl AddressBook {
    /// Takes the addresses of control state, and returns those to be used.
    pub(super) fn record(&mut self, now: BTreeMap<NodeId, String>) -> BTreeMap<NodeId, String> {
        let before = &self.recorded;
        self.discovered.retain(|node, address| {
            let has_changed = before.contains_key(node) && before.get(node) != now.get(node);
            !has_changed && now.get(node) != Some(&*address)
        });
        self.recorded = now;
        let mut all = self.recorded.clone();
        all.extend(self.discovered.clone());
        all
    }

    pub(super) fn discover(&mut self, node: NodeId, address: &str) {
        if self.recorded.get(&node).map(String::as_str) == Some(address) {
            self.discovered.remove(&node)
        } else {
            self.discovered.insert(node, address.to_owned())
        };
    }

    /// Whether some node was found at another address than the recorded one.
    pub(super) fn is_outdated(&self) -> bool {
        let mut nodes = self.discovered.keys();
        nodes.any(|node| self.recorded.contains_key(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn record(book: &mut AddressBook, address: &str) -> String {
        book.record([(NODE, address.to_owned())].into())[&NODE].clone()
    }

    #[test]
    fn an_old_record_does_not_replace_a_discovered_address() {
        let mut book = AddressBook::default();
        book.discover(NODE, "new");
        for _ in 0..2 {
            assert_eq!(record(&mut book, "old"), "new");
            assert!(book.is_outdated());
        }
        assert_eq!(record(&mut book, "newer"), "newer");
        assert!(!book.is_outdated());
    }

    #[test]
    fn a_node_may_move_back_or_be_removed() {
        let mut book = AddressBook::default();
        record(&mut book, "old");
        book.discover(NODE, "new");
        book.discover(NODE, "old");
        assert_eq!(record(&mut book, "old"), "old");
        book.discover(NODE, "new");
        assert!(book.record(BTreeMap::new()).is_empty());
    }
}

//! What the nodes report about the key `x` (the *register*), which a presenter writes and reads in slow motion.

use super::{World, node::Node};

impl World {
    /// Returns true once `x` has been written, even if that write is not committed.
    pub fn has_x(&self) -> bool {
        self.values_of_x().next().is_some()
    }

    /// Returns the values of `x` that the nodes have applied, and those in their recent log entries.
    pub fn values_of_x(&self) -> impl Iterator<Item = &str> {
        let applied = self.nodes.iter().filter_map(|node| node.last_status()?.x.as_deref());
        applied.chain(self.entries.values_of_x())
    }

    /// Returns true if the node is live and has the same value of `x` as the node that has applied the most entries.
    pub fn has_newest_x(&self, node: &Node) -> bool {
        let newest = self.live_statuses().max_by_key(|status| status.applied).and_then(|status| status.x.as_ref());
        newest.is_some() && node.live_status().and_then(|status| status.x.as_ref()) == newest
    }
}

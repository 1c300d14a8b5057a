//! Recovery of a *damaged* node, whose disk has lost entries that the node had acknowledged.
//!
//! At startup, storage may find that the log is corrupt or ends before its durable watermark (see protocol-aware
//! recovery, Alagappan et al., FAST 2018). If this node voted, it could elect a leader that lacks entries which this
//! node helped to commit. A damaged node therefore neither votes nor campaigns, and its acknowledgements do not count
//! towards a majority. It recovers as soon as either of these is true:
//!
//! - Its log matches the leader's up to the last entry that it ever acknowledged.
//! - It has an entry committed by the leader of a *later* term than any it voted in. That leader was elected without
//!   this node and so had every committed entry, which means that this node now has them too.
//!
//! The damage is recorded in the hard state, so the node still knows about it after a crash.
//!
//! Ignoring the acknowledgements is only a second line of defence. As long as this node does not vote, every majority
//! that elects a leader shares a healthy node with every majority that committed an entry. And by the time this node
//! recovers, it has everything that it acknowledged in the meantime.

use crate::{Index, Observation, node::Node};

impl Node {
    /// Clears the damage if the log is known to be complete again.
    pub(crate) fn check_damage(&mut self) {
        if self.is_rolled_back() {
            return; // Only a leader can tell how much this node has lost. See `witness`.
        }
        let Some(damage) = self.damage() else { return };
        // These are the two conditions from the module comment.
        let is_restored = self.matched_index >= damage.until;
        let has_later_commit = self.term() > damage.term && self.commit > Index(0) && self.own_term_committed();
        if is_restored || has_later_commit {
            self.end_damage();
            self.observe(Observation::Resynced { index: self.matched_index });
        }
    }
}

//! A disk that lost acknowledged entries, and when its node may vote again.
//!
//! At the start, storage finds that the log is shorter than its mark says, or corrupt (the idea is protocol-aware
//! recovery, Alagappan et al., FAST 2018). If this node voted, it might elect a leader that lacks entries which were
//! committed with this node's help. So it neither votes nor campaigns, and its acknowledgements count towards no
//! majority, until one of these holds:
//!
//! - its log agrees with the leader's beyond everything that it ever acknowledged;
//! - it has an entry that was committed by a leader of a *later* term than any in which it voted. That leader was
//!   elected without this node, so it had every committed entry, and now this node has them too.
//!
//! The damage is part of the persistent state, so that a crash before it ends does not hide it.
//!
//! Ignoring the acknowledgements is a second line of defence. As long as this node does not vote, every majority that
//! elects a leader shares a healthy node with every majority that has committed an entry; and when the damage ends,
//! this node has everything that it acknowledged in the meantime.

use crate::{Index, Observation, node::Node};

impl Node {
    /// Ends the damage if the log proves to be complete again.
    pub(crate) fn check_damage(&mut self) {
        let Some(damage) = self.damage() else { return };
        let is_restored = self.agreed >= damage.until;
        let has_later_commit = self.term() > damage.term && self.commit > Index(0) && self.own_term_committed();
        if is_restored || has_later_commit {
            self.end_damage();
            self.observe(Observation::Resynced { index: self.agreed });
        }
    }
}

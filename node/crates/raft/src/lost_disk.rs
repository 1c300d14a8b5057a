//! Handles a member that has lost its disk. It comes back with a new data directory and is demoted to a learner.
//!
//! Each member is bound to its data directory (see `membership`), so the leader notices when a member's message carries
//! a different directory id. One message proves nothing, since it could be a delayed message from a directory that was
//! lost long ago. The leader therefore sends a heartbeat, and trusts the new directory only once it replies.
//!
//! Invariants:
//! - A new directory replaces the old one only while the old one is silent. If both send messages, then two processes
//!   share a node id, and the operator must intervene.
//! - If the leader's process was suspended, the leader first gives the old directory time to send a message.
//! - The member starts over as a learner, because the new directory has none of the old one's votes and entries.

#[cfg(test)]
mod tests;

use crate::{
    Body, Learner, Membership, NodeId, ReadRound, StorageId,
    node::Node,
    progress::Progress,
    role::{Leader, NewDirectory},
};

impl NewDirectory {
    fn new(storage: StorageId) -> NewDirectory {
        NewDirectory { storage, asked: None, has_answered: false }
    }

    /// Records a message from the member. If it comes from yet another directory, verification starts over.
    fn record_contact(&mut self, storage: StorageId, body: &Body) {
        if self.storage != storage {
            *self = NewDirectory::new(storage);
        }
        // Only a reply to our verification heartbeat, or to a later one, proves that the directory is in use now.
        if let (Some(asked), Body::HeartbeatReply { read, .. }) = (self.asked, body) {
            self.has_answered |= *read >= asked;
        }
    }
}

impl Leader {
    /// Records a message of the current term, either from a follower or from a member with a new data directory.
    pub(crate) fn record_contact(&mut self, node: &Node, from: NodeId, storage: StorageId, body: &Body) {
        let membership = node.membership();
        if membership.contains(from) && !membership.admits(from, storage) {
            self.new_directories.entry(from).or_insert(NewDirectory::new(storage)).record_contact(storage, body);
        } else if let Some(progress) = self.followers.get_mut(&from) {
            self.new_directories.remove(&from);
            progress.record_contact(storage, node.log.last().0, node.now);
        }
    }

    /// Returns whether `peer` is one of our followers and uses this data directory.
    pub(crate) fn has_follower(&self, peer: NodeId, storage: StorageId) -> bool {
        self.followers.get(&peer).is_some_and(|progress| progress.storage() == Some(storage))
    }

    /// Sends a heartbeat to each new directory that we have not tried to verify yet.
    pub(crate) fn verify_new_directories(&mut self, node: &mut Node) {
        // Use a new heartbeat round, so that a delayed reply to an earlier heartbeat cannot pass as the answer.
        let round = ReadRound(self.reads.round.0 + 1);
        for (peer, directory) in &mut self.new_directories {
            if directory.asked.is_some() {
                continue;
            }
            let Some(progress) = self.followers.get_mut(peer) else { continue };
            directory.asked = Some(round);
            self.reads.round = round;
            node.send_heartbeat(*peer, progress, round);
        }
    }

    /// If a member has lost its disk, returns a membership that makes it a learner bound to its new directory.
    pub(crate) fn with_replaced_disk(&self, node: &Node) -> Option<Membership> {
        let membership = node.membership();
        let is_silent = |peer: &NodeId| {
            let last_contact_at =
                self.followers.get(peer).and_then(Progress::last_contact_at).unwrap_or(self.elected_at);
            node.now >= self.grace_until && !node.is_recent(last_contact_at)
        };
        let is_replaced = |peer: NodeId, directory: &NewDirectory| {
            let is_new = membership.contains(peer) && !membership.admits(peer, directory.storage);
            is_new && directory.has_answered && is_silent(&peer)
        };
        let (peer, directory) = self.new_directories.iter().find(|(peer, directory)| is_replaced(**peer, directory))?;
        let mut next = membership.clone();
        // A voter is promoted again once it has caught up. A learner keeps its existing promotion flag.
        let was_voter = next.voters.remove(peer);
        let promote = was_voter || next.learners.get(peer).is_some_and(|learner| learner.promote);
        next.learners.insert(*peer, Learner { promote, storage: Some(directory.storage) });
        (!next.voters.is_empty()).then_some(next)
    }
}

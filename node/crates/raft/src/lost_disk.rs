//! A member that lost its disk: it comes back with a new data directory and becomes a learner.
//!
//! A member is bound to its data directory (see `membership`), so the leader notices when another directory speaks in
//! the member's name. That alone proves nothing: a message from a directory that was lost long ago may arrive late. So
//! the leader sends the new directory a heartbeat, and believes that it exists only when it answers.
//!
//! Invariants:
//! - a new directory replaces the old one only while the old one is silent. If both speak, two processes use one node
//!   id, and only the operator can help;
//! - a leader whose process did not run for a while first gives the old directory time to send a message;
//! - the member starts over as a learner, because its new directory has none of the votes and entries that the old one
//!   promised.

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

    /// A message came in the member's name. If it is from yet another directory, the leader has to ask that one.
    fn record_contact(&mut self, storage: StorageId, body: &Body) {
        if self.storage != storage {
            *self = NewDirectory::new(storage);
        }
        if let (Some(asked), Body::HeartbeatReply { read, .. }) = (self.asked, body) {
            self.has_answered |= *read >= asked;
        }
    }
}

impl Leader {
    /// A message of this term arrived, from a follower or from a new directory in a member's name.
    pub(crate) fn record_contact(&mut self, node: &Node, from: NodeId, storage: StorageId, body: &Body) {
        let membership = node.membership();
        if membership.contains(from) && !membership.admits(from, storage) {
            self.new_directories.entry(from).or_insert(NewDirectory::new(storage)).record_contact(storage, body);
        } else if let Some(progress) = self.followers.get_mut(&from) {
            self.new_directories.remove(&from);
            progress.record_contact(storage, node.log.last().0, node.now);
        }
    }

    /// Whether this leader sends to a node with this data directory.
    pub(crate) fn has_follower(&self, peer: NodeId, storage: StorageId) -> bool {
        self.followers.get(&peer).is_some_and(|progress| progress.storage() == Some(storage))
    }

    /// Sends a heartbeat to each new directory that was not asked yet.
    pub(crate) fn ask_new_directories(&mut self, node: &mut Node) {
        let round = ReadRound(self.reads.round.0 + 1);
        for (peer, directory) in &mut self.new_directories {
            let Some(progress) = self.followers.get_mut(peer).filter(|_| directory.asked.is_none()) else { continue };
            directory.asked = Some(round);
            self.reads.round = round;
            node.send_heartbeat(*peer, progress, round);
        }
    }

    /// The membership in which a member that lost its disk is a learner with its new directory; `None` if there is no
    /// such member.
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
        let promote = next.voters.remove(peer) || next.learners.get(peer).is_some_and(|learner| learner.promote);
        next.learners.insert(*peer, Learner { promote, storage: Some(directory.storage) });
        (!next.voters.is_empty()).then_some(next)
    }
}

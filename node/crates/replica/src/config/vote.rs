//! Lets the nodes' cluster files vote on the settings in the log.
//!
//! A membership change can turn outvoted files into a majority. To prevent an accidental change of settings, the leader
//! then records the files that differ, and a value only wins if at least one file was edited to that value afterwards.
//! The record is stored in the log, so it survives elections and restarts. Until it is there, the former members must
//! agree too.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_placement::RecordedFiles;
use raftdeck_raft::NodeId;
use raftdeck_shared::cluster::ClusterSettings;

/// The updates that the leader must write to the log.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    pub(crate) settings: Option<ClusterSettings>,
    pub(crate) files: Option<RecordedFiles>,
}

/// The inputs of a vote. `stored` and `recorded` are the settings and the record of files that the log has now.
pub(super) struct FileVote<'a> {
    /// The files of the leader and its connected peers.
    pub(super) files: BTreeMap<NodeId, &'a ClusterSettings>,
    pub(super) voters: &'a BTreeSet<NodeId>,
    pub(super) members: &'a BTreeSet<NodeId>,
    pub(super) stored: Option<&'a ClusterSettings>,
    pub(super) recorded: Option<&'a RecordedFiles>,
}

impl FileVote<'_> {
    /// Returns the settings and the record of files to write, each only if it differs from what the log has.
    pub(super) fn decide(&self) -> Agreement {
        let settings = self.new_settings();
        let Some(in_effect) = settings.as_ref().or(self.stored) else { return Agreement::default() };
        let record = self.record(in_effect);
        let is_new = self.recorded != Some(&record);
        Agreement { settings, files: is_new.then_some(record) }
    }

    /// Returns the settings that have won the vote, or `None` if the stored settings stay.
    fn new_settings(&self) -> Option<ClusterSettings> {
        let voters_choice = self.vote_among(self.voters)?;
        let Some(stored) = self.stored else { return self.vote_among(self.members).or(Some(voters_choice)) };

        // With several groups, the voters of group 1 may be a minority of the nodes.
        let mut electorates = vec![self.members];
        if let Some(recorded) = self.recorded {
            electorates.extend([&recorded.voters, &recorded.members]);
        }
        for nodes in electorates {
            if self.vote_among(nodes)? != voters_choice {
                return None;
            }
        }

        // Finally, a value only wins if some file was edited to it since the last membership change.
        let files = self.files_of(self.members);
        let unedited = Vec::from_iter(self.members.iter().filter_map(|node| self.unedited(*node, stored)));
        let agreed =
            ClusterSettings::agreed_by_edit(&files, &Vec::from_iter(&unedited), self.members.len(), Some(stored))?;
        (agreed != *stored).then_some(agreed)
    }

    /// Returns the settings on which a majority of these nodes' files agree.
    fn vote_among(&self, nodes: &BTreeSet<NodeId>) -> Option<ClusterSettings> {
        ClusterSettings::agreed(&self.files_of(nodes), nodes.len(), self.stored)
    }

    fn files_of(&self, nodes: &BTreeSet<NodeId>) -> Vec<&ClusterSettings> {
        nodes.iter().filter_map(|node| self.files.get(node).copied()).collect()
    }

    /// Returns the values that a connected node's file has kept since the last membership change. Edited values are
    /// replaced by those in effect.
    fn unedited(&self, node: NodeId, in_effect: &ClusterSettings) -> Option<ClusterSettings> {
        let recorded = self.recorded?;
        let file = *self.files.get(&node)?;
        // We have no earlier file of this node to compare with, so none of its values count as edited.
        if recorded.unseen.contains(&node) || !recorded.members.contains(&node) {
            return Some(file.clone());
        }
        let earlier = ClusterSettings::parse(recorded.unedited.get(&node)?).ok()?;
        // A vote between the old and the new file keeps the values that they share.
        ClusterSettings::agreed(&[&earlier, file], 2, Some(in_effect))
    }

    /// Returns the record of files that the log should contain.
    fn record(&self, in_effect: &ClusterSettings) -> RecordedFiles {
        let empty =
            RecordedFiles { voters: self.voters.clone(), members: self.members.clone(), ..RecordedFiles::default() };
        let mut record = match self.recorded {
            // Until the members first change, every file counts as edited.
            None => return empty,
            Some(recorded) if recorded.voters == empty.voters && recorded.members == empty.members => recorded.clone(),
            Some(_) => RecordedFiles { unseen: self.members.clone(), ..empty },
        };
        // For each connected member, record the unedited values of its file if they differ from the settings in effect.
        for (&node, &file) in self.files.iter().filter(|(node, _)| self.members.contains(node)) {
            let was_unseen = record.unseen.remove(&node);
            let unedited = if was_unseen { Some(file.clone()) } else { self.unedited(node, in_effect) };
            match unedited {
                Some(unedited) if unedited != *in_effect => record.unedited.insert(node, unedited.to_toml()),
                Some(_) | None => record.unedited.remove(&node),
            };
        }
        record
    }
}

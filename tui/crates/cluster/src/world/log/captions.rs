//! Writes captions, the console's one-sentence explanations, as a job or a key-value write is replicated and committed,
//! and when a log is compacted. These happen too fast to read unless the cluster runs in slow motion.

use std::{collections::VecDeque, sync::Arc};

use raftdeck_shared::{
    ids::{Index, NodeId, Term},
    wire::{MessageKind, Observation, observation::What},
};
use raftdeck_text::tone::Tone;

use super::entries::EntryId;
use crate::world::{
    World,
    events::caption::{Caption, Sentence, Subject},
};

/// How many observations we keep: enough for the appends and commits of two entries on nine nodes.
const KEPT_MAX: usize = 36;

/// The last appends, commits and compactions, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentLogChanges(VecDeque<Arc<Observation>>);

impl RecentLogChanges {
    pub(crate) fn add(&mut self, o: &Arc<Observation>) {
        if matches!(o.what, Some(What::Appended(_) | What::Committed(_) | What::Compacted(_))) {
            self.0.push_back(Arc::clone(o));
        }
        if self.0.len() > KEPT_MAX {
            self.0.pop_front();
        }
    }
}

impl World {
    /// Returns the caption for the latest log change whose wall time passes `is_recent`, with that time.
    pub(crate) fn log_caption(&self, is_recent: impl Fn(u64) -> bool) -> Option<(u64, Caption)> {
        let recent = || self.recent_log_changes.0.iter().rev().filter(|o| is_recent(o.at_ms));
        // Only describe a follower's append or commit if the leader's is recent too. Otherwise the follower is catching
        // up, which the captions of the repair have told.
        let is_by_leader = |o: &Observation| self.checks.leaders.get(&Term(o.term)) == Some(&NodeId(o.node));
        let has_cause = recent().any(|o| is_by_leader(o) && self.explain_log(o).is_some());
        let mut told = recent().filter(|o| has_cause || matches!(o.what, Some(What::Compacted(_))));
        told.find_map(|o| {
            let kinds: &[MessageKind] = match o.what {
                Some(What::Appended(_)) if is_by_leader(o) => &[MessageKind::Append],
                Some(What::Appended(_)) => &[MessageKind::AppendAccepted],
                _ => &[],
            };
            let subject = Subject::of(kinds, self.checks.leaders.get(&Term(o.term)).copied());
            Some((o.at_ms, Caption::about(subject, self.explain_log(o)?)))
        })
    }

    fn explain_log(&self, o: &Observation) -> Option<Sentence> {
        let node = self.by_id(NodeId(o.node))?;
        let noun = |index| self.entries.noun(EntryId { term: node.log.term_at(Index(index))?, index: Index(index) });
        let leader_id = *self.checks.leaders.get(&Term(o.term))?;
        let leader = self.name(leader_id);
        let is_leader = node.id == Some(leader_id);
        Some(match o.what.as_ref()? {
            What::Appended(new) if is_leader => {
                (Tone::Plain, format!("{leader} adds a {} to its log, and sends it to the others.", noun(new.last)?))
            }
            What::Appended(new) => {
                let noun = noun(new.last)?;
                (
                    Tone::Plain,
                    format!("Whoever gets the {noun} from {leader} writes it to disk, and then acknowledges it."),
                )
            }
            What::Committed(new) if is_leader => {
                let noun = noun(new.index)?;
                (
                    Tone::Good,
                    format!("A majority has the {noun} on disk, so {leader} commits it and answers the client."),
                )
            }
            What::Committed(new) => {
                (Tone::Good, format!("{leader} has told its followers that the {} is committed.", noun(new.index)?))
            }
            What::Compacted(log) => (
                Tone::Plain,
                format!("{} replaces its entries up to {} by a snapshot of their result.", node.name, log.index),
            ),
            _ => return None,
        })
    }
}

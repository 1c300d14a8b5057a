//! Infers which messages never arrived. Nodes only observe what they receive, so we derive losses in two ways:
//!
//! - a candidate asks every voter, and each voter observes its own reply. If a voter has not replied within a second,
//!   the request was lost. We skip voters that are up but that this console cannot reach, since they may have replied;
//! - a fault counts the messages that it drops, and its node reports the count. If a link is cut at only one end, that
//!   end counts both directions.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{Fault, Observation, Role, VoteCast},
};

use crate::{
    faults,
    snapshot::status::Status,
    world::events::{Stamp, hidden::Hidden},
};

/// A vote request without an answer for this long is lost.
const ANSWER_TIMEOUT_MS: u64 = 1_000;

/// Messages that a fault drops within this time share one row in the messages view.
const MERGE_WINDOW_MS: u64 = 1_000;

/// Maximum number of losses that we keep. The same limit applies to pending vote requests.
const KEPT_MAX: usize = 500;

/// One or more messages that never arrived.
#[derive(Clone, Debug, PartialEq)]
pub struct Lost {
    pub stamp: Stamp,
    pub from: NodeId,
    pub to: NodeId,
    pub what: Loss,
    /// Why the messages were lost, usually the description of a fault.
    pub why: String,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Loss {
    /// A vote or pre-vote request, represented by the candidate's observation.
    Request(Arc<Observation>),
    /// Messages that the fault with this id dropped at the sender.
    Dropped { count: u64, fault: u64 },
}

impl Lost {
    /// Returns the short label for the message chart.
    pub fn word(&self) -> String {
        match &self.what {
            Loss::Request(request) => format!("{}? lost: {}", vote_kind(request), self.why),
            Loss::Dropped { count, .. } => format!("{count} lost: {}", self.why),
        }
    }

    pub fn sentence(&self, name: &dyn Fn(NodeId) -> String) -> String {
        let what = match &self.what {
            Loss::Request(request) => format!("the {} request", vote_kind(request)),
            Loss::Dropped { count: 1, .. } => "1 message".into(),
            Loss::Dropped { count, .. } => format!("{count} messages"),
        };
        let term = match &self.what {
            Loss::Request(request) => format!(" in {}", Term(request.term)),
            Loss::Dropped { .. } => String::new(),
        };
        format!("lost {what} from {} to {}{term}: {}", name(self.from), name(self.to), self.why)
    }

    /// Returns the category under which the operator can hide this row.
    pub fn group(&self) -> Hidden {
        match self.what {
            Loss::Request(_) => Hidden::Votes,
            Loss::Dropped { .. } => Hidden::Appends,
        }
    }
}

fn vote_kind(request: &Observation) -> &'static str {
    if request.new_role() == Some(Role::PreCandidate) { "pre-vote" } else { "vote" }
}

/// A vote request that is waiting for replies.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    pub request: Arc<Observation>,
    /// The voters that have not replied, each with any known fault on its link.
    pub silent: BTreeMap<NodeId, Option<String>>,
    until_cluster_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Losses {
    pub lost: VecDeque<Lost>,
    pending: VecDeque<PendingRequest>,
}

impl Losses {
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Records a candidate's request, and the voters that have not replied yet.
    pub fn record_request(
        &mut self,
        request: &Arc<Observation>,
        silent: BTreeMap<NodeId, Option<String>>,
        cluster_ms: u64,
    ) {
        let until_cluster_ms = cluster_ms.saturating_add(ANSWER_TIMEOUT_MS);
        push(&mut self.pending, PendingRequest { request: Arc::clone(request), silent, until_cluster_ms });
    }

    /// Records a voter's reply. If we had already declared the request lost, takes that back.
    pub fn record_reply(&mut self, answer: &Observation, vote: &VoteCast) {
        let voter = NodeId(answer.node);
        let matches = |request: &Observation| {
            let pre = request.new_role() == Some(Role::PreCandidate);
            (request.node, pre) == (vote.candidate, vote.pre) && Stamp::of(request) <= Stamp::of(answer)
        };
        for pending in self.pending.iter_mut().filter(|pending| matches(&pending.request)) {
            pending.silent.remove(&voter);
        }
        self.lost.retain(|lost| !matches!(&lost.what, Loss::Request(request) if lost.to == voter && matches(request)));
    }

    /// Removes and returns the next request that has timed out.
    pub fn pop_expired(&mut self, cluster_ms: u64) -> Option<PendingRequest> {
        self.pending.pop_front_if(|pending| pending.until_cluster_ms <= cluster_ms)
    }

    pub fn record_lost_request(&mut self, request: Arc<Observation>, to: NodeId, why: String) {
        // Use a sequence number far above any real one, so that the loss sorts directly after the request.
        let stamp = Stamp { seq: (u64::MAX / 4 * 3).saturating_add(to.0), ..Stamp::of(&request) };
        push(&mut self.lost, Lost { stamp, from: NodeId(request.node), to, what: Loss::Request(request), why });
    }

    /// Records the messages that a node's faults dropped between two statuses.
    pub fn record_drops(&mut self, before: Option<&Status>, after: &Status) {
        let dropped = |fault: &Fault| fault.effect.map_or(0, |effect| effect.dropped);
        for fault in &after.faults {
            let Some(to) = faults::peer(fault) else { continue };
            let old = before.and_then(|before| before.faults.iter().find(|old| old.id == fault.id));
            let count = dropped(fault).saturating_sub(old.map_or(0, dropped));
            if count == 0 {
                continue;
            }
            let same = |lost: &&mut Lost| {
                matches!(lost.what, Loss::Dropped { fault: id, .. } if id == fault.id)
                    && lost.from == after.id()
                    && after.at_ms.saturating_sub(lost.stamp.at_ms) < MERGE_WINDOW_MS
            };
            if let Some(Lost { what: Loss::Dropped { count: sum, .. }, .. }) = self.lost.iter_mut().rev().find(same) {
                *sum = sum.saturating_add(count);
                continue;
            }
            let seq = (u64::MAX / 2).saturating_add(fault.id); // No observation has such a sequence number.
            let stamp = Stamp { at_ms: after.at_ms, logical: 0, node: after.node, seq };
            let what = Loss::Dropped { count, fault: fault.id };
            push(&mut self.lost, Lost { stamp, from: after.id(), to, what, why: faults::describe(fault) });
        }
    }
}

fn push<T>(kept: &mut VecDeque<T>, new: T) {
    kept.push_back(new);
    if kept.len() > KEPT_MAX {
        kept.pop_front();
    }
}

/// Describes a fault that could stop messages from `from` reaching `to`, if either node reports one.
pub fn fault_between(from: Option<&Status>, to: Option<&Status>) -> Option<String> {
    let a = from.map(Status::id);
    let b = to.map(Status::id);
    let find = |status: Option<&Status>, matches: &dyn Fn(&Fault) -> bool| {
        status?.faults.iter().find(|fault| matches(fault)).map(faults::describe)
    };
    find(from, &|fault| faults::peer(fault).is_some_and(|peer| Some(peer) == b))
        .or_else(|| find(to, &|fault| faults::cut(fault).is_some_and(|peer| Some(peer) == a)))
        .or_else(|| find(to, &faults::freezes))
}

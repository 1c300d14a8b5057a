//! Tracks membership changes and leadership transfers from the operator's request to the answer.
//!
//! A change is complete when the group leaves the joint membership. A removed node can then be shut down.

use std::collections::BTreeMap;

use raftdeck_raft::{
    ChangeError, Entry, EntryKind, Index, Learner, Membership, NodeId, Raft, RoleKind, Term, TransferError,
    TransferOutcome,
};
use raftdeck_users::audit::Note;

use super::{
    effects::{Answers, Refused},
    input::{Change, Ticket, Waiting},
};

/// The changes and the transfer that have no answer yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// The waiting caller, if any, and the target of the transfer in flight. The core may already have finished the
    /// transfer, in which case its next output has the outcome.
    transfer: Option<(Option<Ticket>, NodeId)>,
    /// Changes that have been appended, by the index and term of their entry.
    appended: BTreeMap<(Index, Term), Waiting>,
    /// Changes whose joint membership is applied. We answer them when it ends, because until then a departing node may
    /// still be needed for a majority.
    joint: Vec<Waiting>,
    /// The audit log entry of the change that started in this round.
    note: Option<Box<Note>>,
}

impl Changes {
    pub(super) fn unanswered(&self) -> usize {
        self.appended.len() + self.joint.len() + usize::from(matches!(self.transfer, Some((Some(_), _))))
    }

    pub(super) fn transfer(&mut self, raft: &mut Raft, ticket: Ticket, target: NodeId, answers: &mut Answers) {
        if raft.role() == RoleKind::Leader
            && let Some((_, in_flight)) = self.transfer
        {
            let error = TransferError::UnderWay { target: in_flight };
            answers.push((ticket, Err(transfer_refused(error, target))));
            return;
        }
        match raft.transfer(target) {
            Ok(()) => self.transfer = Some((Some(ticket), target)),
            Err(error) => answers.push((ticket, Err(transfer_refused(error, target)))),
        }
    }

    /// Begins a transfer of leadership for which no caller waits, unless one is in flight.
    pub(super) fn hand_over(&mut self, raft: &mut Raft, target: NodeId) {
        if self.transfer.is_none() && raft.transfer(target).is_ok() {
            self.transfer = Some((None, target));
        }
    }

    /// Answers the transfer that has ended. `commit` is the commit index.
    pub(super) fn transfer_ended(&mut self, outcome: TransferOutcome, commit: Index, answers: &mut Answers) {
        let Some((Some(ticket), _)) = self.transfer.take() else { return };
        let answer = match outcome {
            TransferOutcome::Done { .. } => Ok(commit),
            TransferOutcome::OtherLeads { leader } => {
                Err(Refused::NotNow(format!("the transfer failed: {leader} leads")))
            }
            TransferOutcome::TimedOut => {
                Err(Refused::NotNow("the transfer failed: it took longer than an election timeout".into()))
            }
        };
        answers.push((ticket, answer));
    }

    pub(super) fn begin(&mut self, raft: &mut Raft, waiting: Waiting, change: Change, answers: &mut Answers) {
        let note = if let Change::Audited { note, .. } = &change { Some(note.clone()) } else { None };
        let appended =
            next_membership(raft, change).and_then(|next| raft.change_membership(next).map_err(change_refused));
        match appended {
            Ok((term, index)) => {
                self.appended.insert((index, term), waiting);
                self.note = note;
            }
            Err(refused) => answers.push((waiting.ticket, Err(refused))),
        }
    }

    /// Takes the audit log entry of the change that has just begun, for the caller to propose.
    pub(super) fn take_audit_note(&mut self) -> Option<Box<Note>> {
        self.note.take()
    }

    /// Answers the changes that have waited too long: a node that no longer leads may never apply their entries.
    /// `leads_in` is the term in which this node leads, if it does.
    pub(super) fn give_up(&mut self, leads_in: Option<Term>, is_too_long: impl Fn(u64) -> bool, answers: &mut Answers) {
        let is_lost = |(_, term): &(Index, Term), waiting: &mut Waiting| {
            Some(*term) != leads_in && is_too_long(waiting.since_tick)
        };
        let appended = self.appended.extract_if(.., is_lost).map(|(_, waiting)| waiting);
        answers.extend(appended.map(|waiting| (waiting.ticket, Err(Refused::Unknown))));
        if leads_in.is_none() {
            let joint = self.joint.extract_if(.., |waiting| is_too_long(waiting.since_tick));
            answers.extend(joint.map(|waiting| (waiting.ticket, Err(Refused::Unknown))));
        }
    }

    /// Answers the changes whose entries were replaced by a snapshot at `index`. Their outcome is unknown.
    pub(super) fn give_up_until(&mut self, index: Index, answers: &mut Answers) {
        let covered = self.appended.extract_if(..=(index, Term(u64::MAX)), |_, _| true).map(|(_, w)| w);
        let covered = covered.chain(self.joint.drain(..));
        answers.extend(covered.map(|waiting| (waiting.ticket, Err(Refused::Unknown))));
    }

    /// Answers the changes that an applied entry decides. The entry may contain a change, complete one, or have
    /// replaced one at the same index. We can only refuse a replaced change now: until another entry commits at its
    /// index, a later leader could still commit the change from its own log.
    pub(super) fn answer(&mut self, entry: &Entry, answers: &mut Answers) {
        let membership = match &entry.kind {
            EntryKind::Membership(membership) => Some(membership),
            EntryKind::Noop | EntryKind::Command(_) => None,
        };
        let is_joint = membership.is_some_and(|membership| membership.is_joint());
        // A membership that is not joint completes the changes that were waiting for the joint phase to end.
        if membership.is_some() && !is_joint {
            let ended = self.joint.drain(..);
            answers.extend(ended.map(|waiting| (waiting.ticket, Ok(entry.index))));
        }
        // If the entry has the change's term, it is the change's own entry. Otherwise another leader has replaced the
        // change.
        while let Some(first) = self.appended.first_entry().filter(|first| first.key().0 <= entry.index) {
            let ((_, term), waiting) = first.remove_entry();
            let is_own_entry = term == entry.term;
            if is_own_entry && is_joint {
                self.joint.push(waiting);
            } else {
                let answer = if is_own_entry { Ok(entry.index) } else { Err(Refused::Superseded) };
                answers.push((waiting.ticket, answer));
            }
        }
    }
}

/// The membership that [`Changes::begin`] would append now.
pub(super) fn plan(raft: &Raft, change: Change) -> Result<Membership, Refused> {
    raft.plan_membership(next_membership(raft, change)?).map_err(change_refused)
}

/// Returns the membership that would result from a change.
fn next_membership(raft: &Raft, change: Change) -> Result<Membership, Refused> {
    if raft.role() != RoleKind::Leader {
        return Err(Refused::NotLeader { leader: raft.leader() });
    }
    let mut next = raft.membership().clone();
    match change {
        // A learner that has never answered may have been added with a mistyped address.
        Change::Add { node, address, promote }
            if next.learners.get(&node).is_some_and(|learner| learner.storage.is_none())
                && next.addresses.get(&node).is_some_and(|old| *old != address) =>
        {
            next.learners.entry(node).and_modify(|learner| learner.promote |= promote);
            next.addresses.insert(node, address);
        }
        Change::Add { node, promote: true, .. } if next.learners.get(&node).is_some_and(|learner| !learner.promote) => {
            next.learners.entry(node).and_modify(|learner| learner.promote = true);
        }
        Change::Add { node, .. } if next.contains(node) => {
            return Err(Refused::NotNow(format!("{node} is a member already")));
        }
        Change::Add { node, address, promote } => {
            next.learners.insert(node, Learner { promote, storage: None });
            next.addresses.insert(node, address);
        }
        Change::Remove { node } if !next.contains(node) => {
            return Err(Refused::NotNow(format!("{node} is no member")));
        }
        Change::Remove { node } => {
            next.voters.remove(&node);
            next.learners.remove(&node);
        }
        Change::Audited { change, .. } => return next_membership(raft, *change),
        Change::To(membership) => next = *membership,
        Change::Voters(voters) => {
            for node in &voters {
                match next.learners.remove(node) {
                    Some(learner) => next.storages.extend(learner.storage.map(|s| (*node, s))),
                    None if next.voters.contains(node) => {}
                    None => return Err(Refused::NotNow(format!("{node} is no member: add it first"))),
                }
            }
            next.voters = voters.into_iter().collect();
        }
    }
    next.outgoing.clear();
    Ok(next)
}

fn transfer_refused(error: TransferError, target: NodeId) -> Refused {
    match error {
        TransferError::NotLeader { leader } => Refused::NotLeader { leader },
        TransferError::AlreadyLeads => Refused::NotNow(format!("{target} leads already")),
        TransferError::NoVoter => Refused::NotNow(format!("{target} is no voter")),
        TransferError::Unfit => Refused::NotNow(format!(
            "{target} cannot lead with its disk, state, certificate or links; see `raftdeck problems`"
        )),
        TransferError::Damaged => Refused::NotNow(format!("the replica of {target} is still resyncing")),
        TransferError::UnderWay { target } => Refused::AskAgain(format!("a transfer to {target} is under way")),
    }
}

fn change_refused(error: ChangeError) -> Refused {
    match error {
        ChangeError::NotLeader { leader } => Refused::NotLeader { leader },
        ChangeError::TooEarly => Refused::AskAgain("this leader has just been elected".into()),
        ChangeError::UnderWay { index } => Refused::AskAgain(format!("the change of entry {index} is under way")),
        ChangeError::NoVoters => Refused::NotNow("no voter would be left".into()),
        ChangeError::Twice { node } => Refused::NotNow(format!("{node} would be voter and learner")),
        ChangeError::NothingToDo => Refused::NotNow("the membership is so already".into()),
    }
}

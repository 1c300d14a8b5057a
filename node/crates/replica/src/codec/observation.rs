//! Converts the events of a replica to observations on the wire.

use std::time::Duration;

use raftdeck_raft::{
    Cause, GroupId, Index, MessageRefusal, NodeId, Observation, Observed, RoleKind, Sending, Term, TransferOutcome,
};
use raftdeck_shared::wire::{self, MessageError, Reason, observation::What};

use super::{job_event, membership, message::refusal_to_wire};
use crate::group::{Details, Event};

/// Converts an event. `tick` is the duration of one of the core's ticks.
#[must_use]
pub fn to_wire(group: GroupId, tick: Duration, event: Event) -> wire::Observation {
    let (term, message_id, what) = match event {
        Event::Core(Observed { term, what }, details) => {
            (term, message_id_of(&what), core_to_wire(tick, &what, &details))
        }
        Event::Corrupt { term, record } => {
            (term, 0, What::DiskDamaged(wire::DiskDamaged { until: 0, record: Some(record) }))
        }
        Event::Repaired { term, record, peer } => {
            let peer = peer.map_or(0, |peer| peer.0);
            (term, 0, What::DiskRepaired(wire::DiskRepaired { index: 0, record: Some(record), peer }))
        }
        Event::Applied { term, index, what } => {
            (term, 0, What::Job(wire::JobsChanged { index: index.0, event: Some(job_event::to_wire(what)) }))
        }
    };
    wire::Observation { group: group.0, term: term.0, message_id, what: Some(what), ..Default::default() }
}

#[must_use]
pub fn role_to_wire(role: RoleKind) -> wire::Role {
    match role {
        RoleKind::Follower => wire::Role::Follower,
        RoleKind::PreCandidate => wire::Role::PreCandidate,
        RoleKind::Candidate => wire::Role::Candidate,
        RoleKind::Leader => wire::Role::Leader,
    }
}

/// Returns the id of the message that caused an observation, or 0 if there was none.
fn message_id_of(what: &Observation) -> u64 {
    match *what {
        Observation::LeaderFound { message, .. }
        | Observation::VoteCast { message, .. }
        | Observation::VoteReceived { message, .. }
        | Observation::MessageRefused { message, .. }
        | Observation::Truncated { message, .. } => message,
        Observation::Appended { message, .. } => message.unwrap_or_default(),
        Observation::Became { cause, .. } | Observation::TermRaised { cause } | Observation::Sending { cause, .. } => {
            match cause {
                Cause::HigherTerm { message, .. }
                | Cause::OtherLeads { message, .. }
                | Cause::Answer { message }
                | Cause::TransferAsked { message, .. } => message,
                _ => 0,
            }
        }
        _ => 0,
    }
}

/// Converts an observation of the consensus core, adding the `details` that the replica has supplied.
fn core_to_wire(tick: Duration, what: &Observation, details: &Details) -> What {
    let cause = |cause| Some(cause_to_wire(tick, cause));
    match *what {
        Observation::Became { role, cause: why } => {
            What::RoleChanged(wire::RoleChanged { role: role_to_wire(role).into(), cause: cause(why) })
        }
        Observation::TermRaised { cause: why } => What::TermChanged(wire::TermChanged { cause: cause(why) }),
        Observation::LeaderFound { leader, .. } => What::LeaderFound(wire::LeaderFound { leader: leader.0 }),
        Observation::VoteCast { candidate, asked, pre, refused, .. } => {
            let (refusal, refused_for) = refusal_to_wire(refused);
            What::VoteCast(wire::VoteCast {
                candidate: candidate.0,
                asked_term: asked.0,
                pre,
                refusal: refusal.into(),
                refused_for,
            })
        }
        Observation::VoteReceived { voter, pre, refused, .. } => {
            let (refusal, refused_for) = refusal_to_wire(refused);
            What::VoteReceived(wire::VoteReceived { voter: voter.0, pre, refusal: refusal.into(), refused_for })
        }
        Observation::FounderMissing { founder, has_entries } => {
            What::FounderMissing(wire::FounderMissing { founder: founder.0, has_entries })
        }
        Observation::Appended { first, last, .. } => {
            What::Appended(wire::EntriesAppended { first: first.0, last: last.0 })
        }
        Observation::Truncated { from, .. } => What::Discarded(wire::EntriesDiscarded { from: from.0 }),
        Observation::Committed { index } => {
            let on_disk = match details {
                Details::OnDisk(nodes) => nodes.iter().map(|node| node.0).collect(),
                Details::None | Details::Membership(_) => Vec::new(),
            };
            What::Committed(wire::EntriesCommitted { index: index.0, on_disk })
        }
        Observation::MessageRefused { from, why, .. } => {
            let (error, number) = match why {
                MessageRefusal::TermTooHigh(Term(term)) => (MessageError::TermTooHigh, term),
                MessageRefusal::SecondLeader { leader } => (MessageError::SecondLeader, leader.0),
                MessageRefusal::Contradiction(Index(index)) => (MessageError::Contradiction, index),
                MessageRefusal::Unreadable(Index(index)) => (MessageError::UnreadableEntry, index),
                MessageRefusal::OtherOrigin => (MessageError::OtherOrigin, 0),
            };
            let peer = from.0;
            let error = error.into();
            let text = String::new();
            What::MessageRefused(wire::MessageRefused { peer, error, number, text })
        }
        Observation::StateDiffers { peer, index } => {
            What::StateDiffers(wire::StateDiffers { peer: peer.0, index: index.0 })
        }
        Observation::Sending { peer, how, cause: why } => {
            let replication = match how {
                Sending::Probing => wire::Replication::Probing,
                Sending::Replicating => wire::Replication::Streaming,
                Sending::Snapshot => wire::Replication::Snapshot,
            };
            let peer = peer.0;
            let replication = replication.into();
            What::ReplicationChanged(wire::ReplicationChanged { peer, replication, cause: cause(why) })
        }
        Observation::MembershipChanged { index, .. } => {
            let membership = match details {
                Details::Membership(membership) => Some(membership::to_wire(membership)),
                Details::None | Details::OnDisk(_) => None,
            };
            What::MembershipChanged(Box::new(wire::MembershipChanged { index: index.0, membership }))
        }
        Observation::TransferStarted { target, asked_for } => {
            What::TransferStarted(wire::TransferStarted { target: target.0, disk_stalled: !asked_for })
        }
        Observation::TransferEnded { target, outcome } => {
            let leader = match outcome {
                TransferOutcome::Done { .. } => target.0,
                TransferOutcome::OtherLeads { leader } => leader.0,
                TransferOutcome::TimedOut => 0,
            };
            What::TransferEnded(wire::TransferEnded { target: target.0, leader })
        }
        Observation::Compacted { index } => What::Compacted(wire::LogCompacted { index: index.0 }),
        Observation::SnapshotInstalled { index } => What::SnapshotInstalled(wire::SnapshotInstalled { index: index.0 }),
        Observation::Damaged { until } => What::DiskDamaged(wire::DiskDamaged { until: until.0, record: None }),
        Observation::Resynced { index } => {
            What::DiskRepaired(wire::DiskRepaired { index: index.0, ..Default::default() })
        }
    }
}

/// Converts the reason for a change of role, term or replication mode.
fn cause_to_wire(tick: Duration, cause: Cause) -> wire::Cause {
    let plain = |reason: Reason| wire::Cause { reason: reason.into(), ..Default::default() };
    let with_node = |reason, node: NodeId| wire::Cause { node: node.0, ..plain(reason) };
    let with_votes = |reason, votes| wire::Cause { votes: u32::try_from(votes).unwrap_or(u32::MAX), ..plain(reason) };
    match cause {
        Cause::ElectionTimeout { ticks } => {
            let silent_ms = u64::try_from((tick * ticks).as_millis()).unwrap_or(u64::MAX);
            wire::Cause { silent_ms, ..plain(Reason::ElectionTimeout) }
        }
        Cause::LeaderGone { leader } => with_node(Reason::LeaderGone, leader),
        Cause::PreVoteWon { votes } => with_votes(Reason::PreVoteWon, votes),
        Cause::ElectionWon { votes } => with_votes(Reason::ElectionWon, votes),
        Cause::Ordered => plain(Reason::Fault),
        Cause::CampaignLost => plain(Reason::ElectionLost),
        Cause::HigherTerm { from, .. } => with_node(Reason::HigherTerm, from),
        Cause::OtherLeads { leader, .. } => with_node(Reason::OtherLeader, leader),
        Cause::MajoritySilent => plain(Reason::MajoritySilent),
        Cause::Removed => plain(Reason::Removed),
        Cause::RolledBack => plain(Reason::RolledBack),
        Cause::TransferAsked { from, .. } => with_node(Reason::Transfer, from),
        Cause::Answer { .. } => plain(Reason::Answer),
        Cause::SilentInFlight => plain(Reason::NoAnswer),
        Cause::NewLeader => plain(Reason::NewLeader),
        Cause::NewMember => plain(Reason::NewMember),
        Cause::LogCompacted => plain(Reason::LogCompacted),
    }
}

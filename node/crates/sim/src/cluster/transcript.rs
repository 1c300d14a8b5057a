//! Formats events, messages and node state as lines of a transcript.

use raftdeck_jobs::Reply;
use raftdeck_raft::{
    Append, Body, Cause, Envelope, GroupId, Index, Log, Membership, NodeId, Observation, Observed, Rejection, RoleKind,
    Sending, Term, VoteRefusal,
};
use raftdeck_replica::{
    codec::{membership, message::refusal_to_wire, observation::to_wire},
    group::{Applied, Event, Refused, Replica},
};
use raftdeck_scenario::messages::Traffic;
use raftdeck_shared::{
    describe::{self, describe},
    wire,
};

use super::{
    ask::is_client_ticket,
    event::{ClusterEvent, TICK},
};

/// Describes an event. Returns `None` for internal requests, and for events that would repeat another line.
pub(crate) fn line(event: &ClusterEvent) -> Option<String> {
    match event {
        ClusterEvent::Observed(node, event) => observation(*node, event),
        ClusterEvent::ControlAnswered(ticket, _) | ClusterEvent::Answered(ticket, _) if !is_client_ticket(*ticket) => {
            None
        }
        ClusterEvent::ControlAnswered(ticket, answer) => {
            let done = |index: &Index| format!("done at index {index}");
            Some(format!("client {}: {}", ticket.0, outcome(answer.as_ref(), done)))
        }
        ClusterEvent::Answered(ticket, answer) => {
            let done = |Applied { index, reply }: &Applied| describe_reply(*index, reply);
            Some(format!("client {}: {}", ticket.0, outcome(answer.as_ref(), done)))
        }
        ClusterEvent::DiskFailed(node, error) => Some(format!("{node} exits: {error}")),
    }
}

/// Describes the outcome that a client sees. `answer` is `None` if the node crashed.
fn outcome<T>(answer: Option<&Result<T, Refused>>, done: impl Fn(&T) -> String) -> String {
    match answer {
        None => "unknown outcome: its node crashed".into(),
        Some(Err(Refused::NotLeader { leader: Some(leader) })) => format!("not done: {leader} is the leader"),
        Some(Err(refused)) => refused.to_string(),
        Some(Ok(answer)) => done(answer),
    }
}

fn describe_reply(index: Index, reply: &Reply) -> String {
    match reply {
        Reply::Submitted(Ok(jobs)) => {
            let ids: Vec<String> = jobs.iter().map(|j| j.id.to_string()).collect();
            format!("job {} at index {index}", ids.join(", "))
        }
        Reply::Submitted(Err(refusal)) => refusal.to_string(),
        Reply::Claimed(jobs) => match jobs.first() {
            None => "no job".into(),
            Some(job) => format!("job {}, attempt {}, token {}", job.id, job.attempt, job.token),
        },
        Reply::Acked(settled) | Reply::Failed(settled) | Reply::Released(settled) => match settled.first() {
            Some(Ok(settled)) if settled.repeated => format!("the job is {} already", settled.state),
            Some(Ok(settled)) => format!("the job is {} at index {index}", settled.state),
            Some(Err(refusal)) => refusal.to_string(),
            None => format!("done at index {index}"),
        },
        Reply::SessionOpened { session } => format!("session {session}"),
        reply => reply.refusal().unwrap_or_else(|| format!("done at index {index}")),
    }
}

/// Names the kind of traffic that a link fault affects.
pub(crate) fn traffic(traffic: Traffic) -> &'static str {
    match traffic {
        Traffic::All => "messages",
        Traffic::Votes => "votes",
        Traffic::Entries => "entries",
        Traffic::Heartbeats => "heartbeats",
        Traffic::Orders => "leadership transfers",
    }
}

pub(crate) fn message(envelope: &Envelope) -> String {
    let term = envelope.term;
    let index = |(index, term): (Index, Term)| format!("{index} of {term}");
    match &envelope.body {
        Body::RequestVote { pre: true, last, .. } => {
            format!("pre-vote request for {term}, log ends at {}", index(*last))
        }
        Body::RequestVote { pre: false, last, .. } => format!("vote request for {term}, log ends at {}", index(*last)),
        Body::Vote { pre, asked, refused } => match (pre, refused) {
            (true, None) => format!("pre-vote for {asked}"),
            (false, None) => format!("vote for {asked}"),
            (true, Some(refused)) => format!("no pre-vote for {asked}: {}", refusal(*refused)),
            (false, Some(refused)) => format!("no vote for {asked}: {}", refusal(*refused)),
        },
        Body::Append(Append { prev, entries, commit }) => {
            let count = entries.len();
            format!("{term} append of {count} after {}, committed {commit}", index(*prev))
        }
        Body::Appended { index, .. } => format!("{term} has {index} on disk"),
        Body::Rejected(Rejection { wants_snapshot: Some(index), .. }) => format!("needs a snapshot as of {index}"),
        Body::Rejected(Rejection { prev, hint, .. }) => {
            format!("{term} conflict at {prev}, may match at {}", index(*hint))
        }
        Body::Heartbeat { commit, .. } => format!("{term} heartbeat, committed {commit}"),
        Body::HeartbeatReply { .. } => format!("{term} heartbeat reply"),
        Body::Repair(_) => "about a repair".to_owned(),
        Body::TimeoutNow => format!("{term} start an election now"),
        Body::SnapshotOffer(meta) => format!("{term} offers a snapshot up to {}", meta.start.index),
        Body::SnapshotWanted { offset, .. } => format!("{term} requests the snapshot from byte {offset}"),
        Body::SnapshotChunk(_) => format!("{term} snapshot chunk"),
    }
}

pub(crate) fn membership(membership: &Membership) -> String {
    describe::membership(&membership::to_wire(membership), &|node| node.to_string())
}

/// Describes the membership in a node's log, and which entry it comes from.
pub(crate) fn members(node: NodeId, replica: Option<&Replica>) -> String {
    let Some(replica) = replica else { return format!("{node} down") };
    let log = replica.raft().log();
    match log.membership_index() {
        Index(0) => format!("{node}: {}", membership(log.membership())),
        index => format!("{node}: {}, from entry {index}", membership(log.membership())),
    }
}

/// Describes what a leader knows of each follower.
pub(crate) fn followers(node: NodeId, replica: Option<&Replica>) -> Vec<String> {
    let Some(replica) = replica else { return vec![format!("{node} down")] };
    let follower = |(peer, view): (NodeId, raftdeck_raft::PeerView)| {
        let how = match (view.sending, view.snapshot_offset) {
            (Sending::Probing, _) => "probing".to_owned(),
            (Sending::Replicating, _) => "replicating".to_owned(),
            (Sending::Snapshot, offset) => format!("snapshot, {} bytes stored", offset.unwrap_or(0)),
        };
        let matched = view.matched;
        let next = view.next;
        let in_flight = view.in_flight;
        format!("{node} -> {peer} {how}, has {matched}, next {next}, in flight {in_flight}")
    };
    replica.raft().followers().map(follower).collect()
}

/// Describes an observation, unless another line already covers it. For example, a role change shows the new term.
fn observation(node: NodeId, event: &Event) -> Option<String> {
    let term = match event {
        Event::Core(Observed { what, .. }, _) if repeats_a_line(what) => return None,
        Event::Core(Observed { term, .. }, _) | Event::Corrupt { term, .. } | Event::Repaired { term, .. } => term,
        Event::Applied { .. } => return None,
    };
    let observation = to_wire(GroupId::FIRST, TICK, event.clone());
    let text = describe(&wire::Observation { node: node.0, ..observation }, &|node| node.to_string())?;
    Some(format!("{term} {text}"))
}

fn repeats_a_line(what: &Observation) -> bool {
    matches!(
        what,
        Observation::TermRaised { .. }
            | Observation::VoteReceived { .. }
            | Observation::Sending { cause: Cause::NewLeader | Cause::NewMember, .. }
    )
}

fn refusal(refused: VoteRefusal) -> String {
    let (refusal, node) = refusal_to_wire(Some(refused));
    describe::refusal(refusal, node, &|node| node.to_string()).unwrap_or_default()
}

/// Describes the state of a node.
pub(crate) fn status(node: NodeId, replica: Option<&Replica>) -> String {
    let Some(replica) = replica else { return format!("{node} down") };
    let raft = replica.raft();
    let machine = replica.machine();
    let (last, _) = raft.log().last();
    let leads = match (raft.role(), raft.leader()) {
        (RoleKind::Leader, _) => String::new(),
        (_, Some(leader)) => format!(" of {leader}"),
        (_, None) => " without a leader".into(),
    };
    let vote = match (raft.is_damaged(), raft.membership().counts(raft.id(), raft.storage())) {
        (true, _) => ", damaged",
        (false, true) => "",
        (false, false) => ", without a vote",
    };
    format!(
        "{node} {} {}{leads}, last {last}, durable {}, commit {}, applied {}{vote}",
        raft.term(),
        raft.role().as_str(),
        raft.log().durable(),
        raft.commit(),
        machine.applied(),
    )
}

/// Lists the terms of the entries in a log, with `|` after the last committed one.
pub(crate) fn log(node: NodeId, replica: Option<&Replica>) -> String {
    let Some(replica) = replica else { return format!("{node} down") };
    let log: &Log = replica.raft().log();
    let commit = replica.raft().commit();
    let mut text = format!("{node}");
    for entry in log.range(raftdeck_raft::Index(1), log.last().0) {
        let Term(term) = entry.term;
        text += &format!(" {term}");
        if entry.index == commit {
            text += " |";
        }
    }
    text
}

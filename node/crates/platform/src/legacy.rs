//! Compatibility with programs written for release 0.1.0. They match on the strings below, so these must never change.

use std::ffi::OsStr;

use raftdeck_shared::{
    describe::describe,
    faults,
    ids::{NodeId, Term},
    job_events,
    legacy::{Fields, Legacy},
    wire::{
        Cause, FaultEnd, JobsChanged, ListRequest, Observation, ObservationKind as Kind, ObserveRequest, Reason,
        Replication, VoteRefusal, fault_spec::Fault, jobs_changed::Event, observation::What,
    },
};

/// Returns the environment variable that holds the node's name. Returns `None` if its value is a path, because
/// `raftdeck` uses the same variable to locate the node binary.
pub fn name_variable(value: Option<&OsStr>) -> Option<&'static str> {
    value.is_none_or(|value| !value.as_encoded_bytes().contains(&b'/')).then_some("RAFTDECK_NODE")
}

/// Returns whether the caller of a job listing can handle an empty page. That requires resuming from `next_before`,
/// whereas older callers resume after a page's last job. Searches and summaries were added along with `next_before`, so
/// they imply support for it. Their 0.2.0 callers also time out on a page after two seconds.
pub fn accepts_empty_page(request: &ListRequest) -> bool {
    let ListRequest { allow_empty, summary, words, error, older_than_ms, newer_than_ms, batch, .. } = request;
    *allow_empty
        || *summary
        || !words.is_empty()
        || !batch.is_empty()
        || !error.is_empty()
        || *older_than_ms > 0
        || *newer_than_ms > 0
}

/// Applies the request's `kinds` filter, and adds the legacy fields unless the reader has opted out of them.
pub fn for_reader(observation: Observation, request: &ObserveRequest) -> Option<Observation> {
    if request.typed_only && request.kinds.is_empty() {
        return Some(observation);
    }
    let fields = fields(&observation)?;
    let is_wanted = request.kinds.is_empty() || request.kinds.contains(&fields.kind);
    if !is_wanted {
        return None;
    }
    let legacy = if request.typed_only { None } else { Some(Legacy(Box::new(fields))) };
    Some(Observation { legacy, ..observation })
}

pub(crate) fn fault_end(end: FaultEnd) -> &'static str {
    match end {
        FaultEnd::Unspecified => "",
        FaultEnd::Healed => "healed",
        FaultEnd::Expired => "ran out",
        FaultEnd::Replaced => "replaced",
    }
}

fn with_text(kind: Kind, cause: impl Into<String>) -> Fields {
    Fields { kind: kind.into(), cause: cause.into(), ..Fields::default() }
}

/// Converts an observation to the flat fields that release 0.1.0 used.
fn fields(observation: &Observation) -> Option<Fields> {
    let at_index = |index, kind, cause: &str| Fields { index, ..with_text(kind, cause) };
    let about_peer = |peer, granted, kind, cause: &str| Fields { peer, granted, ..with_text(kind, cause) };
    Some(match observation.what.as_ref()? {
        What::RoleChanged(changed) => Fields { role: changed.role, ..with_cause(Kind::Role, changed.cause) },
        What::TermChanged(changed) => with_cause(Kind::Term, changed.cause),
        What::LeaderFound(found) => about_peer(found.leader, false, Kind::Leader, ""),
        What::VoteCast(vote) => {
            let asked_term = Term(vote.asked_term);
            let why = refusal(vote.refusal(), vote.refused_for, asked_term);
            let granted = why.is_none();
            let cause = why.unwrap_or_else(|| format!("for {asked_term}"));
            Fields { pre: vote.pre, ..about_peer(vote.candidate, granted, Kind::VoteCast, &cause) }
        }
        What::VoteReceived(vote) => {
            let why = refusal(vote.refusal(), vote.refused_for, Term(observation.term));
            Fields {
                pre: vote.pre,
                ..about_peer(vote.voter, why.is_none(), Kind::VoteReceived, &why.unwrap_or_default())
            }
        }
        What::Appended(entries) => Fields { last_index: entries.last, ..at_index(entries.first, Kind::Appended, "") },
        What::Discarded(entries) => {
            at_index(entries.from, Kind::Truncated, "the leader of this term has other entries there")
        }
        What::Committed(entries) => at_index(entries.index, Kind::Committed, ""),
        What::ReplicationChanged(changed) => {
            let granted = changed.replication() == Replication::Streaming;
            Fields { peer: changed.peer, granted, ..with_cause(Kind::Progress, changed.cause) }
        }
        What::MembershipChanged(changed) => {
            let is_joint = changed.membership.as_ref().is_some_and(|members| !members.outgoing.is_empty());
            at_index(
                changed.index,
                Kind::Membership,
                if is_joint { "joint: two majorities must agree" } else { "in force" },
            )
        }
        What::TransferStarted(transfer) => {
            let cause = if transfer.disk_stalled { "begun, as its own disk stands still" } else { "begun" };
            about_peer(transfer.target, false, Kind::Transfer, cause)
        }
        What::TransferEnded(transfer) => {
            let leader = NodeId(transfer.leader);
            let is_done = transfer.leader == transfer.target;
            let cause = match transfer.leader {
                0 => "failed: it took longer than an election timeout".into(),
                _ if is_done => format!("{leader} leads"),
                _ => format!("failed: {leader} leads"),
            };
            about_peer(transfer.target, is_done, Kind::Transfer, &cause)
        }
        What::Compacted(log) => {
            at_index(log.index, Kind::Snapshot, "entries up to here left the log: the state has them")
        }
        What::SnapshotInstalled(snapshot) => Fields {
            granted: true,
            ..at_index(snapshot.index, Kind::Snapshot, "a snapshot took the place of log and state")
        },
        What::DiskDamaged(damage) if damage.record.is_none() => {
            let cause = "the disk lost entries that were acknowledged: no vote until they are here again";
            at_index(damage.until, Kind::Damage, cause)
        }
        What::DiskRepaired(repair) if repair.record.is_none() => {
            Fields { granted: true, ..at_index(repair.index, Kind::Damage, "what was lost is here again") }
        }
        What::NodeStarted(_) => with_text(Kind::Node, "started"),
        What::NodeStopping(_) => with_text(Kind::Node, "stopping"),
        What::PeerConnected(link) => about_peer(link.peer, true, Kind::Link, ""),
        What::PeerDisconnected(link) => about_peer(link.peer, false, Kind::Link, &link.error),
        What::FaultStarted(fault) | What::FaultEnded(fault) => {
            let spec = fault.spec?.fault?;
            let has_ended = fault.end() != FaultEnd::Unspecified;
            let cause = if has_ended { fault_end(fault.end()).into() } else { fault_text(&spec) };
            let peer = faults::peer(&spec).unwrap_or_default();
            let effect = if has_ended { fault.effect } else { None };
            Fields { peer, fault: fault.id, effect, ..with_text(Kind::Fault, cause) }
        }
        What::Job(changed) => at_index(changed.index, Kind::Job, &job_text(changed).unwrap_or_default()),
        // Newer kinds must be sent too, because readers expect no gaps in `seq`.
        _ => with_text(Kind::Unspecified, describe(observation, &|node| node.to_string()).unwrap_or_default()),
    })
}

/// Returns the legacy fields for a change, with its cause as text.
fn with_cause(kind: Kind, cause: Option<Cause>) -> Fields {
    let cause = cause.unwrap_or_default();
    let node = NodeId(cause.node);
    let by_node = |text: &str| Fields { peer: cause.node, ..with_text(kind, format!("{node} {text}")) };
    match cause.reason() {
        Reason::Unspecified => with_text(kind, ""),
        Reason::ElectionTimeout => with_text(kind, format!("heard no leader for {} ms", cause.silent_ms)),
        Reason::LeaderGone => with_text(kind, format!("the process of {node} is gone")),
        Reason::PreVoteWon => with_text(kind, format!("{} would vote for it", cause.votes)),
        Reason::ElectionWon => with_text(kind, format!("{} votes", cause.votes)),
        Reason::ElectionLost => with_text(kind, "too many refused"),
        Reason::HigherTerm => by_node("knows a higher term"),
        Reason::OtherLeader => by_node("leads this term"),
        Reason::Transfer => by_node("hands over"),
        Reason::MajoritySilent => with_text(kind, "it heard no majority"),
        Reason::Removed => with_text(kind, "it was removed"),
        Reason::Answer => with_text(kind, "by its answer"),
        Reason::NoAnswer => with_text(kind, "what was in flight is taken for lost"),
        Reason::NewLeader => with_text(kind, "a new leader knows nothing of it yet"),
        Reason::NewMember => with_text(kind, "a new member"),
        Reason::LogCompacted => with_text(kind, "it needs entries that are no longer in the log"),
    }
}

/// Returns why a vote was refused, or `None` if it was granted.
fn refusal(refusal: VoteRefusal, node: u64, term: Term) -> Option<String> {
    Some(match refusal {
        VoteRefusal::None => return None,
        VoteRefusal::StaleTerm => format!("{term} is over"),
        VoteRefusal::AlreadyVoted => format!("already voted for {} in {term}", NodeId(node)),
        VoteRefusal::LogBehind => "the candidate's log is behind".into(),
        VoteRefusal::LeaderAlive => format!("the leader {} is alive", NodeId(node)),
        VoteRefusal::Damaged => "the voter's disk is damaged".into(),
    })
}

fn fault_text(fault: &Fault) -> String {
    match fault {
        Fault::Cut(_) | Fault::OneWayCut(_) | Fault::Pause(_) => faults::kind(fault).into(),
        Fault::DiskStall(stall) => format!("disk stall of {} ms a write", stall.write_ms),
        Fault::Clock(clock) if clock.offset_ms < 0 => format!("clock {} ms behind", clock.offset_ms.unsigned_abs()),
        Fault::Clock(clock) => format!("clock {} ms ahead", clock.offset_ms),
        _ => faults::words(fault),
    }
}

fn job_text(changed: &JobsChanged) -> Option<String> {
    match changed.event.as_ref()? {
        Event::CancelRequested(ids) => Some(format!("job {} asked to stop", ids.first)),
        Event::Retried(ids) => Some(format!("job {} retried now", ids.first)),
        Event::Due(moved) => Some(format!("time moved {moved} jobs on")),
        _ => job_events::describe(changed),
    }
}

#[cfg(test)]
mod tests;

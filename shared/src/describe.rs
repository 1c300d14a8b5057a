//! Formats observations as text, for the console, `raftdeck watch`, the demo and the simulator's transcripts.
//!
//! `tests/describe.rs` lists one example of each observation with its text.

use raftdeck_types::JobState;

use crate::{
    faults,
    ids::NodeId,
    job_events,
    states::from_number,
    wire::{
        Cause, ChangeScheduleRequest, ChangeUserRequest, DiskDamaged, DiskRepaired, EntryPurpose, Fault, FaultEnd,
        MembersChange, MembersStep, Membership, MessageError, MessageRefused, Observation, Reason, Replication, Role,
        Standing, StopReason, StoredRecord, Topic, VoteRefusal, change_schedule_request::Change, observation::What,
        operator_request::Request, place_request::Change as Place, shortfall,
    },
};

/// A function that returns a node's name.
pub type Names<'a> = &'a dyn Fn(NodeId) -> String;

/// Describes an observation in one sentence that names its node. Returns `None` for a kind unknown to this release.
///
/// Untrusted text, such as a worker's name, is included unchanged. Sanitise the result before printing it to a
/// terminal.
#[must_use]
pub fn describe(observation: &Observation, names: Names<'_>) -> Option<String> {
    let name = |node: u64| names(NodeId(node));
    let node = name(observation.node);
    let term = format!("term {}", observation.term);
    Some(match observation.what.as_ref()? {
        What::RoleChanged(changed) => {
            let action = match changed.role() {
                Role::Leader => format!("becomes leader of {term}"),
                Role::Candidate => format!("starts an election for {term}"),
                Role::PreCandidate => {
                    let next = observation.term.saturating_add(1);
                    format!("checks if it could win an election (pre-vote for term {next})")
                }
                Role::Follower => format!("becomes follower in {term}"),
                Role::Unspecified => format!("changes its role in {term}"),
            };
            format!("{node} {action}{}", cause_suffix(changed.cause.as_ref(), names))
        }
        What::TermChanged(changed) => format!("{node} enters {term}{}", cause_suffix(changed.cause.as_ref(), names)),
        What::LeaderFound(found) => format!("{node} follows {} in {term}", name(found.leader)),
        What::VoteCast(vote) => {
            let candidate = name(vote.candidate);
            let asked_term = format!("term {}", vote.asked_term);
            match (refusal(vote.refusal(), vote.refused_for, names), vote.pre) {
                (None, true) => format!("{node} would vote for {candidate} in {asked_term}"),
                (None, false) => format!("{node} votes for {candidate} in {asked_term}"),
                (Some(why), true) => format!("{node} declines the pre-vote of {candidate} for {asked_term}: {why}"),
                (Some(why), false) => format!("{node} declines to vote for {candidate} in {asked_term}: {why}"),
            }
        }
        What::VoteReceived(vote) => {
            let kind = if vote.pre { "pre-vote" } else { "vote" };
            let voter = name(vote.voter);
            match refusal(vote.refusal(), vote.refused_for, names) {
                None => format!("{node} receives the {kind} of {voter}"),
                Some(why) => format!("{node} is denied the {kind} of {voter}: {why}"),
            }
        }
        What::TransferStarted(transfer) => {
            let why = if transfer.disk_stalled { ": its own disk is stalled" } else { "" };
            format!("{node} hands leadership over to {}{why}", name(transfer.target))
        }
        What::TransferEnded(transfer) => match (name(transfer.target), transfer.leader) {
            (target, leader) if leader == transfer.target => format!("{node} handed leadership over to {target}"),
            (target, 0) => format!("{node} failed to hand leadership over to {target}: timed out"),
            (target, leader) => format!("{node} failed to hand leadership over to {target}: {} leads", name(leader)),
        },
        What::FounderMissing(missing) => {
            let founder = name(missing.founder);
            match missing.has_entries {
                true => format!("{node} has an empty log and starts no cluster: {founder} has entries"),
                false => format!("{node} has an empty log and waits for {founder} before the first election"),
            }
        }
        What::Appended(entries) if entries.first == entries.last => format!("{node} appends entry {}", entries.last),
        What::Appended(entries) => format!("{node} appends entries {}..{}", entries.first, entries.last),
        What::Discarded(entries) => {
            format!("{node} discards entries {} and later: they conflict with the leader's log", entries.from)
        }
        What::Committed(entries) => format!("{node} commits entries up to {}", entries.index),
        What::ReplicationChanged(changed) => {
            let peer = name(changed.peer);
            let why = cause_suffix(changed.cause.as_ref(), names);
            match changed.replication() {
                Replication::Probing => format!("{node} probes {peer} for the last matching entry{why}"),
                Replication::Streaming => format!("{node} replicates to {peer}"),
                Replication::Snapshot => format!("{node} sends {peer} a snapshot{why}"),
                Replication::Unspecified => format!("{node} changes how it replicates to {peer}{why}"),
            }
        }
        What::Compacted(log) => format!("{node} compacts its log up to entry {}", log.index),
        What::SnapshotInstalled(snapshot) => format!("{node} installs a snapshot up to entry {}", snapshot.index),
        What::MembershipChanged(changed) => {
            let members = changed.membership.as_ref().map(|members| membership(members, names));
            let members = members.unwrap_or_else(|| format!("of entry {}", changed.index));
            format!("{node} switches to membership {members}")
        }
        What::NodeStarted(_) => format!("{node} started"),
        What::NodeStopping(_) => format!("{node} is stopping"),
        What::DiskDamaged(DiskDamaged { record: Some(record), .. }) => {
            format!("{node} finds {record} corrupt on its disk")
        }
        What::DiskRepaired(DiskRepaired { record: Some(record), peer: 0, .. }) => {
            format!("{node} has overwritten or deleted its corrupt copy of {record}")
        }
        What::DiskRepaired(DiskRepaired { record: Some(record), peer, .. }) => {
            format!("{node} repairs {record} with the copy of {}", name(*peer))
        }
        What::DiskDamaged(damage) => {
            format!("{node} lost acknowledged entries, up to {}: it cannot vote until it is repaired", damage.until)
        }
        What::DiskRepaired(repair) => format!("{node} is fully repaired, up to entry {}", repair.index),
        What::Clock(clock) if clock.ahead_ms == 0 => format!("the clock of {node} agrees with the others again"),
        What::Clock(clock) => {
            let side = if clock.ahead_ms < 0 { "behind" } else { "ahead" };
            let off = faults::duration(clock.ahead_ms.unsigned_abs());
            format!("the clock of {node} is {off} {side}: {node} does not lead if another node can")
        }
        What::DiskSpace(disk) if disk.is_low() => format!("{node} is low on disk space: {disk}"),
        What::DiskSpace(disk) => format!("{node} is no longer low on disk space: {disk}"),
        What::PeerConnected(link) => format!("{node} connected to {}", name(link.peer)),
        What::PeerDisconnected(link) if link.error.is_empty() => {
            format!("{node} closed its connection to {}", name(link.peer))
        }
        What::PeerDisconnected(link) => format!("{node} lost the connection to {}: {}", name(link.peer), link.error),
        What::MessageRefused(refused) => {
            format!("{node} ignores a message of {}: {}", name(refused.peer), message_error(refused, &term, names))
        }
        What::StateDiffers(differs) => {
            format!("{node} finds that the state of {} differs at entry {}", name(differs.peer), differs.index)
        }
        What::Operator(operation) => {
            let from = &operation.from;
            let who = if operation.principal.is_empty() { from } else { &format!("{} ({from})", operation.principal) };
            format!("{who} asked {node} to {}", operator_request(operation, names)?)
        }
        What::FaultStarted(fault) => describe_fault(&node, fault, names, ""),
        What::FaultEnded(fault) => describe_fault(&node, fault, names, "ended"),
        What::AttemptStopped(stopped) => format!("{node} stops job {}: {}", stopped.job, stop_reason(stopped.reason())),
        What::Job(event) => format!("{node}: {}", job_events::describe(event)?),
        What::Note(text) => format!("{node} {text}"),
    })
}

/// Returns the word for a log entry, or `None` if it is only housekeeping, such as a session or a renewal.
#[must_use]
pub fn entry(purpose: EntryPurpose, members: Option<&MembersChange>) -> Option<&'static str> {
    match purpose {
        EntryPurpose::Submit => Some("job"),
        EntryPurpose::Complete => Some("done"),
        EntryPurpose::Fail => Some("fail"),
        EntryPurpose::Claim => Some("claim"),
        EntryPurpose::Keys => Some("write"),
        EntryPurpose::NewLeader => Some("no-op"),
        EntryPurpose::Membership => members.map(|change| match change.step() {
            MembersStep::Learner if change.joining.is_empty() => "-learner",
            MembersStep::Learner => "+learner",
            MembersStep::Joint => "old+new",
            MembersStep::New | MembersStep::Unspecified => "new",
        }),
        EntryPurpose::Renew
        | EntryPurpose::Session
        | EntryPurpose::Worker
        | EntryPurpose::Audit
        | EntryPurpose::Time
        | EntryPurpose::Other
        | EntryPurpose::Unspecified => None,
    }
}

/// Says why a node has stopped an attempt.
#[must_use]
pub fn stop_reason(reason: StopReason) -> &'static str {
    match reason {
        StopReason::Cancelled => "the job was cancelled",
        StopReason::Shutdown => "the node is shutting down",
        StopReason::LeaseLost => "its lease is lost",
        StopReason::LeaseUnrenewed => "it could not renew its lease",
        StopReason::Unspecified => "for an unknown reason",
    }
}

/// The names that [`kind`] can return.
pub const KINDS: [&str; 25] = [
    "role",
    "term",
    "leader",
    "transfer",
    "founder",
    "vote_cast",
    "vote_received",
    "appended",
    "committed",
    "discarded",
    "replication",
    "compacted",
    "snapshot",
    "membership",
    "node",
    "damage",
    "refused",
    "clock",
    "disk",
    "state",
    "operator",
    "link",
    "fault",
    "job",
    "note",
];

/// Returns an observation's kind, as used in filters, and its topic.
#[must_use]
pub fn kind(what: &What) -> (&'static str, Topic) {
    match what {
        What::RoleChanged(_) => ("role", Topic::Leadership),
        What::TermChanged(_) => ("term", Topic::Leadership),
        What::LeaderFound(_) => ("leader", Topic::Leadership),
        What::TransferStarted(_) | What::TransferEnded(_) => ("transfer", Topic::Leadership),
        What::FounderMissing(_) => ("founder", Topic::Node),
        What::VoteCast(_) => ("vote_cast", Topic::Votes),
        What::VoteReceived(_) => ("vote_received", Topic::Votes),
        What::Appended(_) => ("appended", Topic::Entries),
        What::Committed(_) => ("committed", Topic::Entries),
        What::Discarded(_) => ("discarded", Topic::Replication),
        What::ReplicationChanged(_) => ("replication", Topic::Replication),
        What::Compacted(_) => ("compacted", Topic::Replication),
        What::SnapshotInstalled(_) => ("snapshot", Topic::Replication),
        What::MembershipChanged(_) => ("membership", Topic::Membership),
        What::NodeStarted(_) | What::NodeStopping(_) => ("node", Topic::Node),
        What::DiskDamaged(_) | What::DiskRepaired(_) => ("damage", Topic::Node),
        What::MessageRefused(_) => ("refused", Topic::Node),
        What::Clock(_) => ("clock", Topic::Node),
        What::DiskSpace(_) => ("disk", Topic::Node),
        What::StateDiffers(_) => ("state", Topic::Node),
        What::Operator(_) => ("operator", Topic::Node),
        What::PeerConnected(_) | What::PeerDisconnected(_) => ("link", Topic::Links),
        What::FaultStarted(_) | What::FaultEnded(_) => ("fault", Topic::Faults),
        What::Job(_) | What::AttemptStopped(_) => ("job", Topic::Jobs),
        What::Note(_) => ("note", Topic::Unspecified),
    }
}

fn bulk_action(bulk: &crate::wire::BulkAction) -> String {
    let end = match bulk.done {
        None => String::new(),
        Some(done) if bulk.interrupted => format!(": interrupted after {done}"),
        Some(done) => format!(": done for {done}"),
    };
    format!("{} the jobs that match {}{end}", bulk.action, crate::plain::plain(&bulk.query))
}

fn share_change(change: &crate::wire::ShareChange) -> String {
    let user = crate::plain::plain(&change.user);
    if change.frees_keys {
        return format!("free the {} of user {user}", if change.frees_jobs { "keys and jobs" } else { "keys" });
    }
    let [bytes, jobs] =
        [change.memory_bytes, change.jobs].map(|limit| limit.map_or("unlimited".into(), |n| n.to_string()));
    format!("set the share of user {user} to {bytes} bytes of memory and {jobs} jobs")
}

impl std::fmt::Display for StoredRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StoredRecord { job: 0, value: true } => f.write_str("the value of a key"),
            StoredRecord { job: 0, value: false } => f.write_str("a record"),
            StoredRecord { job, .. } => write!(f, "job {job}"),
        }
    }
}

/// Describes why a vote was refused, or returns `None` if it was granted. `node` is the rival candidate or leader.
#[must_use]
pub fn refusal(refusal: VoteRefusal, node: u64, names: Names<'_>) -> Option<String> {
    let node = || names(NodeId(node));
    Some(match refusal {
        VoteRefusal::None => return None,
        VoteRefusal::StaleTerm => "that term is over".into(),
        VoteRefusal::AlreadyVoted => format!("already voted for {}", node()),
        VoteRefusal::LogBehind => "the candidate's log is behind".into(),
        VoteRefusal::LeaderAlive => format!("leader {} is alive", node()),
        VoteRefusal::Damaged => "the voter's disk is damaged".into(),
    })
}

/// Describes a request and its arguments. Mentions the outcome only if the request did not simply succeed.
#[must_use]
pub fn operator_request(operation: &crate::wire::OperatorRequest, names: Names<'_>) -> Option<String> {
    let mut text = match (&operation.bulk, &operation.request) {
        (Some(bulk), _) => bulk_action(bulk),
        (None, Some(typed)) => request(typed, names),
        (None, None) if let Some(share) = &operation.share => share_change(share),
        (None, None) if !operation.config_change.is_empty() => crate::plain::plain(&operation.config_change),
        (None, None) if operation.local_command.is_empty() => return None,
        (None, None) => operation.local_command.clone(),
    };
    if !operation.arguments.is_empty() {
        text += &format!(" ({})", crate::plain::plain(&operation.arguments.join(" ")));
    }
    match &*operation.outcome {
        crate::audit::REFUSED => text += ": refused",
        crate::audit::UNKNOWN if operation.bulk.is_none() => text += ": outcome unknown",
        _ => {}
    }
    if !operation.detail.is_empty() {
        text += &format!(": {}", crate::plain::plain(&operation.detail));
    }
    Some(text)
}

/// Describes an operator's request as a phrase that can follow "asked to", such as `pause queue mail`.
pub fn request(request: &Request, names: Names<'_>) -> String {
    let name = |node: u64| names(NodeId(node));
    match request {
        Request::PauseQueue(queue) => format!("pause queue {queue}"),
        Request::ResumeQueue(queue) => format!("resume queue {queue}"),
        Request::CancelJob(job) => format!("cancel job {job}"),
        Request::RetryJob(job) => format!("retry job {job}"),
        Request::DeleteJobs(jobs) => format!("delete {jobs} finished jobs"),
        Request::Purge(purge) => {
            let state = from_number(purge.state).map_or("finished", JobState::as_str);
            let queue = if purge.queue.is_empty() { String::new() } else { format!(" of queue {}", purge.queue) };
            let age = if purge.older_than_ms == 0 {
                String::new()
            } else {
                format!(" older than {} ms", purge.older_than_ms)
            };
            format!("purge {state} jobs{queue}{age}")
        }
        Request::Event(name) => format!("let event {name} happen"),
        Request::ChangeJob(request) => format!("{} job {}", request.change, request.id),
        Request::ForgetTask(request) => format!("forget task {} of queue {}", request.handler, request.queue),
        Request::Quiet(request) if request.quiet => format!("give worker {} no new jobs", request.worker),
        Request::Quiet(request) => format!("give worker {} jobs again", request.worker),
        Request::Etcd(call) => {
            let user = if call.user.is_empty() { String::new() } else { format!(" as {}", call.user) };
            format!("call {}({}){user}", call.method, call.arguments.join(", "))
        }
        Request::Place(place) => match place.change {
            Some(Place::Drain(node)) => format!("drain {}", name(node)),
            Some(Place::Undrain(node)) => format!("use {} again", name(node)),
            Some(Place::Replica(moved)) => {
                format!("move group {} from {} to {}", moved.group, name(moved.from), name(moved.to))
            }
            Some(Place::Leader(moved)) => format!("let {} lead group {}", name(moved.to), moved.group),
            None => "change the placement".into(),
        },
        Request::Recover(request) => format!("recover group {} on {}", request.group, name(request.node)),
        Request::SetLimits(queue) => format!("set the limits of queue {queue}"),
        Request::Backup(_) => "make a backup".into(),
        Request::ChangeUser(request) => user_change(request),
        Request::SetSchedule(name) => format!("set schedule {name}"),
        Request::ChangeSchedule(ChangeScheduleRequest { name, change, run, .. }) => {
            let what = match change {
                Some(Change::Pause(_)) => "pause",
                Some(Change::Resume(_)) => "resume",
                Some(Change::Remove(_)) => "remove",
                Some(Change::Backfill(_)) => "backfill",
                None if *run => "run",
                None => "change",
            };
            format!("{what} schedule {name}")
        }
        Request::AddMember(member) => format!("add {} at {}", member.name, member.peer),
        Request::RemoveMember(node) => format!("remove {}", name(*node)),
        Request::TransferTo(node) => format!("hand leadership over to {}", name(*node)),
        Request::Snapshot(_) => "compact its log".into(),
        Request::InjectFault(spec) => {
            let fault = spec.fault.as_ref();
            let on =
                fault.and_then(faults::peer).map_or_else(String::new, |peer| format!(" on the link to {}", name(peer)));
            format!("inject a fault{on}: {}", fault.map_or_else(|| "unknown".into(), faults::words))
        }
        Request::HealFaults(_) => "heal faults".into(),
    }
}

fn message_error(refused: &MessageRefused, term: &str, names: Names<'_>) -> String {
    let number = refused.number;
    match refused.error() {
        MessageError::Unspecified => "it is invalid".into(),
        MessageError::Malformed => refused.text.clone(),
        MessageError::TermTooHigh => format!("term {number} is too far ahead of {term}"),
        MessageError::SecondLeader => format!("{} leads {term}", names(NodeId(number))),
        MessageError::Contradiction => {
            format!("it contradicts committed entry {number}; its sender may run on an old copy of its disk")
        }
        MessageError::UnreadableEntry => format!("entry {number} cannot be read; a newer release may have written it"),
        MessageError::OtherOrigin => "its sender has a log with another origin: the group was founded twice".into(),
    }
}

/// Returns `: REASON` to append to a sentence, or an empty string if the cause is unknown.
fn cause_suffix(cause: Option<&Cause>, names: Names<'_>) -> String {
    let Some(cause) = cause else { return String::new() };
    let node = || names(NodeId(cause.node));
    let why = match cause.reason() {
        Reason::ElectionTimeout => format!("no leader heard for {} ms", cause.silent_ms),
        Reason::LeaderGone => format!("the process of {} ended", node()),
        Reason::PreVoteWon => format!("{} pre-votes", cause.votes),
        Reason::ElectionWon if cause.votes == 1 => "1 vote".into(),
        Reason::ElectionWon => format!("{} votes", cause.votes),
        Reason::ElectionLost => "lost the election".into(),
        Reason::HigherTerm => format!("{} is in a newer term", node()),
        Reason::OtherLeader => format!("{} leads this term", node()),
        Reason::MajoritySilent => "lost contact with the majority".into(),
        Reason::Removed => "no longer a member".into(),
        Reason::RolledBack => "it has gone back in time".into(),
        Reason::Transfer => format!("{} hands leadership over", node()),
        Reason::Fault => "an injected fault, without a pre-vote".into(),
        Reason::Answer => "it rejected an append".into(),
        Reason::NoAnswer => "messages were lost".into(),
        Reason::NewLeader => "a new leader".into(),
        Reason::NewMember => "a new member".into(),
        Reason::LogCompacted => "it needs entries that are no longer in the log".into(),
        Reason::Unspecified => return String::new(),
    };
    format!(": {why}")
}

/// Describes a fault that has started or, if `ended` is not empty, a fault that has ended.
fn describe_fault(node: &str, fault: &Fault, names: Names<'_>, ended: &str) -> String {
    let kind = fault.spec.as_ref().and_then(|spec| spec.fault.as_ref());
    let on = match kind.and_then(faults::peer) {
        Some(peer) => format!("fault on {node} → {}", names(NodeId(peer))),
        None => format!("fault on {node}"),
    };
    if ended.is_empty() {
        format!("{on}: {}", kind.map_or_else(|| "unknown".into(), faults::words))
    } else {
        format!("{on} ended: {}", fault_end(fault.end()))
    }
}

/// Returns the name of a role.
#[must_use]
pub fn role(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Unspecified => "unknown",
    }
}

/// Says what a member with this shortfall does, as in "n3 is low on disk space".
#[must_use]
pub fn shortfall(reason: shortfall::Reason) -> &'static str {
    match reason {
        shortfall::Reason::Certificate => "has an expired certificate",
        shortfall::Reason::Data => "is resyncing",
        shortfall::Reason::Unspecified | shortfall::Reason::Stalled => "stores no entries",
        shortfall::Reason::Disk => "is low on disk space",
        shortfall::Reason::Behind => "is catching up",
    }
}

#[must_use]
pub fn standing(standing: Standing) -> &'static str {
    match standing {
        Standing::Voter => "voter",
        Standing::Learner => "learner",
        Standing::Resyncing => "resyncing",
        Standing::Empty => "empty",
        Standing::Halted => "halted",
        Standing::Outside => "outside",
        Standing::Unspecified => "unknown",
    }
}

/// Describes how a fault ended.
#[must_use]
pub fn fault_end(end: FaultEnd) -> &'static str {
    match end {
        FaultEnd::Unspecified => "ended",
        FaultEnd::Healed => "healed",
        FaultEnd::Expired => "expired",
        FaultEnd::Replaced => "replaced",
    }
}

/// Describes a membership: `n1 n2 n3, learner n4`.
#[must_use]
pub fn membership(membership: &Membership, names: Names<'_>) -> String {
    if membership.voters.is_empty() {
        return "unknown".into();
    }
    let list = |nodes: &[u64]| nodes.iter().map(|node| names(NodeId(*node))).collect::<Vec<_>>().join(" ");
    let mut text = list(&membership.voters);
    for learner in &membership.learners {
        text += &format!(", learner {}", names(NodeId(learner.node)));
    }
    if !membership.outgoing.is_empty() {
        text += &format!(" (joint: also needs a majority of {})", list(&membership.outgoing));
    }
    text
}

fn user_change(ChangeUserRequest { name, change }: &ChangeUserRequest) -> String {
    use crate::wire::change_user_request::Change;
    match change {
        Some(Change::Set(grant)) => {
            let mut text = format!("give user {name} the role {}", grant.all_roles().join(" and "));
            if !grant.queues.is_empty() {
                text += &format!(" for {}", grant.queues.join(", "));
            }
            if !grant.key_prefixes.is_empty() {
                text += &format!(" with the keys under {}", grant.key_prefixes.join(", "));
            }
            text
        }
        Some(Change::Disable(_)) => format!("disable user {name}"),
        Some(Change::Remove(_)) => format!("remove user {name}"),
        Some(Change::CreateTokenMs(_)) => format!("create a token for user {name}"),
        Some(Change::RevokeToken(id)) => format!("revoke token {id} of user {name}"),
        None => format!("change user {name}"),
    }
}

//! The text of every observation.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::FileDescriptorSet;
use raftdeck_shared::{
    describe::{KINDS, describe, kind},
    wire::{
        AttemptStopped, Cause, ChangeJobRequest, ChangeScheduleRequest, ClockCompared, ClockFault, CutFault,
        DESCRIPTORS, DiskDamaged, DiskRepaired, DiskSpace, DiskStallFault, EntriesAppended, EntriesCommitted,
        EntriesDiscarded, EtcdCall, Fault, FaultEnd, FaultSpec, FounderMissing, JobIds, JobsChanged, JobsClaimed,
        JobsPurged, LeaderFound, Learner, LinkFault, LogCompacted, MemberAddress, Membership, MembershipChanged,
        MessageError, MessageRefused, NodeStarted, NodeStopping, Observation, OneWayCutFault, OperatorRequest,
        PauseFault, PeerConnected, PeerDisconnected, PlaceRequest, PurgeRequest, QuietRequest, Reason, Replication,
        ReplicationChanged, Role, RoleChanged, SnapshotInstalled, StateDiffers, StopReason, TermChanged, TimeRange,
        TransferEnded, TransferStarted, VoteCast, VoteReceived, VoteRefusal, change_schedule_request::Change,
        fault_spec, jobs_changed::Event, observation::What, operator_request::Request, place_request,
    },
};

fn role(role: Role, reason: Reason) -> What {
    What::RoleChanged(RoleChanged { role: role.into(), cause: cause(reason) })
}

#[allow(clippy::unnecessary_wraps, reason = "the messages have an Option")]
fn cause(reason: Reason) -> Option<Cause> {
    Some(Cause { reason: reason.into(), node: 4, votes: 3, silent_ms: 430 })
}

fn replication(replication: Replication, reason: Reason) -> What {
    What::ReplicationChanged(ReplicationChanged { peer: 2, replication: replication.into(), cause: cause(reason) })
}

fn vote(pre: bool, refusal: VoteRefusal) -> What {
    What::VoteCast(VoteCast { candidate: 4, asked_term: 3, pre, refusal: refusal.into(), refused_for: 3 })
}

fn received(pre: bool, refusal: VoteRefusal) -> What {
    What::VoteReceived(VoteReceived { voter: 2, pre, refusal: refusal.into(), refused_for: 3 })
}

fn fault(fault: fault_spec::Fault) -> What {
    What::FaultStarted(Box::new(Fault { spec: Some(FaultSpec { fault: Some(fault) }), ..Default::default() }))
}

fn ended(end: FaultEnd) -> What {
    let spec = Some(FaultSpec { fault: Some(fault_spec::Fault::Cut(CutFault { peer: 3 })) });
    What::FaultEnded(Box::new(Fault { spec, end: end.into(), ..Default::default() }))
}

fn members(learners: &[u64], outgoing: &[u64]) -> What {
    let learners = learners.iter().map(|node| Learner { node: *node, ..Default::default() }).collect();
    let membership = Membership { voters: vec![1, 2, 3], learners, outgoing: outgoing.to_vec(), ..Default::default() };
    What::MembershipChanged(Box::new(MembershipChanged { index: 9, membership: Some(membership) }))
}

fn job(event: Event) -> What {
    What::Job(JobsChanged { index: 9, event: Some(event) })
}

fn refused(error: MessageError, text: &str) -> What {
    What::MessageRefused(MessageRefused { peer: 2, error: error.into(), number: 3, text: text.into() })
}

fn change_schedule(change: Change) -> What {
    let name = "daily".into();
    operator(Request::ChangeSchedule(ChangeScheduleRequest { name, change: Some(change), ..Default::default() }))
}

fn run_schedule() -> What {
    operator(Request::ChangeSchedule(ChangeScheduleRequest { name: "daily".into(), run: true, ..Default::default() }))
}

fn operator(request: Request) -> What {
    What::Operator(Box::new(OperatorRequest {
        bulk: None,
        from: "10.0.0.9:5000".into(),
        request: Some(request),
        ..Default::default()
    }))
}

const ONE: JobIds = JobIds { first: 12, last: 12, count: 1 };
const MANY: JobIds = JobIds { first: 12, last: 15, count: 4 };

/// Observations of n1 in term 2, each with its text.
fn examples() -> Vec<(What, &'static str)> {
    vec![
        (
            role(Role::PreCandidate, Reason::ElectionTimeout),
            "n1 checks if it could win an election (pre-vote for term 3): no leader heard for 430 ms",
        ),
        (
            role(Role::PreCandidate, Reason::LeaderGone),
            "n1 checks if it could win an election (pre-vote for term 3): the process of n4 ended",
        ),
        (role(Role::Candidate, Reason::PreVoteWon), "n1 starts an election for term 2: 3 pre-votes"),
        (role(Role::Candidate, Reason::Transfer), "n1 starts an election for term 2: n4 hands leadership over"),
        (role(Role::Leader, Reason::ElectionWon), "n1 becomes leader of term 2: 3 votes"),
        (role(Role::Follower, Reason::ElectionLost), "n1 becomes follower in term 2: lost the election"),
        (role(Role::Follower, Reason::HigherTerm), "n1 becomes follower in term 2: n4 is in a newer term"),
        (role(Role::Follower, Reason::OtherLeader), "n1 becomes follower in term 2: n4 leads this term"),
        (role(Role::Follower, Reason::MajoritySilent), "n1 becomes follower in term 2: lost contact with the majority"),
        (role(Role::Follower, Reason::Removed), "n1 becomes follower in term 2: no longer a member"),
        (
            What::TermChanged(TermChanged { cause: cause(Reason::HigherTerm) }),
            "n1 enters term 2: n4 is in a newer term",
        ),
        (What::LeaderFound(LeaderFound { leader: 3 }), "n1 follows n3 in term 2"),
        (vote(true, VoteRefusal::None), "n1 would vote for n4 in term 3"),
        (vote(false, VoteRefusal::None), "n1 votes for n4 in term 3"),
        (vote(true, VoteRefusal::LeaderAlive), "n1 declines the pre-vote of n4 for term 3: leader n3 is alive"),
        (vote(false, VoteRefusal::AlreadyVoted), "n1 declines to vote for n4 in term 3: already voted for n3"),
        (vote(false, VoteRefusal::LogBehind), "n1 declines to vote for n4 in term 3: the candidate's log is behind"),
        (vote(false, VoteRefusal::StaleTerm), "n1 declines to vote for n4 in term 3: that term is over"),
        (vote(false, VoteRefusal::Damaged), "n1 declines to vote for n4 in term 3: the voter's disk is damaged"),
        (received(false, VoteRefusal::None), "n1 receives the vote of n2"),
        (received(true, VoteRefusal::LeaderAlive), "n1 is denied the pre-vote of n2: leader n3 is alive"),
        (What::TransferStarted(TransferStarted { target: 2, disk_stalled: false }), "n1 hands leadership over to n2"),
        (
            What::TransferStarted(TransferStarted { target: 2, disk_stalled: true }),
            "n1 hands leadership over to n2: its own disk is stalled",
        ),
        (What::TransferEnded(TransferEnded { target: 2, leader: 2 }), "n1 handed leadership over to n2"),
        (
            What::TransferEnded(TransferEnded { target: 2, leader: 3 }),
            "n1 failed to hand leadership over to n2: n3 leads",
        ),
        (
            What::TransferEnded(TransferEnded { target: 2, leader: 0 }),
            "n1 failed to hand leadership over to n2: timed out",
        ),
        (
            What::FounderMissing(FounderMissing { founder: 3, has_entries: true }),
            "n1 has an empty log and starts no cluster: n3 has entries",
        ),
        (
            What::FounderMissing(FounderMissing { founder: 3, has_entries: false }),
            "n1 has an empty log and waits for n3 before the first election",
        ),
        (What::Appended(EntriesAppended { first: 4, last: 4 }), "n1 appends entry 4"),
        (What::Appended(EntriesAppended { first: 4, last: 9 }), "n1 appends entries 4..9"),
        (
            What::Discarded(EntriesDiscarded { from: 289 }),
            "n1 discards entries 289 and later: they conflict with the leader's log",
        ),
        (What::Committed(EntriesCommitted { index: 9, on_disk: vec![1, 2] }), "n1 commits entries up to 9"),
        (
            replication(Replication::Probing, Reason::Answer),
            "n1 probes n2 for the last matching entry: it rejected an append",
        ),
        (
            replication(Replication::Probing, Reason::NoAnswer),
            "n1 probes n2 for the last matching entry: messages were lost",
        ),
        (
            replication(Replication::Probing, Reason::NewLeader),
            "n1 probes n2 for the last matching entry: a new leader",
        ),
        (
            replication(Replication::Probing, Reason::NewMember),
            "n1 probes n2 for the last matching entry: a new member",
        ),
        (replication(Replication::Streaming, Reason::Answer), "n1 replicates to n2"),
        (
            replication(Replication::Snapshot, Reason::LogCompacted),
            "n1 sends n2 a snapshot: it needs entries that are no longer in the log",
        ),
        (What::Compacted(LogCompacted { index: 36 }), "n1 compacts its log up to entry 36"),
        (What::SnapshotInstalled(SnapshotInstalled { index: 36 }), "n1 installs a snapshot up to entry 36"),
        (members(&[], &[]), "n1 switches to membership n1 n2 n3"),
        (members(&[4], &[]), "n1 switches to membership n1 n2 n3, learner n4"),
        (members(&[], &[1, 2]), "n1 switches to membership n1 n2 n3 (joint: also needs a majority of n1 n2)"),
        (What::NodeStarted(NodeStarted {}), "n1 started"),
        (What::NodeStopping(NodeStopping {}), "n1 is stopping"),
        (
            What::DiskDamaged(DiskDamaged { until: 36, record: None }),
            "n1 lost acknowledged entries, up to 36: it cannot vote until it is repaired",
        ),
        (
            What::DiskRepaired(DiskRepaired { index: 36, ..DiskRepaired::default() }),
            "n1 is fully repaired, up to entry 36",
        ),
        (refused(MessageError::Malformed, "an append with a gap"), "n1 ignores a message of n2: an append with a gap"),
        (refused(MessageError::TermTooHigh, ""), "n1 ignores a message of n2: term 3 is too far ahead of term 2"),
        (refused(MessageError::SecondLeader, ""), "n1 ignores a message of n2: n3 leads term 2"),
        (
            refused(MessageError::Contradiction, ""),
            "n1 ignores a message of n2: it contradicts committed entry 3; its sender may run on an old copy of its disk",
        ),
        (
            refused(MessageError::UnreadableEntry, ""),
            "n1 ignores a message of n2: entry 3 cannot be read; a newer release may have written it",
        ),
        (
            What::Clock(ClockCompared { ahead_ms: -3_600_000 }),
            "the clock of n1 is 1 h behind: n1 does not lead if another node can",
        ),
        (What::Clock(ClockCompared { ahead_ms: 0 }), "the clock of n1 agrees with the others again"),
        (
            What::DiskSpace(DiskSpace { free_bytes: 120_000_000, limit_bytes: 1_000_000_000 }),
            "n1 is low on disk space: 120 MB free, the limit is 1000 MB",
        ),
        (
            What::DiskSpace(DiskSpace { free_bytes: 1_200_000_000, limit_bytes: 1_000_000_000 }),
            "n1 is no longer low on disk space: 1200 MB free, the limit is 1000 MB",
        ),
        (What::StateDiffers(StateDiffers { peer: 2, index: 9 }), "n1 finds that the state of n2 differs at entry 9"),
        (operator(Request::PauseQueue("mail".into())), "10.0.0.9:5000 asked n1 to pause queue mail"),
        (operator(Request::ResumeQueue("mail".into())), "10.0.0.9:5000 asked n1 to resume queue mail"),
        (operator(Request::CancelJob(7)), "10.0.0.9:5000 asked n1 to cancel job 7"),
        (operator(Request::RetryJob(7)), "10.0.0.9:5000 asked n1 to retry job 7"),
        (operator(Request::Event("ready".into())), "10.0.0.9:5000 asked n1 to let event ready happen"),
        (
            operator(Request::ChangeJob(ChangeJobRequest { id: 7, change: "suspend".into(), session: None })),
            "10.0.0.9:5000 asked n1 to suspend job 7",
        ),
        (
            operator(Request::Quiet(QuietRequest { worker: "w".into(), quiet: true, session: None })),
            "10.0.0.9:5000 asked n1 to give worker w no new jobs",
        ),
        (
            operator(Request::Etcd(EtcdCall {
                method: "UserAdd".into(),
                arguments: vec!["ann".into()],
                user: "root".into(),
            })),
            "10.0.0.9:5000 asked n1 to call UserAdd(ann) as root",
        ),
        (
            operator(Request::Place(PlaceRequest { change: Some(place_request::Change::Drain(2)), force: false })),
            "10.0.0.9:5000 asked n1 to drain n2",
        ),
        (operator(Request::SetLimits("mail".into())), "10.0.0.9:5000 asked n1 to set the limits of queue mail"),
        (operator(Request::SetSchedule("daily".into())), "10.0.0.9:5000 asked n1 to set schedule daily"),
        (change_schedule(Change::Pause("why".into())), "10.0.0.9:5000 asked n1 to pause schedule daily"),
        (run_schedule(), "10.0.0.9:5000 asked n1 to run schedule daily"),
        (change_schedule(Change::Resume(true)), "10.0.0.9:5000 asked n1 to resume schedule daily"),
        (change_schedule(Change::Remove(true)), "10.0.0.9:5000 asked n1 to remove schedule daily"),
        (change_schedule(Change::Backfill(TimeRange::default())), "10.0.0.9:5000 asked n1 to backfill schedule daily"),
        (operator(Request::DeleteJobs(7)), "10.0.0.9:5000 asked n1 to delete 7 finished jobs"),
        (operator(Request::Purge(PurgeRequest::default())), "10.0.0.9:5000 asked n1 to purge finished jobs"),
        (
            operator(Request::Purge(PurgeRequest {
                queue: "mail".into(),
                state: 5,
                older_than_ms: 9,
                ..Default::default()
            })),
            "10.0.0.9:5000 asked n1 to purge completed jobs of queue mail older than 9 ms",
        ),
        (
            operator(Request::AddMember(MemberAddress {
                name: "n4".into(),
                peer: "four:7201".into(),
                ..Default::default()
            })),
            "10.0.0.9:5000 asked n1 to add n4 at four:7201",
        ),
        (operator(Request::RemoveMember(4)), "10.0.0.9:5000 asked n1 to remove n4"),
        (operator(Request::TransferTo(2)), "10.0.0.9:5000 asked n1 to hand leadership over to n2"),
        (operator(Request::Snapshot(true)), "10.0.0.9:5000 asked n1 to compact its log"),
        (
            operator(Request::InjectFault(FaultSpec { fault: Some(fault_spec::Fault::Cut(CutFault { peer: 3 })) })),
            "10.0.0.9:5000 asked n1 to inject a fault on the link to n3: link cut",
        ),
        (operator(Request::HealFaults(true)), "10.0.0.9:5000 asked n1 to heal faults"),
        (What::PeerConnected(PeerConnected { peer: 2 }), "n1 connected to n2"),
        (
            What::PeerDisconnected(PeerDisconnected { peer: 2, error: "connection refused".into() }),
            "n1 lost the connection to n2: connection refused",
        ),
        (What::PeerDisconnected(PeerDisconnected { peer: 2, error: String::new() }), "n1 closed its connection to n2"),
        (fault(fault_spec::Fault::Cut(CutFault { peer: 3 })), "fault on n1 → n3: link cut"),
        (fault(fault_spec::Fault::OneWayCut(OneWayCutFault { peer: 3 })), "fault on n1 → n3: link cut one way"),
        (
            fault(fault_spec::Fault::Link(LinkFault {
                peer: 3,
                delay_ms: 50,
                loss_ppm: 100_000,
                ..Default::default()
            })),
            "fault on n1 → n3: delay 50 ms, loss 10 %",
        ),
        (fault(fault_spec::Fault::Pause(PauseFault {})), "fault on n1: frozen"),
        (
            fault(fault_spec::Fault::DiskStall(DiskStallFault { write_ms: 200 })),
            "fault on n1: each log write delayed by 200 ms",
        ),
        (fault(fault_spec::Fault::Clock(ClockFault { offset_ms: -50 })), "fault on n1: clock 50 ms behind"),
        (ended(FaultEnd::Healed), "fault on n1 → n3 ended: healed"),
        (ended(FaultEnd::Expired), "fault on n1 → n3 ended: expired"),
        (ended(FaultEnd::Replaced), "fault on n1 → n3 ended: replaced"),
        (job(Event::Submitted(ONE)), "n1: job 12 submitted"),
        (job(Event::Submitted(MANY)), "n1: 4 jobs (12..15) submitted"),
        (job(Event::Claimed(JobsClaimed { jobs: Some(ONE), worker: "n2".into() })), "n1: job 12 claimed by n2"),
        (job(Event::Completed(ONE)), "n1: job 12 completed"),
        (job(Event::Failed(ONE)), "n1: job 12 failed"),
        (job(Event::Released(MANY)), "n1: 4 jobs (12..15) released by their worker"),
        (job(Event::Unblocked(ONE)), "n1: job 12 unblocked"),
        (job(Event::ParentFailed(ONE)), "n1: job 12 cancelled: a dependency did not complete"),
        (job(Event::Cancelled(ONE)), "n1: job 12 cancelled"),
        (job(Event::CancelRequested(ONE)), "n1: cancellation of job 12 requested"),
        (job(Event::Retried(ONE)), "n1: job 12 retried"),
        (job(Event::Suspended(ONE)), "n1: job 12 suspended"),
        (job(Event::Unsuspended(ONE)), "n1: job 12 unsuspended"),
        (job(Event::QueuePaused("mail".into())), "n1: queue mail paused"),
        (job(Event::QueueResumed("mail".into())), "n1: queue mail resumed"),
        (
            job(Event::Purged(JobsPurged { queue: "mail".into(), state: 5, before_ms: 1 })),
            "n1: completed jobs of queue mail purged",
        ),
        (job(Event::Purged(JobsPurged::default())), "n1: finished jobs purged"),
        (job(Event::Deleted(JobIds { first: 3, last: 9, count: 2 })), "n1: 2 jobs (3..9) deleted"),
        (job(Event::Due(1)), "n1: 1 job is now due"),
        (job(Event::Due(3)), "n1: 3 jobs are now due"),
        (job(Event::Refused("queue name is empty".into())), "n1: queue name is empty"),
        (
            What::AttemptStopped(AttemptStopped { job: 7, token: 9, reason: StopReason::Cancelled.into() }),
            "n1 stops job 7: the job was cancelled",
        ),
        (What::Note("text of an old recording".into()), "n1 text of an old recording"),
    ]
}

#[test]
fn each_observation_has_its_text() {
    for (what, text) in examples() {
        let (name, _) = kind(&what);
        assert!(KINDS.contains(&name), "{name}");
        let observation = Observation { node: 1, term: 2, what: Some(what), ..Default::default() };
        assert_eq!(describe(&observation, &|node| node.to_string()).as_deref(), Some(text));
    }
}

#[test]
fn there_is_an_example_of_every_observation() {
    let set = FileDescriptorSet::decode(DESCRIPTORS.as_slice()).expect("a descriptor set");
    let messages = || set.file.iter().flat_map(|file| &file.message_type);
    let variants = |message: &str| -> BTreeSet<i32> {
        let message = messages().find(|m| m.name() == message).expect("the message exists");
        message.field.iter().filter(|field| field.oneof_index.is_some()).map(|field| field.number()).collect()
    };
    // The key of an encoded field has its number in the upper bits.
    let number = |bytes: &[u8]| {
        let key = prost::encoding::decode_varint(&mut &*bytes).expect("a field");
        i32::try_from(key >> 3).expect("a field number")
    };
    let observed = |what: What| Observation { what: Some(what), ..Default::default() }.encode_to_vec();
    let found: BTreeSet<i32> = examples().into_iter().map(|(what, _)| number(&observed(what))).collect();
    assert_eq!(found, variants("Observation"));
    let events = examples().into_iter().filter_map(|(what, _)| match what {
        What::Job(JobsChanged { event, .. }) => Some(number(&JobsChanged { index: 0, event }.encode_to_vec())),
        _ => None,
    });
    assert_eq!(events.collect::<BTreeSet<i32>>(), variants("JobsChanged"));
}

#[test]
fn an_observation_of_a_newer_release_has_no_text() {
    assert_eq!(describe(&Observation::default(), &|node| node.to_string()), None);
}

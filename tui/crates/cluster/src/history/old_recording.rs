//! Reads recordings from release 0.1. They store an observation as a kind, some generic fields and a sentence, and an
//! operator's command as just a sentence. This is the only place where we parse facts out of text.

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::wire::{
    self, Cause, CutFault, Fault, FaultEnd, FaultSpec, JobIds, JobsChanged, PauseFault, Reason, Replication,
    VoteRefusal, fault_spec, jobs_changed::Event, observation::What,
};
use raftdeck_text::{cells::clean, tone::Tone};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The tones of the console's own events, indexed by the number that old recordings store.
const TONES: [Tone; 4] = [Tone::Plain, Tone::Good, Tone::Warn, Tone::Bad];

/// Converts a line from version 1 to version 2. An old line has two timestamps, a node's slot, and one more field that
/// is named after the kind of fact.
pub(super) fn upgrade(line: Value) -> serde_json::Result<Value> {
    let mut line: Map<String, Value> = serde_json::from_value(line)?;
    let mut take = |name: &str| line.remove(name).unwrap_or_default();
    let at = json!({"run_ms": take("run"), "unix_ms": take("unix")});
    let slot = take("node");
    let Some((name, fact)) = line.into_iter().next() else { return Ok(Value::Null) };
    let (name, fact) = match name.as_str() {
        "you" => ("did", json!({"text": fact, "action": action(fact.as_str().unwrap_or_default())})),
        "noticed" => {
            let tone = fact["tone"].as_u64().and_then(|tone| TONES.get(tone as usize));
            ("own", json!([tone.unwrap_or(&Tone::Plain), fact["text"]]))
        }
        "moved" => return Ok(json!({"at": at, "fact": {"moved": {"slot": slot, "api": fact}}})),
        "silent" => ("silent", json!({"since_run_ms": fact})),
        "observed" => ("observed", json!(serde_json::from_value::<Observed>(fact)?.into_wire())),
        "snapshot" | "status" => (&*name, status(fact)),
        name => (name, renamed(fact, &[])),
    };
    let fact = json!({name: fact});
    Ok(json!({"at": at, "fact": if slot.is_null() { fact } else { json!({"node": [slot, fact]}) }}))
}

/// Converts an old status, which had its log tail as ranges and other names for some fields.
fn status(mut old: Value) -> Value {
    let mut take = |name: &str| match old.get_mut(name).map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    };
    let tail = take("tail");
    let faults = take("faults");
    let outgoing = take("outgoing");
    let members = take("members");
    let mut message = renamed(old, &[("id", "node"), ("seq", "observation_seq"), ("matched", "match_index")]);
    if let Some(fields) = message.as_object_mut() {
        fields.insert("faults".into(), faults.iter().map(fault).collect());
        if !members.is_empty() {
            let members: Vec<Value> = members.iter().map(|id| json!({"node": id})).collect();
            let membership = json!({"voters": fields.get("voters"), "outgoing": outgoing, "learners": members});
            fields.insert("membership".into(), membership);
        }
    }
    json!({"message": message, "tail": tail})
}

/// Renames fields and enum values to their names in the protobuf messages.
fn renamed(value: Value, names: &[(&str, &str)]) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(|item| renamed(item, names)).collect(),
        Value::Object(fields) => {
            let mut new = Map::new();
            for (name, value) in fields {
                let name = names.iter().find(|(old, _)| *old == name).map_or(name.as_str(), |(_, new)| *new);
                match (name, renamed(value, names)) {
                    (_, Value::Null) => {}
                    // Flatten a queue's job counts by state into the parent object.
                    ("jobs", Value::Object(jobs)) => new.extend(jobs),
                    (name, Value::String(text)) => {
                        let prefix = match name {
                            "role" => "ROLE_",
                            "link" => "LINK_STATE_",
                            "state" => "JOB_STATE_",
                            _ => "",
                        };
                        let text = if prefix.is_empty() { text } else { text.replace("PreC", "Pre_C").to_uppercase() };
                        new.insert(name.into(), format!("{prefix}{text}").into());
                    }
                    (name, value) => drop(new.insert(name.into(), value)),
                }
            }
            Value::Object(new)
        }
        value => value,
    }
}

/// Converts a fault from an old status into the JSON form of a `Fault` message.
fn fault(old: &Value) -> Value {
    let (kind, other) = (&old["kind"], &old["kind"]["Other"]);
    let fault = match (kind.get("Cut"), other["peer"].as_u64()) {
        (Some(peer), _) => json!({"cut": {"peer": peer}}),
        (None, Some(peer)) => json!({"link": {"peer": peer}}),
        (None, None) if kind == "Kill" => json!({"kill": {}}),
        (None, None) => Value::Null,
    };
    let label = [&other["words"], &other["effect"]].map(|text| text.as_str().unwrap_or_default()).join(" ");
    let effect = json!({"dropped": old["dropped"].as_u64().unwrap_or_default()});
    json!({"id": old["id"], "left_ms": old["left_ms"], "spec": {"fault": fault}, "label": label.trim(), "effect": effect})
}

/// An observation as release 0.1 stored it. The meaning of most fields depends on `kind`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Observed {
    seq: u64,
    at: u64,
    logical: u32,
    node: u64,
    term: u64,
    kind: i32,
    peer: u64,
    message: u64,
    index: u64,
    last: u64,
    role: i32,
    granted: bool,
    pre: bool,
    cause: String,
}

impl Observed {
    pub(super) fn into_wire(self) -> wire::Observation {
        wire::Observation {
            seq: self.seq,
            at_ms: self.at,
            logical: self.logical,
            node: self.node,
            term: self.term,
            message_id: self.message,
            what: self.what(),
            ..Default::default()
        }
    }

    /// Converts the observation according to its old `kind` number. Several kinds reuse `granted` as a general flag.
    fn what(&self) -> Option<What> {
        let &Observed { term, peer, index, last, role, granted, pre, .. } = self;
        let refusal = if granted { VoteRefusal::None } else { self.refusal() }.into();
        let refused_for = number_after(&self.cause, 'n');
        Some(match self.kind {
            1 => What::RoleChanged(wire::RoleChanged { role, cause: self.reason() }),
            2 => What::TermChanged(wire::TermChanged { cause: self.reason() }),
            3 => What::LeaderFound(wire::LeaderFound { leader: peer }),
            4 => {
                let asked_term = number_after(&self.cause, 'T').max(term + u64::from(pre && !granted));
                What::VoteCast(wire::VoteCast { candidate: peer, asked_term, pre, refusal, refused_for })
            }
            5 => What::VoteReceived(wire::VoteReceived { voter: peer, pre, refusal, refused_for }),
            6 => What::Appended(wire::EntriesAppended { first: index, last }),
            7 => What::Discarded(wire::EntriesDiscarded { from: index }),
            8 => What::Committed(wire::EntriesCommitted { index, on_disk: Vec::new() }),
            9 => {
                let replication = if granted { Replication::Streaming } else { Replication::Probing }.into();
                What::ReplicationChanged(wire::ReplicationChanged { peer, replication, cause: self.reason() })
            }
            10 if granted => What::PeerConnected(wire::PeerConnected { peer }),
            10 => What::PeerDisconnected(wire::PeerDisconnected { peer, error: clean(&self.cause) }),
            11 => What::Job(JobsChanged { index, event: Some(job_event(&self.cause)) }),
            12 => self.fault(),
            13 if self.cause == "started" => What::NodeStarted(wire::NodeStarted {}),
            13 if self.cause == "stopping" => What::NodeStopping(wire::NodeStopping {}),
            14 => What::MembershipChanged(Box::new(wire::MembershipChanged { index, membership: None })),
            15 if granted => What::TransferEnded(wire::TransferEnded { target: peer, leader: peer }),
            15 if self.cause.starts_with("begun") => {
                let disk_stalled = self.cause.contains("disk");
                What::TransferStarted(wire::TransferStarted { target: peer, disk_stalled })
            }
            15 => What::TransferEnded(wire::TransferEnded { target: peer, leader: number_after(&self.cause, 'n') }),
            16 if granted => What::SnapshotInstalled(wire::SnapshotInstalled { index }),
            16 => What::Compacted(wire::LogCompacted { index }),
            17 if granted => What::DiskRepaired(wire::DiskRepaired { index, ..Default::default() }),
            17 => What::DiskDamaged(wire::DiskDamaged { until: index, record: None }),
            _ => What::Note(clean(&self.cause)),
        })
    }

    /// Recovers the reason for a change from the phrases in its sentence.
    fn reason(&self) -> Option<Cause> {
        let reasons = [
            ("heard no leader", Reason::ElectionTimeout),
            ("is gone", Reason::LeaderGone),
            ("would vote", Reason::PreVoteWon),
            ("votes", Reason::ElectionWon),
            ("refused", Reason::ElectionLost),
            ("higher term", Reason::HigherTerm),
            ("leads this term", Reason::OtherLeader),
            ("no majority", Reason::MajoritySilent),
            ("removed", Reason::Removed),
            ("hands over", Reason::Transfer),
            ("taken for lost", Reason::NoAnswer),
            ("a new leader", Reason::NewLeader),
            ("a new member", Reason::NewMember),
            ("no longer in the log", Reason::LogCompacted),
        ];
        let (_, reason) = reasons.into_iter().find(|(text, _)| self.cause.contains(text))?;
        let number = self.cause.split(' ').find_map(|word| word.parse().ok()).unwrap_or_default();
        let node = self.peer.max(number_after(&self.cause, 'n'));
        let votes = u32::try_from(number).unwrap_or_default();
        Some(Cause { reason: reason.into(), node, votes, silent_ms: number })
    }

    fn refusal(&self) -> VoteRefusal {
        let refusals = [
            ("is over", VoteRefusal::StaleTerm),
            ("already voted", VoteRefusal::AlreadyVoted),
            ("is alive", VoteRefusal::LeaderAlive),
            ("damaged", VoteRefusal::Damaged),
        ];
        let found = refusals.into_iter().find(|(text, _)| self.cause.contains(text));
        found.map_or(VoteRefusal::LogBehind, |(_, refusal)| refusal)
    }

    fn fault(&self) -> What {
        let end = match self.cause.as_str() {
            "healed" => FaultEnd::Healed,
            "ran out" => FaultEnd::Expired,
            "replaced" => FaultEnd::Replaced,
            _ => FaultEnd::Unspecified,
        };
        let peer = self.peer;
        let fault = match (end, self.cause.as_str()) {
            (FaultEnd::Unspecified, text) if !matches!(text, "cut" | "pause") => {
                return What::Note(format!("has a fault: {}", clean(text)));
            }
            _ if peer == 0 => fault_spec::Fault::Pause(PauseFault {}),
            _ => fault_spec::Fault::Cut(CutFault { peer }),
        };
        let fault = Fault { spec: Some(FaultSpec { fault: Some(fault) }), end: end.into(), ..Default::default() };
        if end == FaultEnd::Unspecified {
            What::FaultStarted(Box::new(fault))
        } else {
            What::FaultEnded(Box::new(fault))
        }
    }
}

/// Parses texts such as `job 7 completed` or `3 jobs (7..9) claimed by n1`. Any other text is kept as it is.
fn job_event(text: &str) -> Event {
    let plain = || Event::Refused(clean(text));
    let numbers: Vec<u64> = text.split([' ', '(', ')', '.']).filter_map(|word| word.parse().ok()).collect();
    let jobs = match (text.starts_with("job "), &numbers[..]) {
        (true, [job, ..]) => JobIds { first: *job, last: *job, count: 1 },
        (false, [count, first, last, ..]) => JobIds { first: *first, last: *last, count: *count },
        _ => return plain(),
    };
    match text.rsplit(' ').next() {
        _ if text.contains(" claimed by ") => {
            let worker = text.split(" claimed by ").nth(1).unwrap_or_default();
            Event::Claimed(wire::JobsClaimed { jobs: Some(jobs), worker: clean(worker) })
        }
        Some("submitted") => Event::Submitted(jobs),
        Some("completed") => Event::Completed(jobs),
        Some("failed") => Event::Failed(jobs),
        Some("cancelled") => Event::Cancelled(jobs),
        Some("stop") => Event::CancelRequested(jobs),
        _ => plain(),
    }
}

/// Returns the first number that follows `letter`, as in `n3` or `T7`, or 0 if there is none.
fn number_after(text: &str, letter: char) -> u64 {
    let words = text.split([' ', ',', ':']);
    words.filter_map(|word| word.strip_prefix(letter)).find_map(|number| number.parse().ok()).unwrap_or_default()
}

/// Classifies a command of the operator by its recorded text, such as `YOU kill n1`.
pub(super) fn action(act: &str) -> ActionKind {
    match act.strip_prefix("YOU ").and_then(|act| act.split(' ').next()) {
        Some("kill") => ActionKind::Kill,
        Some("heal") => ActionKind::Repair,
        Some("restart") => ActionKind::Start,
        Some("retry" | "pause" | "resume") => ActionKind::Request,
        Some("transfer" | "add" | "remove") => ActionKind::Change,
        _ => ActionKind::Fault,
    }
}

#[cfg(test)]
mod tests {

    use raftdeck_shared::{
        ids::{Index, NodeId, Term},
        wire::{JobState, LinkState, Role},
    };

    use super::*;
    use crate::{
        faults,
        world::{
            events::event_text,
            fact::{Fact, NodeMsg, Record, Slot, Time},
        },
    };

    #[test]
    fn observations_of_old_recordings_have_their_present_text() {
        for (old, text) in [
            (r#""kind":1,"role":4,"cause":"3 votes""#, "n1 becomes leader of term 2: 3 votes"),
            (
                r#""kind":1,"role":1,"cause":"it heard no majority""#,
                "n1 becomes follower in term 2: lost contact with the majority",
            ),
            (
                r#""kind":1,"role":1,"peer":4,"cause":"n4 knows a higher term""#,
                "n1 becomes follower in term 2: n4 is in a newer term",
            ),
            (r#""kind":3,"peer":3"#, "n1 follows n3 in term 2"),
            (r#""kind":4,"peer":3,"granted":true,"pre":true,"cause":"for T3""#, "n1 would vote for n3 in term 3"),
            (
                r#""kind":4,"peer":3,"cause":"already voted for n2 in T2""#,
                "n1 declines to vote for n3 in term 2: already voted for n2",
            ),
            (r#""kind":6,"index":4,"last":9"#, "n1 appends entries 4..9"),
            (
                r#""kind":10,"peer":2,"cause":"the connection broke""#,
                "n1 lost the connection to n2: the connection broke",
            ),
            (r#""kind":11,"index":9,"cause":"job 2 claimed by n3""#, "n1: job 2 claimed by n3"),
            (r#""kind":11,"index":9,"cause":"3 jobs (2..4) completed""#, "n1: 3 jobs (2..4) completed"),
            (r#""kind":11,"index":9,"cause":"time moved 2 jobs on""#, "n1: time moved 2 jobs on"),
            (r#""kind":12,"peer":2,"cause":"cut""#, "fault on n1 → n2: link cut"),
            (r#""kind":12,"peer":2,"cause":"ran out""#, "fault on n1 → n2 ended: expired"),
            (r#""kind":12,"cause":"disk full""#, "n1 has a fault: disk full"),
            (r#""kind":14,"index":9,"cause":"in force""#, "n1 switches to membership of entry 9"),
            (r#""kind":15,"peer":2,"cause":"failed: n3 leads""#, "n1 failed to hand leadership over to n2: n3 leads"),
            (r#""kind":99,"cause":"of a newer release""#, "n1 of a newer release"),
        ] {
            let old: Observed = serde_json::from_str(&format!(r#"{{"node":1,"term":2,{old}}}"#)).expect("an old line");
            assert_eq!(event_text::text(&old.into_wire(), &|id| id.to_string()), text);
        }
    }

    #[test]
    fn lines_of_old_recordings_are_converted() {
        let fact = |line: &str| {
            let line = serde_json::from_str(&format!(r#"{{"run":1,"unix":2,{line}}}"#)).expect("a line");
            let record: Record = serde_json::from_value(upgrade(line).expect("an old line")).expect("a record");
            assert_eq!(record.at, Time { run_ms: 1, unix_ms: 2 });
            record.fact
        };
        assert!(matches!(fact(r#""noticed":{"tone":2,"text":"a"}"#), Fact::Own(Tone::Warn, text) if text == "a"));
        assert!(matches!(fact(r#""node":3,"moved":"h:1""#), Fact::Moved { slot: Slot(3), api } if api == "h:1"));
        let silent = fact(r#""node":3,"silent":9"#);
        assert!(matches!(silent, Fact::Node(Slot(3), NodeMsg::Silent { since_run_ms: 9 })), "{silent:?}");
        let script = fact(r#""script":{"text":"run 1s","cue":"life"}"#);
        assert!(matches!(script, Fact::Script { action: ActionKind::Request, .. }), "{script:?}");

        let job = r#"{"id":7,"state":"running","payload":"words","token":null,"history":[{"at_ms":5,"index":6,"attempt":1,
            "what":"claimed","note":""}]}"#;
        let Fact::Jobs(page) = fact(&format!(r#""jobs":{{"jobs":[{job}],"applied":9,"more":true}}"#)) else { panic!() };
        assert_eq!(
            (page.applied, page.jobs[0].state(), &page.jobs[0].payload[..]),
            (9, JobState::Running, &b"words"[..])
        );

        let lists = r#""peers":[{"id":2,"matched":4,"heard_ms":null,"link":"Cut"}],"tail":[[1,4,2]],"known":[],
            "queues":[{"name":"mail","jobs":{"available":3},"paused":true}],"last":4,"voters":[1,2],"members":[1,2,3],
            "faults":[{"id":8,"kind":{"Other":{"peer":2,"words":"loss 5 %","effect":""}},"left_ms":50,"dropped":6}]"#;
        let status =
            fact(&format!(r#""node":0,"status":{{"id":1,"seq":5,"role":"PreCandidate","leader":null,{lists}}}"#));
        let Fact::Node(Slot(0), NodeMsg::Status(status)) = status else { panic!("{status:?}") };
        assert_eq!((status.node, status.observation_seq, status.role(), status.leader), (1, 5, Role::PreCandidate, 0));
        assert_eq!((status.peers[0].node, status.peers[0].match_index, status.peers[0].link()), (2, 4, LinkState::Cut));
        assert_eq!(
            (status.queues[0].waiting(), status.queues[0].paused, status.log_end()),
            (3, true, (Term(2), Index(4)))
        );
        let membership = status.membership.as_ref().unwrap();
        assert_eq!(membership.voters, [1, 2]);
        assert!(membership.learners.iter().map(|learner| learner.node).eq([1, 2, 3]));
        let loss = &status.faults[0];
        assert_eq!(
            (faults::peer(loss), faults::describe(loss).as_str(), loss.effect.map(|e| e.dropped)),
            (Some(NodeId(2)), "loss 5 %", Some(6))
        );
    }
}

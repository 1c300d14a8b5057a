//! An [`Event`] is something that a node observed or that the console did. This module decides its text, its tone
//! (colour), and its [`Prominence`].
//!
//! There may be thousands of observations per second, and few are ever read. So we compute an event's prominence
//! immediately, but only format its text when it is first shown.

use std::sync::{Arc, OnceLock};

use raftdeck_shared::{
    describe::{Names, describe, kind, operator_request, refusal},
    ids::NodeId,
    wire::{
        Observation, OperatorRequest, Reason, Role, Topic, VoteRefusal, fault_spec::Fault, jobs_changed,
        observation::What, operator_request::Request,
    },
};
use raftdeck_text::{cells::clean, tone::Tone};

use crate::faults;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prominence {
    /// Always shown, on its own line.
    Headline,
    /// Merged into one line with its neighbours. Used when the leader commits entries or a job changes.
    Work,
    /// Merged into one line with its repetitions and with the same observation from other nodes and peers. For example,
    /// both ends of a link report a cut, and a node that is cut off keeps asking for pre-votes.
    Echo,
    /// Only shown when the operator asks for every observation.
    Detail,
}

/// In the template of a [`Prominence::Echo`], these characters are placeholders for the node and its peer.
const NODE: char = '\u{e000}';
const PEER: char = '\u{e001}';

/// The short templates for the start and the end of a cut, with [`NODE`] and [`PEER`] as placeholders.
pub(crate) const CUT_TEMPLATES: [&str; 2] = ["\u{e000} cut off from \u{e001}", "\u{e000} reconnected to \u{e001}"];

/// An event. Clones share their text.
#[derive(Clone, Debug)]
pub struct Event {
    pub tone: Tone,
    pub prominence: Prominence,
    /// Cached, because each frame checks thousands of events and should not have to look at their observations.
    pub is_about_jobs: bool,
    source: Arc<Source>,
}

#[derive(Debug)]
enum Source {
    Console(String),
    Node(Arc<Observation>, OnceLock<String>),
}

impl Event {
    pub fn own(tone: Tone, text: String) -> Event {
        Event { tone, prominence: Prominence::Headline, is_about_jobs: false, source: Arc::new(Source::Console(text)) }
    }

    /// Creates an event from an observation. `by_leader` is true if the leader of its term made the observation.
    pub fn of(o: &Arc<Observation>, by_leader: bool) -> Event {
        let (tone, prominence) = tone_and_prominence(o, by_leader);
        Event {
            tone,
            prominence,
            is_about_jobs: matches!(o.what, Some(What::Job(_))),
            source: Arc::new(Source::Node(Arc::clone(o), OnceLock::new())),
        }
    }

    pub fn observation(&self) -> Option<&Arc<Observation>> {
        match &*self.source {
            Source::Console(_) => None,
            Source::Node(o, _) => Some(o),
        }
    }

    pub(crate) fn is_same(&self, other: &Event) -> bool {
        match (&*self.source, &*other.source) {
            (Source::Console(a), Source::Console(b)) => a == b,
            (Source::Node(a, _), Source::Node(b, _)) => a == b,
            _ => false,
        }
    }

    /// Returns true if a person would mention the event: it is an outcome, not a protocol step on the way there.
    pub(crate) fn is_notable(&self) -> bool {
        let Some(observation) = self.observation() else { return true };
        match &observation.what {
            Some(What::RoleChanged(changed)) => changed.role() == Role::Leader,
            // The injected fault has its own event.
            Some(What::Operator(operator_request))
                if matches!(operator_request.request, Some(Request::InjectFault(_))) =>
            {
                false
            }
            // A change begins with a learner or a joint configuration. Other entries only confirm the members.
            Some(What::MembershipChanged(changed)) => {
                changed.membership.as_ref().is_some_and(|new| !new.outgoing.is_empty() || !new.learners.is_empty())
            }
            Some(What::VoteCast(_) | What::PeerConnected(_) | What::PeerDisconnected(_) | What::TransferStarted(_)) => {
                false
            }
            _ => matches!(self.prominence, Prominence::Headline | Prominence::Echo),
        }
    }

    /// Returns the short, one-line form used in the list of notable events. Nodes that start together share a line.
    pub(crate) fn shortened(&self, names: Names<'_>) -> Event {
        let Some(o) = self.observation() else { return self.clone() };
        let node = || clean(&names(NodeId(o.node)));
        let text = match &o.what {
            Some(What::NodeStarted(_)) => return Event { prominence: Prominence::Echo, ..Event::of(o, false) },
            Some(What::RoleChanged(won)) => match won.cause.map_or(0, |cause| cause.votes) {
                0 | 1 => format!("{} wins term {}", node(), o.term),
                votes => format!("{} wins term {} with {votes} votes", node(), o.term),
            },
            Some(What::FaultStarted(started)) if faults::cut(started).is_some() => CUT_TEMPLATES[0].to_owned(),
            Some(What::FaultEnded(ended)) if faults::cut(ended).is_some() => CUT_TEMPLATES[1].to_owned(),
            Some(What::Operator(request)) => match who_and_what(request, names) {
                Some(text) => text,
                None => return self.clone(),
            },
            Some(What::Discarded(old)) => format!("{} overwrites its log from entry {}", node(), old.from),
            _ => return self.clone(),
        };
        Event { source: Arc::new(Source::Node(Arc::clone(o), OnceLock::from(text))), ..self.clone() }
    }

    /// Returns true if there may be hundreds of events of this kind per second.
    pub fn is_frequent(&self) -> bool {
        let topic = self.observation().and_then(|o| Some(kind(o.what.as_ref()?).1));
        self.prominence != Prominence::Headline
            && matches!(topic, Some(Topic::Entries | Topic::Replication | Topic::Jobs))
    }

    /// Returns the event's text. The text is cached, so nodes keep the names they had when it was first shown.
    pub fn text(&self, names: Names<'_>) -> String {
        match (self.prominence, self.observation()) {
            (Prominence::Echo, Some(o)) if has_common_text(o) => text(o, names),
            (Prominence::Echo, Some(o)) => {
                let peer = peer(o).map_or_else(String::new, names);
                fill(self.template(names), &names(NodeId(o.node)), &peer)
            }
            _ => self.template(names).to_owned(),
        }
    }

    /// Returns the text. For an echo, the node and its peer are placeholders that [`fill`] replaces.
    pub fn template(&self, names: Names<'_>) -> &str {
        match &*self.source {
            Source::Console(text) => text,
            Source::Node(o, template) if self.prominence == Prominence::Echo => template.get_or_init(|| {
                let peer = peer(o);
                let marked = |id: NodeId| match id {
                    id if id.0 == o.node => NODE.into(),
                    id if Some(id) == peer => PEER.into(),
                    id => names(id),
                };
                common_text(o, names).unwrap_or_else(|| text(o, &marked))
            }),
            Source::Node(o, template) => template.get_or_init(|| text(o, names)),
        }
    }
}

/// Returns `admin: pause queue mail`. The caller's port and the node that was asked are left to the long form.
fn who_and_what(request: &OperatorRequest, names: Names<'_>) -> Option<String> {
    Some(clean(&format!("{}: {}", caller(request), operator_request(request, names)?)))
}

/// Returns the user who has made a request or, without TLS, the host.
pub(crate) fn caller(request: &OperatorRequest) -> &str {
    let host = request.from.rsplit_once(':').map_or(&*request.from, |(host, _)| host);
    if request.principal.is_empty() { host } else { &request.principal }
}

/// Returns true for the kinds of observation that [`common_text`] handles.
fn has_common_text(o: &Observation) -> bool {
    matches!(o.what, Some(What::RoleChanged(_) | What::VoteCast(_) | What::MembershipChanged(_)))
}

/// Returns a text that stays true when merged across nodes and repetitions, or `None` if the usual text already does.
fn common_text(o: &Observation, names: Names<'_>) -> Option<String> {
    let name = |node: u64| clean(&names(NodeId(node)));
    let list = |nodes: &[u64]| nodes.iter().map(|node| name(*node)).collect::<Vec<_>>().join(" ");
    Some(match o.what.as_ref()? {
        What::RoleChanged(new) if new.role() == Role::PreCandidate => {
            format!("{NODE} asked for pre-votes for term {}", o.term.saturating_add(1))
        }
        What::RoleChanged(_) => format!("{NODE} lost the election in term {}", o.term),
        What::VoteCast(vote) => {
            let why = refusal(vote.refusal(), vote.refused_for, names).unwrap_or_default();
            format!("{NODE} declined the pre-vote of {} for term {}: {why}", name(vote.candidate), vote.asked_term)
        }
        What::MembershipChanged(changed) => {
            let members = changed.membership.as_ref()?;
            match (list(&members.voters), list(&members.outgoing)) {
                (new, old) if old.is_empty() => format!("{NODE} switched to members {new}"),
                (new, old) => format!("{NODE} switched from members {old} to {new}: each set needs a majority"),
            }
        }
        _ => return None,
    })
}

pub fn fill(template: &str, nodes: &str, peers: &str) -> String {
    clean(&template.replace(NODE, nodes).replace(PEER, peers))
}

/// Describes an observation. The text is sanitised for the terminal.
pub fn text(o: &Observation, names: Names<'_>) -> String {
    clean(&describe(o, names).unwrap_or_default())
}

/// Returns the peer at the other end, if the observation is about a link.
pub fn peer(o: &Observation) -> Option<NodeId> {
    match o.what.as_ref()? {
        What::PeerConnected(link) => Some(NodeId(link.peer)),
        What::PeerDisconnected(link) => Some(NodeId(link.peer)),
        What::FaultStarted(fault) | What::FaultEnded(fault) => faults::peer(fault),
        _ => None,
    }
}

/// Returns true if the request injects or heals a fault, other than a kill.
fn sets_faults(operator_request: &OperatorRequest) -> bool {
    match &operator_request.request {
        Some(Request::InjectFault(spec)) => !matches!(spec.fault, Some(Fault::Kill(_))),
        Some(Request::HealFaults(_)) => true,
        _ => false,
    }
}

/// Only the leader's commits and job changes count as work, since the other nodes just repeat them.
pub fn tone_and_prominence(o: &Observation, by_leader: bool) -> (Tone, Prominence) {
    let Some(what) = &o.what else { return (Tone::Dim, Prominence::Detail) };
    match what {
        What::RoleChanged(changed) => match changed.role() {
            Role::Leader => (Tone::Good, Prominence::Headline),
            Role::Candidate => (Tone::Plain, Prominence::Headline),
            Role::PreCandidate => (Tone::Warn, Prominence::Echo),
            Role::Follower | Role::Unspecified => match &changed.cause {
                Some(cause) if cause.reason() == Reason::ElectionLost => (Tone::Plain, Prominence::Echo),
                _ => (Tone::Plain, Prominence::Headline),
            },
        },
        // A granted pre-vote is only a detail: many nodes grant one, and it binds none of them.
        What::VoteCast(vote) => match (vote.refusal() == VoteRefusal::None, vote.pre) {
            (true, true) => (Tone::Plain, Prominence::Detail),
            (true, false) => (Tone::Good, Prominence::Headline),
            (false, true) => (Tone::Warn, Prominence::Echo),
            (false, false) => (Tone::Warn, Prominence::Headline),
        },
        What::MembershipChanged(_) => (Tone::Plain, Prominence::Echo),
        What::FounderMissing(_) => (Tone::Warn, Prominence::Echo),
        // The nodes report the fault itself, so the request is only a detail. Kills are the exception.
        What::Operator(operator_request) if sets_faults(operator_request) => (Tone::Plain, Prominence::Detail),
        What::DiskRepaired(_) | What::SnapshotInstalled(_) => (Tone::Good, Prominence::Headline),
        What::NodeStarted(_) => (Tone::Plain, Prominence::Headline),
        What::DiskDamaged(_) => (Tone::Bad, Prominence::Headline),
        What::Discarded(_) | What::TransferStarted(_) | What::TransferEnded(_) => (Tone::Warn, Prominence::Headline),
        What::PeerConnected(_) | What::FaultEnded(_) => (Tone::Good, Prominence::Echo),
        What::PeerDisconnected(_) => (Tone::Warn, Prominence::Echo),
        What::FaultStarted(_) => (Tone::Bad, Prominence::Echo),
        What::Job(changed) if matches!(changed.event, Some(jobs_changed::Event::Due(_))) => {
            (Tone::Plain, Prominence::Detail)
        }
        What::Committed(_) | What::Job(_) if by_leader => (Tone::Plain, Prominence::Work),
        _ => match kind(what).1 {
            Topic::Membership | Topic::Node | Topic::Unspecified => (Tone::Warn, Prominence::Headline),
            _ => (Tone::Plain, Prominence::Detail),
        },
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire;

    use super::*;

    fn event(what: What, by_leader: bool) -> Event {
        Event::of(&Arc::new(wire::Observation { node: 2, term: 7, what: Some(what), ..Default::default() }), by_leader)
    }

    fn committed() -> What {
        What::Committed(wire::EntriesCommitted { index: 9, on_disk: Vec::new() })
    }

    #[test]
    fn an_unknown_observation_is_a_detail() {
        let unknown = Event::of(&Arc::default(), true);
        assert_eq!((unknown.prominence, unknown.text(&|id| id.to_string())), (Prominence::Detail, String::new()));
    }

    #[test]
    fn commits_of_followers_are_details() {
        assert_eq!(event(committed(), true).prominence, Prominence::Work);
        assert_eq!(event(committed(), false).prominence, Prominence::Detail);
    }

    #[test]
    fn control_characters_from_nodes_are_removed() {
        let error = "star\u{200b}ted\u{1b}[31m".into();
        let event = event(What::PeerDisconnected(wire::PeerDisconnected { peer: 3, error }), false);
        assert_eq!(event.text(&|id| format!("{id}\u{1b}")), "n2 lost the connection to n3: started");
    }

    #[test]
    fn a_command_begins_with_who_and_what() {
        let names = |id: NodeId| id.to_string();
        for (principal, expected) in [("admin", "admin: pause queue mail"), ("", "10.0.0.9: pause queue mail")] {
            let request = OperatorRequest {
                principal: principal.into(),
                from: "10.0.0.9:5000".into(),
                request: Some(Request::PauseQueue("mail".into())),
                ..OperatorRequest::default()
            };
            assert_eq!(event(What::Operator(Box::new(request)), true).shortened(&names).text(&names), expected);
        }
    }
}

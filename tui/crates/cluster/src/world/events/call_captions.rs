//! Writes the captions about this console's calls. The progress of a write is told by those of the log.

use raftdeck_shared::{
    ids::NodeId,
    wire::{MessageKind, Role},
};
use raftdeck_text::tone::Tone;

use super::caption::{Caption, Subject};
use crate::world::{
    World,
    calls::{Call, Outcome, Request, found},
    node::Node,
    overview::Overview,
};

impl World {
    /// Returns the caption for the last start or end of a call whose wall time passes `is_recent`, with that time.
    pub(super) fn call_caption(&self, overview: &Overview, is_recent: impl Fn(u64) -> bool) -> Option<(u64, Caption)> {
        let explained = self.calls.iter().filter_map(|call| match &call.ended {
            Some((outcome, at)) if is_recent(at.unix_ms) => Some((at.unix_ms, self.explain_end(call, outcome)?)),
            None if call.request == Request::Read && is_recent(call.sent.unix_ms) => {
                // It goes before whatever the logs do meanwhile.
                Some((self.now.unix_ms, self.explain_wait(overview, call)?))
            }
            _ => None,
        });
        explained.max_by_key(|(at_ms, _)| *at_ms)
    }

    /// Says what the newest call is waiting for, if it is.
    pub(super) fn waiting_call_caption(&self, overview: &Overview) -> Option<Caption> {
        self.explain_wait(overview, self.calls.newest().filter(|call| call.is_waiting())?)
    }

    /// Returns the node that acts as the leader for a call: the one that was asked, or the leader that it follows.
    fn serving(&self, call: &Call) -> Option<&Node> {
        let status = self.node(call.node)?.live_status()?;
        let leader = self.by_id(NodeId(status.leader))?;
        leader.live_status().is_some_and(|status| status.role() == Role::Leader).then_some(leader)
    }

    fn explain_wait(&self, overview: &Overview, call: &Call) -> Option<Caption> {
        let leader = self.serving(call)?;
        let name = &leader.name;
        match call.request {
            Request::Read => {
                let mut text = format!("The read waits until a majority confirms that {name} still leads.");
                if let Some(local) = self.calls.iter().rfind(|other| other.request == Request::LocalRead)
                    && let Some((Outcome::Done { x, .. }, _)) = &local.ended
                {
                    let x = found(x.as_deref());
                    if local.is_stale() {
                        text = format!("A local read gave the stale {x}; a linearizable one waits for a majority.");
                    } else {
                        text += &format!(" A local read gave {x} at once.");
                    }
                }
                let subject = Subject::of(&[MessageKind::Heartbeat, MessageKind::HeartbeatReply], leader.id);
                Some(Caption::about(subject, (Tone::Warn, text)))
            }
            // Leave the caption to an election, which tells why the write is stuck.
            Request::Write(_) | Request::Submit if overview.leader.is_some() => {
                let reached = overview.network.reachable_votes(leader.id?);
                let text = format!(
                    "The {} waits: {name} reaches {} nodes, and a commit needs {}.",
                    call.name(),
                    reached.have,
                    reached.needed()
                );
                (!reached.is_majority()).then(|| (Tone::Warn, text).into())
            }
            Request::Write(_) | Request::Submit | Request::LocalRead => None,
        }
    }

    fn explain_end(&self, call: &Call, outcome: &Outcome) -> Option<Caption> {
        let node = self.callee(call);
        let sentence = match (call.request, outcome) {
            (Request::Read, Outcome::Done { x, .. }) => {
                (Tone::Good, format!("A majority has confirmed the leader, so the read gives {}.", found(x.as_deref())))
            }
            (_, Outcome::Done { x, .. })
                if call.is_stale() && self.calls.newest().is_some_and(|new| !new.is_waiting()) =>
            {
                (Tone::Bad, format!("A local read at {node} asks nobody, and gives the stale {}.", found(x.as_deref())))
            }
            (_, Outcome::Done { .. }) => return None,
            (_, Outcome::Refused(why)) => (Tone::Bad, format!("{node} refuses the {}: {why}.", call.name())),
            (Request::Read | Request::LocalRead, Outcome::Unknown) => {
                (Tone::Warn, format!("{node} has not answered the {} in time.", call.name()))
            }
            (Request::Write(_) | Request::Submit, Outcome::Unknown) => {
                (Tone::Warn, format!("The outcome of the {} is unknown: it may still commit, or never.", call.name()))
            }
        };
        Some(sentence.into())
    }
}

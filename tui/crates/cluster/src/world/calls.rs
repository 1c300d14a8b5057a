//! The recent calls of this console as a client of one node: writes and reads of the key `x`, and submits.

use std::collections::VecDeque;

use raftdeck_shared::{etcd::REGISTER_KEY, wire::Role};
use raftdeck_text::{cells::fit, tone::Tone};
use serde::{Deserialize, Serialize};

use super::{
    World,
    fact::{Slot, Time},
    log::entries::EntryId,
    node::Node,
    overview::Overview,
    submit_step::{Step, SubmitOutcome},
};
use crate::health::quorum::VoteCount;

const KEPT_MAX: usize = 16;

/// Maximum width of a displayed value. Only another client could write a longer one.
const VALUE_CELLS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Write(u64),
    /// Returns the value that the node has applied, without contacting other nodes.
    LocalRead,
    /// Returns a value only after a majority has confirmed that it is the newest.
    Read,
    Submit,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// For a call about `x`: its value, and the revision of the store that answered.
    Done {
        x: Option<String>,
        revision: i64,
    },
    Refused(String),
    Unknown,
}

/// What happens to a call. These are stored in recordings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallStep {
    Sent(Request, Slot),
    Ended(Outcome),
}

#[derive(Clone, Debug)]
pub struct Call {
    pub id: u64,
    pub request: Request,
    pub node: Slot,
    pub sent: Time,
    pub ended: Option<(Outcome, Time)>,
    /// The revision of the newest write that was done when this call was sent.
    done_before: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Calls {
    recent: VecDeque<Call>,
    newest_write_done: i64,
    pub highest_written: u64,
}

impl Calls {
    /// Returns the calls, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Call> {
        self.recent.iter()
    }

    pub fn newest(&self) -> Option<&Call> {
        self.recent.back()
    }

    /// Returns true if the newest call is a write or a read of `x`.
    pub fn is_about_x(&self) -> bool {
        self.newest().is_some_and(|call| call.request != Request::Submit)
    }
}

impl Call {
    pub fn is_waiting(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns true for a read that missed a write which was already done when the read began.
    pub fn is_stale(&self) -> bool {
        let is_read = matches!(self.request, Request::LocalRead | Request::Read);
        is_read && matches!(self.ended, Some((Outcome::Done { revision, .. }, _)) if revision < self.done_before)
    }

    /// Names the request: `write x=3`.
    pub fn name(&self) -> String {
        match self.request {
            Request::Write(value) => format!("write {REGISTER_KEY}={value}"),
            Request::LocalRead => "local read".into(),
            Request::Read => "read".into(),
            Request::Submit => "submit".into(),
        }
    }

    /// Says in a few words how the call stands.
    pub fn state(&self) -> (Tone, String) {
        let is_read = matches!(self.request, Request::LocalRead | Request::Read);
        match self.ended.as_ref().map(|(outcome, _)| outcome) {
            None if self.request == Request::LocalRead => (Tone::Warn, "waiting for the node".into()),
            None => (Tone::Warn, "waiting for a majority".into()),
            Some(Outcome::Done { x, .. }) if self.is_stale() => (Tone::Bad, format!("{}, stale", found(x.as_deref()))),
            Some(Outcome::Done { x, .. }) if is_read => (Tone::Good, found(x.as_deref())),
            Some(Outcome::Done { .. }) => (Tone::Good, "done".into()),
            Some(Outcome::Refused(_)) => (Tone::Bad, "refused".into()),
            Some(Outcome::Unknown) if is_read => (Tone::Warn, "no answer".into()),
            Some(Outcome::Unknown) => (Tone::Warn, "outcome unknown".into()),
        }
    }
}

/// Formats a value as `x=3`.
pub fn assignment(value: &str) -> String {
    format!("{REGISTER_KEY}={}", shortened(value))
}

pub fn shortened(value: &str) -> String {
    fit(value, VALUE_CELLS_MAX, false, raftdeck_text::cells::ELLIPSIS).trim_end().to_owned()
}

/// Formats what a read has found: `x=3`, or `no x`.
pub(super) fn found(value: Option<&str>) -> String {
    value.map_or_else(|| format!("no {REGISTER_KEY}"), assignment)
}

impl World {
    pub(super) fn call_step(&mut self, id: u64, step: &CallStep) {
        match step {
            CallStep::Sent(request, node) => self.send_call(id, *request, *node),
            CallStep::Ended(outcome) => {
                let Some(call) = self.end_call(id, outcome.clone()) else { return };
                let (tone, text) = self.describe_call(&call);
                self.note(tone, text);
            }
        }
    }

    /// Lists a submit among the calls, at the node that it asked last.
    pub(super) fn track_submit(&mut self, id: u64, step: &Step) {
        let outcome = match step {
            Step::Began | Step::Failed { .. } => return,
            Step::Sent { api } => {
                let Some(slot) = self.nodes.iter().position(|node| node.api == *api) else { return };
                return self.send_call(id, Request::Submit, Slot(slot));
            }
            Step::Ended(SubmitOutcome::Done { .. }) => Outcome::Done { x: None, revision: 0 },
            Step::Ended(SubmitOutcome::Refused(why)) => Outcome::Refused(why.clone()),
            Step::Ended(SubmitOutcome::Unknown(_)) | Step::Left => Outcome::Unknown,
        };
        self.end_call(id, outcome);
    }

    fn send_call(&mut self, id: u64, request: Request, node: Slot) {
        // The client takes the job's place in the picture.
        self.following.job = None;
        let Calls { recent, newest_write_done, highest_written } = &mut self.calls;
        if let Request::Write(value) = request {
            *highest_written = value.max(*highest_written);
        }
        recent.retain(|call| call.id != id);
        recent.push_back(Call { id, request, node, sent: self.now, ended: None, done_before: *newest_write_done });
        if recent.len() > KEPT_MAX {
            recent.pop_front();
        }
    }

    fn end_call(&mut self, id: u64, outcome: Outcome) -> Option<Call> {
        let call = self.calls.recent.iter_mut().find(|call| call.id == id && call.is_waiting())?;
        if let (Request::Write(_), Outcome::Done { revision, .. }) = (call.request, &outcome) {
            self.calls.newest_write_done = self.calls.newest_write_done.max(*revision);
        }
        call.ended = Some((outcome, self.now));
        Some(call.clone())
    }

    /// Describes a call in one line: `write x=3 at n1: done`.
    pub fn describe_call(&self, call: &Call) -> (Tone, String) {
        let (tone, state) = call.state();
        let why = if let Some((Outcome::Refused(why), _)) = &call.ended { format!(" ({why})") } else { String::new() };
        (tone, format!("{} at {}: {state}{why}", call.name(), self.callee(call)))
    }

    /// Returns the name of the node that a call went to.
    pub fn callee(&self, call: &Call) -> &str {
        self.node(call.node).map_or("?", |node| &node.name)
    }

    /// Counts the voters that have confirmed to a leader that it still leads. Returns `None` if no read waits for that.
    pub fn read_confirmations(&self, overview: &Overview, leader: &Node) -> Option<VoteCount> {
        let status = leader.live_status().filter(|status| !status.read_confirmed_by.is_empty())?;
        Some(overview.network.voters.count(|voter| status.read_confirmed_by.contains(&voter.0)))
    }

    /// Counts the voters that a leader knows to have stored one of its entries.
    pub fn entry_confirmations(&self, overview: &Overview, leader: &Node, entry: EntryId) -> Option<VoteCount> {
        let status = leader.live_status().filter(|status| status.role() == Role::Leader)?;
        Some(overview.network.voters.count(|voter| status.match_index(voter) >= entry.index.0))
    }
}

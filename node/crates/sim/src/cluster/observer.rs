//! Collects the updates for an observer of a simulated cluster, and numbers them in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::resume_unwind,
    sync::Arc,
};

use raftdeck_jobs::JobId;
use raftdeck_raft::{Envelope, GroupId, NodeId};
use raftdeck_replica::{
    codec::{message::encode, observation::to_wire, summary},
    group::Event,
};
use raftdeck_scenario::{
    action::ActionKind,
    observer::{Frame, Observer, Update},
};
use raftdeck_shared::wire::{self, jobs_changed::Event as JobEvent, observation::What};

use super::{
    event::{ClusterEvent, TICK},
    transcript,
};

/// The gap between the numbers of consecutive updates in one millisecond. It leaves room for the console's own notes.
const UPDATE_NUMBER_STEP: u32 = 16;

/// The payload of the panic that ends a simulation when its observer has left.
pub(crate) struct ObserverLeft;

/// An attached observer, and what we have reported to it so far.
pub(super) struct ObserverState {
    observer: Observer,
    /// Whether the observer gets the answers to clients.
    with_answers: bool,
    /// Each node's run number, which changes when the node restarts. `None` while the node is down.
    pub(super) runs: BTreeMap<NodeId, Option<u64>>,
    /// The last summary of each node's keys.
    pub(super) keys: BTreeMap<NodeId, Arc<wire::KeysSummary>>,
    pub(super) newest_job: Option<JobId>,
    /// That job, as it was last reported.
    pub(super) job: Option<Arc<wire::Job>>,
    /// The number of observations of each node.
    pub(super) seqs: BTreeMap<NodeId, u64>,
    /// When each node last received a message from each peer.
    pub(super) last_contact_us: BTreeMap<(NodeId, NodeId), u64>,
    /// Why a node is about to go down.
    pub(super) down_reasons: BTreeMap<NodeId, String>,
    /// The millisecond of the last update, and its number within that millisecond.
    last_position: (u64, u32),
    /// How many of the cluster's events have been sent to the observer.
    pub(super) events_reported: usize,
    pub(super) next_status_us: u64,
    pub(super) last_frame_us: u64,
    /// Messages sent since the last frame. They are reported after the observations that caused them.
    sent: Vec<wire::SentMessage>,
    pub(super) updates: Vec<Update>,
}

impl fmt::Debug for ObserverState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("last_frame_us", &self.last_frame_us).finish_non_exhaustive()
    }
}

impl ObserverState {
    /// Attaches an observer, which first receives the lines in `intro`.
    pub(super) fn new(
        observer: Observer,
        with_answers: bool,
        intro: impl IntoIterator<Item = String>,
    ) -> ObserverState {
        let updates: Vec<Update> = intro.into_iter().map(|line| Update::Action(line, ActionKind::Comment)).collect();
        ObserverState {
            observer,
            with_answers,
            runs: BTreeMap::new(),
            keys: BTreeMap::new(),
            newest_job: None,
            job: None,
            seqs: BTreeMap::new(),
            last_contact_us: BTreeMap::new(),
            down_reasons: BTreeMap::new(),
            last_position: (
                0,
                UPDATE_NUMBER_STEP * u32::try_from(updates.len()).unwrap_or(u32::MAX / UPDATE_NUMBER_STEP),
            ),
            events_reported: 0,
            next_status_us: 0,
            last_frame_us: 0,
            sent: Vec::new(),
            updates,
        }
    }

    /// Records that a message has reached a running node.
    pub(super) fn record_contact(&mut self, envelope: &Envelope, at_us: u64) {
        self.last_contact_us.insert((envelope.to, envelope.from), at_us);
    }

    /// Records a sent message. `delay_us` is `None` if the message is lost.
    pub(super) fn sent(&mut self, envelope: &Envelope, delay_us: Option<u64>) {
        let delay_ms = u32::try_from(delay_us.unwrap_or_default() / 1000).unwrap_or(u32::MAX);
        let summary = summary::of_message(&encode(GroupId::FIRST, envelope.clone()));
        self.sent.extend(summary.map(|summary| wire::SentMessage { delay_ms, lost: delay_us.is_none(), ..summary }));
    }

    /// Adds the messages since the last frame to the next one.
    pub(super) fn report_messages(&mut self, at_us: u64) {
        for message in std::mem::take(&mut self.sent) {
            let (at_ms, logical) = self.next_number(at_us);
            self.updates.push(Update::Sent(wire::SentMessage { at_ms, logical, ..message }));
        }
    }

    /// Adds the status of every node to the next frame.
    pub(super) fn request_all_statuses(&mut self) {
        self.next_status_us = 0;
    }

    /// Resets our position in the cluster's events, after the caller has taken them.
    pub(super) fn reset_event_position(&mut self) {
        self.events_reported = 0;
    }

    /// Sends a frame if time has advanced since the last one.
    pub(super) fn catch_up(&mut self, now_us: u64) {
        if now_us > self.last_frame_us {
            self.send(now_us);
        }
    }

    /// Sends the collected updates to the observer as one frame.
    pub(super) fn send(&mut self, at_us: u64) {
        self.last_frame_us = at_us;
        let frame = Frame { at_us, updates: std::mem::take(&mut self.updates) };
        if (self.observer)(frame).is_break() {
            // Unwind out of whichever simulation loop we are in. `resume_unwind` skips the panic hook.
            resume_unwind(Box::new(ObserverLeft));
        }
    }

    /// Converts a cluster event to updates. If a node observed something, adds that node to `changed`.
    pub(super) fn record_event(&mut self, at_us: u64, event: &ClusterEvent, changed: &mut BTreeSet<NodeId>) {
        match event {
            ClusterEvent::Observed(node, event) => {
                changed.insert(*node);
                self.observed(at_us, *node, event.clone());
            }
            ClusterEvent::DiskFailed(node, error) => {
                self.down_reasons.insert(*node, format!("its disk failed: {error}"));
            }
            ClusterEvent::Answered(..) | ClusterEvent::ControlAnswered(..) if self.with_answers => {
                self.updates.extend(transcript::line(event).map(Update::Answer));
                self.next_number(at_us);
            }
            ClusterEvent::Answered(..) | ClusterEvent::ControlAnswered(..) => {}
        }
    }

    /// Allocates the position of the next update: its millisecond, and its number within that millisecond.
    pub(super) fn next_number(&mut self, at_us: u64) -> (u64, u32) {
        let at_ms = at_us / 1000;
        let (ms, before) = self.last_position;
        self.last_position = if ms == at_ms { (ms, before + UPDATE_NUMBER_STEP) } else { (at_ms, 0) };
        self.last_position
    }

    /// Numbers a replica's event, and adds it to the next frame.
    fn observed(&mut self, at_us: u64, node: NodeId, event: Event) {
        let (at_ms, logical) = self.next_number(at_us);
        let seq = self.seqs.entry(node).or_default();
        *seq += 1;
        let observation = to_wire(GroupId::FIRST, TICK, event);
        let seq = *seq;
        if let Some(What::Job(wire::JobsChanged { event: Some(JobEvent::Submitted(jobs)), .. })) = &observation.what {
            self.newest_job = self.newest_job.max(Some(JobId(jobs.last)));
        }
        self.updates.push(Update::Observed(Box::new(wire::Observation {
            seq,
            node: node.0,
            at_ms,
            logical,
            ..observation
        })));
    }
}

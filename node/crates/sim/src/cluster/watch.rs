//! Reports a simulated cluster to an observer, such as the console. The observer gets the same data as from real nodes,
//! built by the same functions.
//!
//! After each event that changed something, the observer gets a [`Frame`](raftdeck_scenario::observer::Frame) with the
//! nodes' observations, followed by the new status of each node that changed. It also gets the status of every node ten
//! times a second. Virtual time starts at 0.
//!
//! Invariants:
//! - observing uses no random numbers and creates no events, so a run is the same with or without an observer;
//! - observations arrive in causal order, because those within one millisecond are numbered across all nodes;
//! - the simulation waits for a slow observer, and ends when the observer leaves.

use std::{collections::BTreeSet, sync::Arc};

use raftdeck_raft::NodeId;
use raftdeck_replica::{
    codec::{job::job_to_wire, summary},
    key_summary::value_of_x,
    status::{BusiestQueues, replica_status},
};
use raftdeck_scenario::{
    action::ActionKind,
    messages::Traffic,
    observer::{NodeView, Observer, Update},
};
use raftdeck_shared::wire::{self, fault_spec::Fault};
use raftdeck_types::Millis;

use super::{Cluster, EPOCH_MS, Node, event::TICK_US, observer::ObserverState, transcript};

/// How often the status of every node is reported.
const STATUS_EVERY_US: u64 = 100_000;

/// The name of a simulated cluster.
const CLUSTER: &str = "sim";

impl Cluster {
    /// Attaches an observer, and sends it the lines in `intro`.
    pub(crate) fn attach_observer(
        &mut self,
        observer: Observer,
        with_answers: bool,
        intro: impl IntoIterator<Item = String>,
    ) {
        self.watch = Some(ObserverState::new(observer, with_answers, intro));
        self.notify_observer();
    }

    /// Reports an action to the observer. The action is listed before its effects, even if they have already happened.
    pub(crate) fn announce(&mut self, action: ActionKind, line: impl FnOnce() -> String) {
        if let Some(watch) = &mut self.watch {
            watch.updates.push(Update::Action(line(), action));
            watch.next_number(self.now_us);
            watch.send(self.now_us);
            // The next frame shows what the action changed.
            watch.request_all_statuses();
        }
    }

    /// Sends the changes since the last frame to the observer, if there is one.
    pub(crate) fn notify_observer(&mut self) {
        if let Some(mut watch) = self.watch.take() {
            self.report(&mut watch);
            self.watch = Some(watch);
        }
    }

    fn report(&self, watch: &mut ObserverState) {
        for id in self.nodes.keys().filter(|id| !watch.runs.contains_key(id)) {
            watch.updates.push(Update::Joined(*id));
        }
        let mut changed = BTreeSet::new();
        for (at_us, event) in &self.events[watch.events_reported..] {
            watch.record_event(*at_us, event, &mut changed);
        }
        watch.events_reported = self.events.len();
        watch.report_messages(self.now_us);
        let is_due = self.now_us >= watch.next_status_us;
        if is_due {
            watch.next_status_us = self.now_us + STATUS_EVERY_US;
        }
        // Compare each node's run number with the last one reported, to detect crashes and restarts.
        for (id, node) in &self.nodes {
            let run = node.up.is_some().then_some(node.run);
            let before = watch.runs.insert(*id, run).flatten();
            if before.is_some() && before != run {
                let why = watch.down_reasons.remove(id).unwrap_or_else(|| "it crashed".into());
                watch.updates.push(Update::Down(*id, why));
            }
            if run.is_some() && before != run {
                watch.updates.extend(self.view(*id, watch).map(Update::Up));
            } else if run.is_some() && (is_due || changed.contains(id)) {
                watch.updates.extend(self.view(*id, watch).map(Update::State));
            }
            if is_due
                && let Some(keys) = self.keys_summary(*id).map(Arc::new)
                && watch.keys.get(id) != Some(&keys)
            {
                watch.keys.insert(*id, Arc::clone(&keys));
                watch.updates.push(Update::Keys(*id, keys));
            }
        }
        if let Some(job) = self.job_on_stage(watch).filter(|job| watch.job.as_deref() != Some(job)) {
            watch.updates.push(Update::Job(Arc::clone(watch.job.insert(Arc::new(job)))));
        }
        // Send a frame at least once per tick, so that the observer sees time pass even when nothing changes.
        if !watch.updates.is_empty() || self.now_us >= watch.last_frame_us + TICK_US {
            watch.send(self.now_us);
        }
    }

    /// In slow motion, returns the newest job as the most advanced node has it, with its times in virtual time.
    fn job_on_stage(&self, watch: &ObserverState) -> Option<wire::Job> {
        let replicas = self.nodes.keys().filter_map(|id| self.replica(*id));
        let replica = replicas.max_by_key(|replica| replica.machine().applied())?;
        let machine = replica.machine();
        let id = watch.newest_job.filter(|_| replica.raft().is_slow_motion())?;
        let mut job = job_to_wire(&*machine.service().jobs.job(id)?, machine.skipped().unwrap_or_default(), true);
        let events = job.history.iter_mut().map(|event| &mut event.at_ms);
        let optional = [&mut job.deadline_ms, &mut job.started_at_ms, &mut job.ended_at_ms, &mut job.finished_at_ms];
        for at_ms in events.chain(optional.into_iter().flatten()).chain([&mut job.submitted_at_ms, &mut job.run_at_ms])
        {
            *at_ms = at_ms.saturating_sub(EPOCH_MS);
        }
        Some(job)
    }

    /// Returns the status of a node's replica, or `None` if the node is down.
    #[must_use]
    pub fn status(&self, id: NodeId) -> Option<wire::NodeStatus> {
        let up = self.nodes.get(&id)?.up.as_ref()?;
        let status = replica_status(
            up.scheduler.replica(),
            up.scheduler.persisted(),
            Millis(TICK_US / 1000),
            &mut BusiestQueues::default(),
        );
        Some(wire::NodeStatus { node: id.0, repaired_records: up.scheduler.health().repaired_records, ..status })
    }

    /// Returns a node's status with its links and faults, or `None` if the node is down.
    fn view(&self, id: NodeId, watch: &ObserverState) -> Option<NodeView> {
        let node = self.nodes.get(&id)?;
        let mut status = self.status(id)?;
        let up = node.up.as_ref()?;
        let replica = up.scheduler.replica();
        let with_x = replica.raft().is_slow_motion();
        status.entries = summary::of_last_entries(replica.raft(), with_x);
        status.x = if with_x { value_of_x(&replica.machine().service().keys) } else { None };
        status.name = id.to_string();
        status.cluster_id = CLUSTER.into();
        status.boot_id = format!("run {}", node.run);
        status.at_ms = self.now_us / 1000;
        status.observation_seq = watch.seqs.get(&id).copied().unwrap_or_default();
        for peer in &mut status.peers {
            let other = NodeId(peer.node);
            let link = if self.network.is_cut(id, other, Traffic::All) {
                wire::LinkState::Cut
            } else if self.is_up(other) {
                wire::LinkState::Up
            } else {
                wire::LinkState::Down
            };
            peer.link = link.into();
            peer.heard_ms = watch.last_contact_us.get(&(id, other)).map(|at| (self.now_us - at) / 1000);
        }
        // A cut of all traffic is reported as on a real node. A cut of only one kind of traffic is described in text.
        let (full_cuts, partial_cuts): (Vec<_>, Vec<_>) =
            self.network.cuts(id).partition(|(_, traffic)| *traffic == Traffic::All);
        status.faults =
            full_cuts.into_iter().map(|(to, _)| cut_fault(id, to, self.network.is_cut(to, id, Traffic::All))).collect();
        if up.paused.is_some() {
            status.faults.push(endless_fault(id.0, Fault::Pause(wire::PauseFault {})));
        }
        let mut faults = node.faults();
        faults.extend(
            partial_cuts
                .into_iter()
                .map(|(to, traffic)| (Some(to), format!("{} are lost", transcript::traffic(traffic)))),
        );
        let clogs = self.network.clogs(id);
        faults.extend(clogs.map(|(to, traffic)| (Some(to), format!("{} are delayed", transcript::traffic(traffic)))));
        Some(NodeView { status: Box::new(status), faults })
    }
}

impl Node {
    /// Describes the faults on the node itself, as opposed to those on its links.
    fn faults(&self) -> Vec<(Option<NodeId>, String)> {
        let mut faults = Vec::new();
        if self.disk_held {
            faults.push("disk stalled".into());
        }
        if let Some(write_us) = self.disk_us {
            faults.push(format!("each log write takes {} ms", write_us / 1000));
        }
        if self.clock.tick_percent != 100 {
            faults.push(format!("clock runs at {} %", 10_000 / self.clock.tick_percent));
        }
        if self.clock.ahead_ms != 0 {
            faults.push(format!("clock is {} ms ahead", self.clock.ahead_ms));
        }
        faults.into_iter().map(|text| (None, text)).collect()
    }
}

/// Describes a cut link the way a real node would report it.
fn cut_fault(at: NodeId, peer: NodeId, is_both_ways: bool) -> wire::Fault {
    let fault = if is_both_ways {
        Fault::Cut(wire::CutFault { peer: peer.0 })
    } else {
        Fault::OneWayCut(wire::OneWayCutFault { peer: peer.0 })
    };
    // Both ends of the link report the same id. Node ids are below 100.
    endless_fault(at.min(peer).0 * 100 + at.max(peer).0, fault)
}

/// Builds a fault without an end time. The scenario decides when it ends.
fn endless_fault(id: u64, fault: Fault) -> wire::Fault {
    wire::Fault { id, spec: Some(wire::FaultSpec { fault: Some(fault) }), left_ms: u64::MAX, ..Default::default() }
}

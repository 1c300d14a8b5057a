//! Statuses and observations of a busy node.

use std::sync::Arc;

use raftdeck_shared::wire::{
    self,
    observation::What,
    observe_event::Event::{self, Snapshot, Status},
};

/// Statuses that a busy node sends in a second.
pub(crate) const STATUSES_PER_S: u64 = 10;

/// Events of all nodes in a second.
pub(crate) const EVENTS_PER_S: u64 = 5_000;

/// A node of a cluster in which node 1 leads.
#[derive(Clone, Debug)]
pub(crate) struct BusyNode {
    id: u64,
    /// API addresses of all nodes, by id.
    apis: Arc<[String]>,
    seq: u64,
    index: u64,
    boot_id: String,
}

impl BusyNode {
    /// Creates a node for each address.
    pub(crate) fn all(apis: Vec<String>) -> Vec<BusyNode> {
        let apis: Arc<[String]> = apis.into();
        (1..=apis.len() as u64).map(|id| BusyNode::new(id, Arc::clone(&apis))).collect()
    }

    fn new(id: u64, apis: Arc<[String]>) -> BusyNode {
        BusyNode { id, apis, seq: 0, index: 1_000, boot_id: format!("2b7c91d0-0000-4000-8000-{id:012}") }
    }

    /// The first event of a stream.
    pub(crate) fn snapshot(&self, at_ms: u64) -> Event {
        Snapshot(self.status(at_ms))
    }

    /// The current status.
    pub(crate) fn status_event(&self, at_ms: u64) -> Event {
        Status(self.status(at_ms))
    }

    /// The next observation: the leader commits and completes jobs, the others append and commit.
    pub(crate) fn next_observation(&mut self, at_ms: u64) -> wire::Observation {
        self.seq += 1;
        self.index += u64::from(self.seq.is_multiple_of(2));
        let o = wire::Observation {
            seq: self.seq,
            boot_id: self.boot_id.clone(),
            at_ms,
            logical: (self.seq % 5) as u32,
            node: self.id,
            group: 1,
            term: 7,
            ..Default::default()
        };
        let index = self.index;
        let what = match (self.id, self.seq % 2) {
            (_, 0) => What::Committed(wire::EntriesCommitted { index, on_disk: vec![1, 2, 3] }),
            (1, _) => {
                let done = wire::JobIds { first: self.seq, last: self.seq, count: 1 };
                What::Job(wire::JobsChanged { index, event: Some(wire::jobs_changed::Event::Completed(done)) })
            }
            (_, _) => What::Appended(wire::EntriesAppended { first: index, last: index }),
        };
        wire::Observation { message_id: self.seq, what: Some(what), ..o }
    }

    fn status(&self, at_ms: u64) -> wire::NodeStatus {
        let leads = self.id == 1;
        let all = 1..=self.apis.len() as u64;
        let others = all.clone().filter(|peer| *peer != self.id);
        let name = |id: u64| format!("n{id}");
        wire::NodeStatus {
            node: self.id,
            name: name(self.id),
            cluster_id: "bench".into(),
            boot_id: self.boot_id.clone(),
            pid: 1_000,
            at_ms,
            faults_enabled: true,
            group: 1,
            role: if leads { wire::Role::Leader } else { wire::Role::Follower }.into(),
            term: 7,
            voted_for: 1,
            leader: 1,
            first: 1,
            last: self.index,
            durable: self.index,
            commit: self.index,
            applied: self.index,
            state_hash: self.index,
            voters: all.clone().collect(),
            heard_ms: if leads { 0 } else { at_ms % 10 },
            election_left_ms: if leads { 0 } else { 150 + at_ms % 100 },
            election_timeout_ms: if leads { 0 } else { 260 },
            peers: others
                .map(|node| wire::PeerStatus {
                    node,
                    match_index: if leads { self.index } else { 0 },
                    next_index: if leads { self.index + 1 } else { 0 },
                    heard_ms: Some(at_ms % 10),
                    link: wire::LinkState::Up.into(),
                    ..Default::default()
                })
                .collect(),
            log_tail: (self.index - 95..=self.index).map(|index| wire::LogCell { index, term: 7 }).collect(),
            queues: vec![wire::QueueStatus {
                name: "default".into(),
                available: 40 + self.seq % 9,
                running: 8,
                completed: self.index,
                ..Default::default()
            }],
            live_jobs: 50,
            executing: 3,
            observation_seq: self.seq,
            known: all
                .zip(self.apis.iter())
                .map(|(node, api)| wire::MemberAddress {
                    node,
                    name: name(node),
                    peer: api.clone(),
                    api: api.clone(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }
    }
}

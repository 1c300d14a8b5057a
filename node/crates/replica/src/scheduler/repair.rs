//! Fetches copies of corrupt records from peers, and serves their requests for copies.
//! [`repair`](crate::storage::rescue::repair) verifies and writes each copy.
//!
//! We ask the peers in turn, at growing intervals, until the record is repaired. Only the requests and log entries that
//! need that record have to wait.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raftdeck_jobs::{ClaimedJob, Lease, Op, Release};
use raftdeck_raft::NodeId;
use raftdeck_types::{Millis, Uptime};
use tracing::{info, warn};

use super::{context::Context, message::Message, request::Answer};
use crate::{
    group::{Event, Refused, Ticket},
    storage::{Record, rescue::repair::Verdict, tasks::StateTask},
};

/// Maximum number of records under repair. Any others will be found again later.
const RECORDS_MAX: usize = 1024;

/// Maximum number of queued tasks, and of requests to peers per tick. A record may be several megabytes.
const TASKS_MAX: usize = 16;
const REQUESTS_MAX: usize = 4;

/// The pause before the next peer is asked. It grows with the age of the corruption.
const PAUSE_MS_MIN: Millis = Millis(100);
const PAUSE_MS_MAX: Millis = Millis(2_000);

/// How long a read waits for a record that has just been found corrupt.
const READ_WAIT_MS: Millis = Millis(1_000);

/// We fall back to a resync after this long if the record blocks the log or its copies cannot be verified.
const GIVE_UP_MS: Millis = Millis(15_000);

/// How long a job whose payload or parent results cannot be read stays out of its queue.
const UNREADABLE_DELAY_MS: Millis = Millis(5_000);

/// Returns the operation that releases claimed jobs whose input is corrupt, without using up an attempt.
pub fn release_unreadable<'a>(jobs: impl IntoIterator<Item = &'a ClaimedJob>) -> Op {
    let leases = jobs.into_iter().map(|job| Lease { job: job.id, token: job.token }).collect();
    Op::Release(Release { leases, delay_ms: UNREADABLE_DELAY_MS, misfit: None })
}

/// The corrupt records of this replica, and the queued tasks that repair them or serve peers.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    corrupt: BTreeMap<Record, RecordRepair>,
    /// The record that blocks the next entry from being applied, and since when.
    blocking: Option<(Record, Uptime)>,
    /// A record of which the peers have sent only copies that cannot be verified.
    unverifiable: Option<Record>,
    tasks: VecDeque<StateTask>,
    next_check_ms: Uptime,
    pub(super) repaired: u64,
}

/// The progress of one record's repair. `waiters` are the reads that wait for the record.
#[derive(Debug)]
struct RecordRepair {
    since_ms: Uptime,
    ask_at_ms: Uptime,
    attempts: usize,
    /// When we first rejected a copy. We keep trying, because the peer may just be briefly ahead or behind.
    rejected_ms: Option<Uptime>,
    waiters: Vec<Ticket>,
}

impl Repairs {
    /// Starts to repair these records.
    pub(super) fn add_all(&mut self, cx: &mut Context, records: impl IntoIterator<Item = Record>) {
        for record in records {
            if self.corrupt.len() < RECORDS_MAX {
                self.add(cx, record);
            }
        }
    }

    /// Returns whether any of these records was found so recently that its repair may still come in time.
    pub(super) fn may_repair_soon(&self, cx: &Context, records: &[Record]) -> bool {
        records.iter().filter_map(|record| self.corrupt.get(record)).any(|corrupt| corrupt.is_worth_waiting(cx))
    }

    /// Starts to repair a record that the next log entry needs.
    pub(super) fn add_blocking(&mut self, cx: &mut Context, record: Record) {
        self.blocking = Some((record.clone(), cx.now));
        self.add(cx, record);
    }

    /// Starts to repair a record, and lets a read wait for it. Refuses the read if the record has been corrupt for too
    /// long.
    pub(super) fn add_waiter(&mut self, cx: &mut Context, ticket: Ticket, record: &Record) -> Result<(), Refused> {
        self.add_all(cx, [record.clone()]);
        let corrupt = self.corrupt.get_mut(record).filter(|corrupt| corrupt.is_worth_waiting(cx));
        corrupt.ok_or_else(no_copy_error)?.waiters.push(ticket);
        Ok(())
    }

    fn add(&mut self, cx: &mut Context, record: Record) {
        self.corrupt.entry(record).or_insert_with_key(|record| {
            warn!("{record} is corrupt on this disk; asking the other replicas for a copy");
            cx.output.events.push(Event::Corrupt { term: cx.replica.raft().term(), record: record.to_wire() });
            RecordRepair { since_ms: cx.now, ask_at_ms: cx.now, attempts: 0, rejected_ms: None, waiters: Vec::new() }
        });
    }

    /// Refuses the reads that have waited too long, and asks the next peer for each record that is due. Runs at most
    /// once per tick.
    pub(super) fn ask_peers(&mut self, cx: &mut Context) {
        if self.corrupt.is_empty() || cx.now < self.next_check_ms {
            return;
        }
        self.next_check_ms = cx.now + cx.settings.tick_ms;
        for corrupt in self.corrupt.values_mut() {
            if !corrupt.is_worth_waiting(cx) {
                corrupt.waiters.drain(..).for_each(|ticket| cx.respond(ticket, Err(no_copy_error())));
            }
        }
        let peers = Vec::from_iter(cx.raft().membership().members().into_iter().filter(|node| *node != cx.raft().id()));
        // Records that a read is waiting for go first.
        let mut due = Vec::from_iter(self.corrupt.iter_mut().filter(|(_, corrupt)| corrupt.ask_at_ms <= cx.now));
        due.sort_by_key(|(_, corrupt)| (corrupt.waiters.is_empty(), corrupt.ask_at_ms));
        // Keep half of the task queue free for the answers.
        let free_slots = (TASKS_MAX / 2).saturating_sub(self.tasks.len());
        for (record, corrupt) in due.into_iter().take(free_slots.min(REQUESTS_MAX)) {
            if !peers.is_empty() {
                cx.send(peers[corrupt.attempts % peers.len()], &Message::CopyWanted(record.clone()));
            }
            if corrupt.attempts > 0 {
                // Check the record again: it may have been deleted or overwritten since, on the peers too.
                self.tasks.push_back(StateTask::Repair { record: record.clone(), copy: None });
            }
            corrupt.attempts += 1;
            // Back off: wait for a quarter of the time that the record has been corrupt.
            corrupt.ask_at_ms = cx.now + ((cx.now - corrupt.since_ms) / 4).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        }
    }

    /// Handles a peer's request for a copy. Ignores it if we are busy, or if our own copy is corrupt too.
    pub(super) fn copy_wanted(&mut self, peer: NodeId, record: Record) {
        if self.tasks.len() < TASKS_MAX && !self.corrupt.contains_key(&record) {
            self.tasks.push_back(StateTask::ReadCopy { peer, record });
        }
    }

    pub(super) fn copy_received(&mut self, peer: NodeId, record: Record, copy: Bytes) {
        if self.tasks.len() < TASKS_MAX && self.corrupt.contains_key(&record) {
            self.tasks.push_front(StateTask::Repair { record, copy: Some((peer, copy)) });
        }
    }

    pub(super) fn next_task(&mut self) -> Option<StateTask> {
        self.tasks.pop_front()
    }

    /// Handles the result of a [`StateTask::Repair`]. `peer` is the node that sent the copy, if any.
    pub(super) fn checked(&mut self, cx: &mut Context, record: &Record, peer: Option<NodeId>, verdict: Verdict) {
        let Some(corrupt) = self.corrupt.get_mut(record) else { return };
        if verdict == Verdict::Corrupt {
            // If the peers' copies have kept failing verification, give up and ask for a resync (see `overdue`).
            if peer.is_some() {
                let first_rejected_ms = *corrupt.rejected_ms.get_or_insert(cx.now);
                if cx.now - first_rejected_ms >= GIVE_UP_MS {
                    self.unverifiable = Some(record.clone());
                }
            }
            return;
        }
        corrupt.waiters.drain(..).for_each(|ticket| cx.respond(ticket, Ok(Answer::Repaired)));
        self.corrupt.remove(record);
        self.blocking.take_if(|(blocking, _)| blocking == record);
        self.unverifiable.take_if(|unverifiable| unverifiable == record);
        let peer = if verdict == Verdict::Repaired { peer } else { None };
        self.repaired += u64::from(peer.is_some());
        match peer {
            Some(peer) => info!("repaired {record} with the copy of {peer}"),
            None => info!("the corrupt copy of {record} was overwritten or deleted"),
        }
        cx.output.events.push(Event::Repaired { term: cx.replica.raft().term(), record: record.to_wire(), peer });
    }

    /// Returns a record that has resisted repair for so long that we need a resync.
    pub(super) fn overdue(&self, cx: &Context) -> Option<&Record> {
        let blocking = self.blocking.as_ref().filter(|(_, since_ms)| cx.now - *since_ms >= GIVE_UP_MS);
        blocking.map(|(record, _)| record).or(self.unverifiable.as_ref())
    }

    /// Ends all repairs, because a snapshot has replaced every record.
    pub(super) fn database_replaced(&mut self, cx: &mut Context) {
        let old = std::mem::replace(self, Repairs { repaired: self.repaired, ..Repairs::default() });
        for ticket in old.corrupt.into_values().flat_map(|corrupt| corrupt.waiters) {
            cx.respond(ticket, Ok(Answer::Repaired));
        }
    }

    pub(super) fn blocks_apply(&self) -> bool {
        self.blocking.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.corrupt.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.corrupt.is_empty()
    }
}

impl RecordRepair {
    fn is_worth_waiting(&self, cx: &Context) -> bool {
        cx.now - self.since_ms < READ_WAIT_MS
    }
}

fn no_copy_error() -> Refused {
    Refused::NotNow("no other replica has sent a good copy yet".into())
}

//! The task that owns the replica: it brings inputs and executes effects, and decides nothing.
//!
//! ```text
//! ticks, peers, requests, finished writes ──> inputs ──> Replica::handle ──> write, send, reply, observe
//! ```
//!
//! All inputs that are waiting are handled in one call of the replica; `batch` lets operations wait for others. While one write of the log is in flight, further
//! writes are collected and become one transaction (group commit). Changes of the state machine are written to the
//! state database in the same way, at the times that `pace` chooses.

mod batch;
mod pace;
mod renewal;

use std::{
    collections::{BTreeMap, HashMap},
    future::Future,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use raftdeck_host::{
    clock::wall_ms,
    faults::Faults,
    telemetry::{latency::Commits, observer::Observer},
};
use raftdeck_jobs::JobId;
use raftdeck_placement::{Epoch, Steward, Table};
use raftdeck_raft::{GroupId, Index, NodeId, RoleKind, Term, Write};
use raftdeck_replica::{
    group::{Effects, Guard, Input, Op, Refused, Replica, Ticket, founding::Standing, recovery::Order},
    storage::{StateStore, StorageError, recovery::Kept},
};
use raftdeck_shared::wire::{ClockCompared, observation::What};
use tokio::{
    sync::{oneshot, watch},
    task::{spawn_blocking, yield_now},
    time::{Instant, timeout},
};
use tracing::{error, info, warn};

use super::{
    disk::{Disk, Fetched, Persisting, Writing},
    setup::Setup,
    snapshots::Snapshots,
    ticks::Ticks,
};
use crate::{
    handle::{Control, FromPeer, Inbox, Proposal, Query, ReplicaState, Request, SharedTable, Waiter},
    net::transport::Outbox,
};

/// Most inputs that are handled in one call.
const ROUND_MAX: usize = 1024;

/// Most requests that wait while a fault pauses the replica, or for a new leader.
const DEFERRED_MAX: usize = 4096;

/// Longest time that requests wait for a new leader. A healthy cluster elects one sooner; if this node is cut off, its
/// clients should ask another one.
const NEW_LEADER_WITHIN: Duration = Duration::from_millis(200);

/// Time for a node that stops to end its work on the state database. To copy a large one takes seconds.
const STATE_WRITTEN_WITHIN: Duration = Duration::from_millis(300);

/// With several groups: the pause between two steps towards the placement table.
const PLACE_EVERY: Duration = Duration::from_millis(100);

/// Runs the replica of one group.
#[derive(Debug)]
pub struct Driver {
    replica: Replica,
    inbox: Inbox,
    disk: Disk,
    outbox: Outbox,
    observer: Arc<Observer>,
    faults: Arc<Faults>,
    setup: Arc<Setup>,
    table: SharedTable,
    steward: Steward,
    placed_at: Instant,
    tick: Duration,
    /// The callers that wait for an operation on jobs.
    callers: HashMap<Ticket, Waiter>,
    /// The callers that wait for a read, a transfer, a membership change or a compaction.
    control_callers: HashMap<Ticket, oneshot::Sender<Result<Index, Refused>>>,
    last_ticket: u64,
    guard: Guard,
    /// Requests that wait until a fault no longer pauses the replica, or until a new leader is known.
    deferred: Vec<Request>,
    batch: batch::Batch,
    throttle: pace::Throttle,
    /// Since when this node knows no leader, or hands leadership over.
    leaderless_since: Option<Instant>,
    /// Writes that wait for the one in flight.
    collected: Vec<Write>,
    commits: Commits,
    snapshots: Snapshots,
    /// The state database has everything up to here.
    persisted: Index,
    persisted_at: Instant,
    known_role: RoleKind,
    known_off_by_ms: i64,
    /// The digest of the users that other tasks see.
    known_users: u64,
    /// Index and term of the membership that the outbox has; `None` at first.
    known_membership: Option<(Index, Option<Term>)>,
    /// If more time passes between two ticks, the process was stopped or had no CPU time.
    sleep: Duration,
    ticked_at: Instant,
    started_at: Instant,
    /// The state of this node is wrong as of this entry.
    diverged: Option<Index>,
    /// Jobs whose payloads could not be read for a claim.
    unreadable: Vec<JobId>,
    /// An operator's order that waits until the disk is idle.
    recovery: Option<(Order, oneshot::Sender<Result<Kept, Refused>>)>,
    known_second_copy: bool,
    /// The memory that each node has for the jobs and keys of all its replicas.
    state_bytes: BTreeMap<NodeId, u64>,
    /// The table by which it was last divided, and what the other groups took then.
    shared_in: (Option<Epoch>, u64),
}

impl Driver {
    /// A driver for a replica that was just read from the disk.
    pub(crate) fn new(
        replica: Replica,
        inbox: Inbox,
        disk: Disk,
        outbox: Outbox,
        (observer, faults): (Arc<Observer>, Arc<Faults>),
        setup: Arc<Setup>,
        table: SharedTable,
    ) -> Driver {
        let (cluster, persisted) = (Arc::clone(&setup.cluster), Index(replica.machine().applied()));
        let [tick, sleep] = [cluster.timing.tick_ms, cluster.timing.election_min_ms].map(Duration::from_millis);
        let snapshots = Snapshots::new(&disk);
        inbox.state_db.get_or_init(|| disk.state.clone());
        inbox.users.send_replace(replica.machine().service().users.clone());
        inbox.key_auth.send_replace(replica.machine().service().keys.auth().clone());
        Driver {
            steward: setup.steward(disk.group),
            state_bytes: [(setup.node, setup.budget.state_bytes)].into(),
            shared_in: (None, 0),
            placed_at: Instant::now(),
            setup,
            table,
            known_users: replica.machine().service().users.digest(),
            replica,
            inbox,
            snapshots,
            disk,
            outbox,
            observer,
            faults,
            tick,
            callers: HashMap::new(),
            control_callers: HashMap::new(),
            last_ticket: 0,
            guard: Guard::new(cluster.handlers.keys().cloned(), &cluster.keys),
            deferred: Vec::new(),
            batch: batch::Batch::default(),
            throttle: pace::Throttle::default(),
            leaderless_since: None,
            collected: Vec::new(),
            commits: Commits::default(),
            persisted,
            persisted_at: Instant::now(),
            known_role: RoleKind::Follower,
            known_off_by_ms: 0,
            known_membership: None,
            sleep,
            ticked_at: Instant::now(),
            started_at: Instant::now(),
            diverged: None,
            unreadable: Vec::new(),
            recovery: None,
            known_second_copy: false,
        }
    }

    /// Runs until `stop` is true, and then completes the writes in flight.
    ///
    /// # Errors
    /// The disk failed, or the state on it is wrong. It is then unknown what is on the disk, so the process must end.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) -> Result<(), StorageError> {
        let mut ticks = Ticks::new(self.setup.started, self.setup.cluster.timing.tick_ms);
        let (mut writing, mut persisting): (Option<Writing>, Option<Persisting>) = (None, None);
        let (mut snapshotting, mut fetching) = (None, None);
        let mut inputs = Vec::with_capacity(ROUND_MAX);
        inputs.push(Input::StatePersisted(self.persisted));
        let mut stops = stop.clone();
        let mut stopped = std::pin::pin!(async move { stops.wait_for(|stop| *stop).await.is_ok() });
        loop {
            if self.faults.holds_replica() {
                self.wait_while_paused(&mut stop).await;
            }
            let sleep_ticks = self.sleep_ticks(&ticks);
            tokio::select! {
                biased;
                _ = &mut stopped => break,
                written = finished(&mut writing) => {
                    inputs.push(Input::Persisted(written?));
                }
                changes = finished(&mut persisting) => {
                    if let Some(changes) = changes? {
                        self.replica.persisted(&changes);
                        self.persisted = Index(changes.applied);
                        inputs.push(Input::StatePersisted(self.persisted));
                    }
                }
                done = finished(&mut snapshotting) => {
                    let done = self.snapshots.done(done?);
                    if let Some(Input::SnapshotInstalled(meta, _)) = &done {
                        self.persisted = meta.start.index;
                        // No query may see the old state beside the new database.
                        self.round(inputs.drain(..).chain(done));
                    } else {
                        inputs.extend(done);
                    }
                }
                fetched = finished(&mut fetching) => self.take_fetched(fetched).await?,
                () = ticks.wait(sleep_ticks) => {}
                Some(message) = self.inbox.peers.recv() => self.hear(message, &mut inputs),
                Some(request) = self.inbox.requests.recv() => self.gather(request, &mut inputs),
                // The requests that waited for a leader can be answered now.
                () = std::future::ready(()), if !self.deferred.is_empty() && !self.awaits_leader() => {}
                () = std::future::ready(()), if self.throttle.can_release() || self.is_batch_due() => {}
                () = yield_now(), if self.replica.has_unapplied() => {}
            }
            let passed = ticks.take();
            if passed > 0 {
                self.tick(passed, &mut inputs);
                self.take_batch_before_ticks(&mut inputs);
            }
            self.drain(&mut inputs);
            if passed > 0 || self.is_batch_due() {
                self.take_batch(&mut inputs);
            }
            if !inputs.is_empty() || self.replica.has_unapplied() {
                self.round(inputs.drain(..));
                if self.replica.can_wake() {
                    self.round([]);
                }
            }
            if let Some(index) = self.diverged.take() {
                complete(writing.take()).await?;
                complete(persisting.take()).await?;
                complete(snapshotting.take()).await?;
                self.give_up(index).await?;
            }
            let is_disk_idle = writing.is_none() && persisting.is_none() && snapshotting.is_none();
            if let Some((order, answer)) = self.recovery.take_if(|_| is_disk_idle && self.collected.is_empty()) {
                let _ = answer.send(self.recover(order).await?); // The caller may have given up.
            }
            if !self.unreadable.is_empty()
                && !self.snapshots.is_installing()
                && !self.disk.state.is_copying()
                && let Err(error) = self.check_unreadable().await
            {
                // If a write has set the database aside before, it has the reason.
                return complete(persisting).await.and(Err(error));
            }
            if self.has_several_groups() && self.ticked_at >= self.placed_at + PLACE_EVERY {
                self.follow_table(is_disk_idle).await?;
            }
            self.throttle.holds = self.to_hold(persisting.is_some());
            if writing.is_none() && !self.collected.is_empty() && self.throttle.holds != Some(pace::Held::Log) {
                writing = Some(self.disk.write(std::mem::take(&mut self.collected)));
            }
            if snapshotting.is_none() {
                if persisting.is_none() && self.snapshots.installs_next() && self.replica.raft().is_superseded() {
                    self.set_aside().await?;
                }
                snapshotting = self.snapshots.begin(persisting.is_some(), &self.replica);
            }
            // What is read for a state that is about to be replaced says nothing about the next one.
            if self.replica.awaited().is_empty() || self.snapshots.is_installing() {
                fetching = None;
            } else if fetching.is_none() {
                fetching = Some(self.disk.fetch(self.replica.awaited().to_vec()));
            }
            if persisting.is_none() && !self.snapshots.is_installing() {
                persisting = self.persist();
            }
        }
        // Writes that were only collected are dropped: nothing in them was acknowledged.
        complete(writing).await?;
        // The next start has these entries in the log, and removes an incomplete copy.
        let rest = async {
            complete(persisting).await?;
            complete(snapshotting).await
        };
        timeout(STATE_WRITTEN_WITHIN, rest).await.unwrap_or(Ok(()))
    }

    /// Gives the replica the values that its next entry waits for.
    async fn take_fetched(&mut self, (places, found): Fetched) -> Result<(), StorageError> {
        let values = found.map(|found| Vec::from_iter(found.into_iter().map(|(place, change)| (place, change.value))));
        if values.as_ref().is_ok_and(|values| self.replica.take_awaited(&places, values)) {
            self.round([]); // At once, because a query could push the values out again.
            return Ok(());
        }
        let files = Arc::clone(&self.disk.files);
        self.disk.state.call(move |conn| StateStore::lacks_value(conn, &*files, values.err())).await
    }

    async fn check_unreadable(&mut self) -> Result<(), StorageError> {
        let (ids, files) = (std::mem::take(&mut self.unreadable), Arc::clone(&self.disk.files));
        if !self.replica.raft().membership().can_refill() {
            return Ok(()); // The group has shrunk since the read.
        }
        self.disk.state.call(move |conn| StateStore::check_jobs(conn, &*files, &ids)).await
    }

    fn answer(&mut self, values: &[(u64, Bytes)], query: Query) {
        if !values.is_empty() {
            self.replica.keep_values(values);
        }
        query(&self.replica, self.persisted);
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn has_several_groups(&self) -> bool {
        self.setup.cluster.groups.count > 1
    }

    /// Whether this is one of several groups, and only exchanges heartbeats or has no replica here.
    fn is_idle(&self) -> bool {
        let raft = self.replica.raft();
        let needs_no_election =
            || raft.role() == RoleKind::Leader || raft.in_touch() || !raft.membership().contains(raft.id());
        self.has_several_groups() && raft.log().last().0 == self.persisted && needs_no_election()
    }

    /// The number of ticks for which the driver may sleep.
    fn sleep_ticks(&self, ticks: &Ticks) -> u64 {
        if !self.is_idle() {
            return 1;
        }
        let (timing, raft) = (self.setup.cluster.timing, self.replica.raft());
        let [heartbeat, election] = [timing.heartbeat_ms, timing.election_min_ms].map(|ms| ms.div_ceil(timing.tick_ms));
        match raft.election_clock() {
            // An idle leader wakes three times within an election timeout, together with the other leaders of this node.
            None => ticks.until_multiple_of(heartbeat * (election / heartbeat / 3).max(1)),
            // Heartbeats wake a follower. Without them it wakes before its timeout: late elections would tie more often.
            Some((left, _)) if raft.in_touch() => left.min(election).saturating_sub(heartbeat).max(1),
            // This node is not a member, so it starts no election.
            Some(_) => ticks.until_multiple_of(election),
        }
    }

    /// Waits while a fault pauses the replica. Requests wait too, but the state of the replica can still be read.
    async fn wait_while_paused(&mut self, stop: &mut watch::Receiver<bool>) {
        let mut changed = self.faults.changed();
        self.batch.take().into_iter().for_each(|request| self.defer(request));
        while self.faults.holds_replica() {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                _ = changed.changed() => {}
                Some(request) = self.inbox.requests.recv() => match request {
                    Request::Query(values, query) => self.answer(&values, query),
                    later => self.defer(later),
                },
            }
        }
    }

    /// Whether this node will probably know a new leader in a moment. Requests wait for that: a client that is told the
    /// new leader asks it at once, and one that is told of none would have to try node after node.
    fn awaits_leader(&self) -> bool {
        self.leaderless_since
            .is_some_and(|since| since.elapsed() < self.setup.cluster.timing.stretch(NEW_LEADER_WITHIN))
    }

    /// Keeps a request for later, or refuses it if too many are waiting.
    fn defer(&mut self, request: Request) {
        if self.deferred.len() < DEFERRED_MAX {
            return self.deferred.push(request);
        }
        let refused = || {
            Refused::AskAgain(format!(
                "more than {DEFERRED_MAX} requests are waiting for a leader or the end of a fault"
            ))
        };
        match request {
            Request::Do(_, caller) => caller.answer(Err(refused())),
            Request::Control(_, answer) => drop(answer.send(Err(refused()))), // The caller may have given up.
            Request::Recover(_, answer) => drop(answer.send(Err(refused()))),
            Request::Query(values, query) => self.answer(&values, query),
            Request::CheckJobs(ids) => self.unreadable.extend(ids),
        }
    }

    /// Adds ticks. They have passed before the other inputs arrived, so they come first.
    fn tick(&mut self, count: u64, inputs: &mut Vec<Input>) {
        let (now, others) = (Instant::now(), inputs.len());
        if now - std::mem::replace(&mut self.ticked_at, now) >= self.sleep + self.tick * (count as u32 - 1) {
            inputs.push(Input::Slept);
        }
        inputs.push(Input::Clock(self.replica.raft().id(), self.faults.clock(wall_ms())));
        inputs.push(Input::DiskSpace(self.replica.raft().id(), self.disk.free_space.low()));
        inputs.extend((0..count).map(|_| Input::Tick));
        let is_first = self.disk.group == GroupId::FIRST;
        if is_first && self.faults.expires_election_timeout() {
            let left = self.replica.raft().election_clock().map_or(0, |(left, _)| left);
            inputs.extend((1..left).map(|_| Input::Tick));
        }
        inputs.rotate_left(others);
        if is_first {
            self.outbox.close_idle();
        }
    }

    /// Passes on what group 1 knows about the whole cluster, when it has changed: users, placement and members.
    fn publish_cluster(&mut self) {
        let state = self.replica.machine().service();
        if state.users.digest() != self.known_users {
            self.known_users = state.users.digest();
            self.inbox.users.send_replace(state.users.clone());
        }
        if let Some(table) = state.placement.table()
            && self.table.borrow().as_ref().map(Table::epoch) != Some(table.epoch())
        {
            self.setup.standing.send_replace(Standing::of(&self.replica));
            self.table.send_replace(Some(table.clone()));
        }
        // The term is compared too, because a truncation may have put another entry at the same index.
        let log = self.replica.raft().log();
        let index = log.membership_index();
        let entry = Some((index, log.term_at(index)));
        if std::mem::replace(&mut self.known_membership, entry) != entry {
            self.outbox.follow(log.membership());
        }
    }

    /// Takes the inputs that are waiting. Stops after a [`Request::Query`], which may have been slow, so that the other
    /// inputs are handled without more delay.
    fn drain(&mut self, inputs: &mut Vec<Input>) {
        for request in self.throttle.release() {
            self.take(request, inputs);
        }
        if !self.awaits_leader() {
            for request in std::mem::take(&mut self.deferred) {
                self.take(request, inputs);
            }
        }
        while inputs.len() < ROUND_MAX {
            let Ok(message) = self.inbox.peers.try_recv() else { break };
            self.hear(message, inputs);
        }
        while inputs.len() < ROUND_MAX {
            let Ok(request) = self.inbox.requests.try_recv() else { break };
            let looked = matches!(request, Request::Query(..));
            self.gather(request, inputs);
            if looked {
                break;
            }
        }
    }

    fn take(&mut self, request: Request, inputs: &mut Vec<Input>) {
        let is_for_leader = match &request {
            Request::Do(proposal, _) => matches!(proposal.op, raftdeck_replica::group::Op::Jobs(_)),
            other => matches!(other, Request::Control(Control::Read, _)),
        };
        if is_for_leader && self.awaits_leader() {
            return self.defer(request);
        }
        let Some(request) = self.throttle.pass(request, self.setup.budget.uncommitted_bytes()) else { return };
        match request {
            Request::Do(Proposal { op, session, wait, user }, caller) => {
                let Some(ticket) = self.admit(&op, user.as_deref(), caller) else { return };
                inputs.push(match wait {
                    None => Input::Request(ticket, op, session),
                    Some(wait) => {
                        let ticks = wait.as_millis().div_ceil(self.tick.as_millis());
                        Input::Wait(ticket, op, session, u64::try_from(ticks).unwrap_or(u64::MAX))
                    }
                });
            }
            Request::Control(control, answer) => {
                let ticket = self.next_ticket();
                inputs.push(match control {
                    Control::Read => Input::Read(ticket),
                    Control::Transfer(target) => Input::Transfer(ticket, target),
                    Control::Change(change) => Input::Change(ticket, change),
                    Control::Compact => Input::Compact(ticket),
                });
                self.control_callers.insert(ticket, answer);
            }
            Request::Recover(order, answer) => self.recovery = Some((*order, answer)),
            Request::Query(values, query) => self.answer(&values, query),
            Request::CheckJobs(ids) => self.unreadable.extend(ids),
        }
    }

    /// Returns a ticket for an operation, or answers its caller if the guard refuses it.
    fn admit(&mut self, op: &Op, user: Option<&str>, caller: Waiter) -> Option<Ticket> {
        if let Err(refused) = self.guard.check(&self.replica, op, user) {
            caller.answer(Err(refused));
            return None;
        }
        let ticket = self.next_ticket();
        self.callers.insert(ticket, caller);
        Some(ticket)
    }

    fn hear(&mut self, message: FromPeer, inputs: &mut Vec<Input>) {
        match message {
            FromPeer::Hello(peer, format, state_bytes) => {
                self.replica.peer_reads(peer, raftdeck_machine::LogFormat(format));
                if state_bytes > 0 {
                    self.state_bytes.insert(peer, state_bytes);
                    self.share_memory();
                }
            }
            FromPeer::DiskSpace(peer, low) => inputs.push(Input::DiskSpace(peer, low)),
            FromPeer::Message(envelope, unix_ms) => {
                inputs.extend([Input::Clock(envelope.from, unix_ms), Input::Message(envelope)]);
            }
            FromPeer::LinkLost(peer) => inputs.push(Input::LinkLost(peer)),
            FromPeer::Gone(peer) => inputs.push(Input::PeerGone(peer)),
        }
    }

    fn round(&mut self, inputs: impl IntoIterator<Item = Input>) {
        let (now_ms, callers) = (self.now_ms(), &mut self.callers);
        let effects = self.replica.handle_for(now_ms, inputs, |ticket| {
            let is_gone = callers.get(&ticket).is_none_or(Waiter::is_gone);
            if is_gone {
                callers.remove(&ticket);
            }
            is_gone
        });
        self.execute(effects);
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    fn execute(&mut self, effects: Effects) {
        let Effects { write, send, replies, answers, snapshots, events, diverged } = effects;
        self.diverged = self.diverged.or(diverged);
        self.collected.extend(write);
        if let Some(replaced) = self.replica.take_replaced() {
            spawn_blocking(|| drop(replaced));
        }
        if self.disk.group == GroupId::FIRST {
            self.publish_cluster();
        }
        let auth = self.replica.machine().service().keys.auth();
        if auth.revision != self.inbox.key_auth.borrow().revision {
            self.inbox.key_auth.send_replace(auth.clone());
        }
        self.snapshots.extend(snapshots);
        self.outbox.send(self.disk.group, send);
        self.observer.record_events(self.replica.group(), self.tick, events);
        let raft = self.replica.raft();
        let role = raft.role();
        let leads = role == RoleKind::Leader;
        self.commits.follow(leads, raft.log().last().0, raft.commit(), &self.disk.latencies.commit);
        if std::mem::replace(&mut self.known_role, role) != role {
            info!("{} in {}, log ends at {}", role.as_str(), raft.term(), raft.log().last().0);
        }
        if raft.is_second_copy() && !std::mem::replace(&mut self.known_second_copy, true) {
            error!(
                "this replica is a second copy of its group: it keeps its data and halts; give this node an empty directory"
            );
            if self.disk.group == GroupId::FIRST {
                self.setup.standing.send_replace(Standing::of(&self.replica));
            }
        }
        let is_leaderless = raft.leader().is_none() || raft.hands_over();
        self.leaderless_since = is_leaderless.then(|| self.leaderless_since.unwrap_or_else(Instant::now));
        let ahead_ms = self.replica.clock_off_by_ms();
        if std::mem::replace(&mut self.known_off_by_ms, ahead_ms) != ahead_ms {
            match ahead_ms {
                0 => info!("this node's clock agrees with the others again"),
                _ => warn!("this node's clock is {ahead_ms} ms ahead: it does not lead if another node can"),
            }
            self.observer.record(What::Clock(ClockCompared { ahead_ms }));
        }
        let replica_state = ReplicaState {
            applied: self.replica.machine().applied(),
            persisted: self.persisted.0,
            leads,
            leader: raft.leader(),
            term: raft.term().0,
            in_touch: raft.in_touch(),
            is_refilling: raftdeck_replica::status::is_refilling(raft),
            keys_in_flight: self.replica.machine().service().keys.in_flight(),
        };
        self.inbox.replica_state.send_if_modified(|known| {
            if replica_state.leader.is_some() && known.leader != replica_state.leader {
                self.observer.counts.leader_changed(self.disk.group);
            }
            std::mem::replace(known, replica_state) != replica_state
        });
        let revision = self.replica.machine().service().keys.revision();
        self.inbox.revision.send_if_modified(|known| std::mem::replace(known, revision) != revision);
        // Last, because a caller on another thread may read the state at once.
        for (ticket, reply) in replies {
            self.observer.counts.ended(&reply);
            if let Some(caller) = self.callers.remove(&ticket) {
                caller.answer(reply);
            }
        }
        for (ticket, answer) in answers {
            if let Some(caller) = self.control_callers.remove(&ticket) {
                let _ = caller.send(answer); // The caller may have given up.
            }
        }
    }
}

/// Waits for the task in flight, if there is one, and drops its result.
async fn complete<T>(in_flight: Option<impl Future<Output = Result<T, StorageError>>>) -> Result<(), StorageError> {
    match in_flight {
        Some(task) => task.await.map(drop),
        None => Ok(()),
    }
}

/// Waits for the task in flight; forever if there is none.
async fn finished<T>(in_flight: &mut Option<Pin<Box<dyn Future<Output = T> + Send>>>) -> T {
    match in_flight {
        Some(future) => {
            let outcome = future.as_mut().await;
            *in_flight = None;
            outcome
        }
        None => std::future::pending().await,
    }
}

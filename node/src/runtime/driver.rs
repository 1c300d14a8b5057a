//! The task that runs one group's [`Scheduler`]. It handles I/O and timers, and leaves all decisions to the scheduler.
//!
//! ```text
//! ticks, peers, requests, finished tasks ──> Scheduler::run ──> disk, transport, callers, observers
//! ```

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, future::ready, stream::FuturesUnordered};
use raftdeck_platform::faults::Faults;
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    config::ConfigSources,
    group::{Input, Refused, Ticket},
    scheduler::{Output, Scheduler},
    storage::{
        StorageError,
        tasks::{Done, Task},
    },
};
use raftdeck_shared::{cluster_time, faults::LateVoters};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::{Millis, Uptime, duration::millis};
use tokio::{
    sync::watch,
    task::{spawn_blocking, yield_now},
    time::{Instant, timeout},
};

use super::{
    disk::{Disk, RunningTask},
    publisher::Publisher,
    setup::Setup,
    ticks::Ticks,
};
use crate::{
    context::NodeContext,
    handle::{CallerMessage, Inbox, PeerEvent, Waiter},
    net::transport::Outbox,
};

/// Maximum number of peer messages to batch into one scheduler run. The same limit applies to requests.
const BATCH_MAX: usize = 512;

/// How long shutdown waits for work on the state database. Verifying a large database can take seconds.
const STATE_WRITE_TIMEOUT: Duration = Duration::from_millis(300);

/// How often to check the placement table, if there are several groups.
const PLACEMENT_INTERVAL_MS: Millis = Millis(100);

#[derive(Debug)]
pub struct Driver {
    scheduler: Scheduler,
    inbox: Inbox,
    disk: Disk,
    outbox: Outbox,
    publisher: Publisher,
    faults: Arc<Faults>,
    setup: Arc<Setup>,
    config: watch::Receiver<ConfigSources>,
    callers: HashMap<Ticket, Waiter>,
    last_ticket: u64,
    /// The log task in flight. `other_tasks` holds the tasks for the state database and its snapshots.
    log_task: FuturesUnordered<RunningTask>,
    other_tasks: FuturesUnordered<RunningTask>,
    started_at: Instant,
    placement_checked_ms: Uptime,
}

impl Driver {
    pub(crate) fn new(
        scheduler: Scheduler,
        inbox: Inbox,
        disk: Disk,
        outbox: Outbox,
        publisher: Publisher,
        faults: Arc<Faults>,
        setup: Arc<Setup>,
    ) -> Driver {
        inbox.state_db.get_or_init(|| disk.state.clone());
        inbox.users.send_replace(scheduler.replica().machine().service().users.clone());
        inbox.key_auth.send_replace(scheduler.replica().machine().service().keys.auth().clone());
        Driver {
            scheduler,
            inbox,
            disk,
            outbox,
            publisher,
            faults,
            config: setup.context.config.subscribe(),
            setup,
            callers: HashMap::new(),
            last_ticket: Ticket::OWN.0,
            log_task: FuturesUnordered::new(),
            other_tasks: FuturesUnordered::new(),
            started_at: cluster_time::now(),
            placement_checked_ms: Uptime::ZERO,
        }
    }

    /// Runs until `stop` is true, then completes the writes in flight.
    ///
    /// # Errors
    /// Fails if the disk fails or holds invalid state. Its contents are then unknown, so the process must exit.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) -> Result<(), StorageError> {
        let mut ticks = Ticks::new(self.setup.context.started.into(), self.setup.context.cluster.timing);
        let mut stops = stop.clone();
        let mut stopped = std::pin::pin!(async move { stops.wait_for(|stop| *stop).await.is_ok() });
        let mut fault_changes = self.faults.changed();
        loop {
            if self.faults.is_replica_paused() {
                self.wait_while_paused(&mut stop).await;
            }
            // Wait for the next event. Earlier branches have priority.
            let sleep_ticks = self.scheduler.sleep_ticks(ticks.last());
            let is_applying = self.scheduler.replica().has_unapplied();
            let mut may_take_requests = true;
            tokio::select! {
                biased;
                _ = &mut stopped => break,
                // An injected pause must take effect immediately, not after the next event.
                Ok(()) = fault_changes.changed() => continue,
                Some(done) = self.log_task.next() => self.scheduler.finished(self.now(), done?),
                Some(done) = self.other_tasks.next() => {
                    may_take_requests = !matches!(done, Ok(Done::State(_)));
                    self.scheduler.finished(self.now(), done?);
                }
                () = ticks.wait(sleep_ticks) => {}
                Some(message) = self.inbox.peers.recv() => self.handle_peer_event(message),
                Some(request) = self.inbox.requests.recv() => self.handle_request(request),
                // Yield between pieces of long-running work, so that other tasks get to run.
                () = async { if is_applying { yield_now().await } }, if self.scheduler.has_work() => {}
            }
            if self.log_task.is_empty() {
                self.inbox.progress.fetch_add(1, Ordering::Relaxed);
            }
            // Batch up any other inputs that are ready, then run the scheduler once for all of them.
            self.take_ticks(&mut ticks);
            self.take_messages();
            if may_take_requests {
                self.take_requests();
            }
            self.run_scheduler();
            self.sync_placement();
        }
        // Finish the log write in flight. Writes that have not started were never acknowledged, so we can drop them.
        self.log_task.try_for_each(|_| ready(Ok(()))).await?;
        // State writes are safe to abandon after a timeout, since the next start replays their entries from the log.
        timeout(STATE_WRITE_TIMEOUT, self.other_tasks.try_for_each(|_| ready(Ok(())))).await.unwrap_or(Ok(()))
    }

    fn now(&self) -> Uptime {
        Uptime(millis(cluster_time::now() - self.started_at))
    }

    /// Waits while an injected fault pauses the replica. Requests are queued, but queries are still served.
    async fn wait_while_paused(&mut self, stop: &mut watch::Receiver<bool>) {
        let mut changed = self.faults.changed();
        while self.faults.is_replica_paused() {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                _ = changed.changed() => {}
                Some(request) = self.inbox.requests.recv() => self.handle_request(request),
            }
        }
    }

    /// Passes the elapsed ticks to the scheduler.
    fn take_ticks(&mut self, ticks: &mut Ticks) {
        let elapsed = ticks.take();
        let is_first_group = self.disk.group == GroupId::FIRST;
        if is_first_group && elapsed.is_some() {
            self.outbox.close_idle();
        }
        let mut elapsed = elapsed.unwrap_or_default();
        // No ticks pass while the cluster clock is paused, but a fault can still start an election.
        let timeout = if is_first_group { self.faults.take_election_timeout() } else { None };
        match timeout {
            Some(timeout) if timeout.skips_pre_vote => {
                self.scheduler.input(Input::Campaign(LateVoters(timeout.late_voters)));
            }
            Some(_) => {
                // The fault adds enough ticks to use up what is left of the election timeout.
                let left = self.scheduler.replica().raft().election_clock().map_or(0, |(left, _)| left);
                elapsed.count = elapsed.count.max(1) + left.saturating_sub(1);
            }
            None => {}
        }
        if elapsed.count > 0 {
            let unix_ms = self.faults.clock(cluster_time::unix_ms());
            self.scheduler.tick(elapsed.count, elapsed.was_suspended, unix_ms, self.disk.free_space.last_measurement());
        }
    }

    fn take_messages(&mut self) {
        for _ in 0..BATCH_MAX {
            let Ok(message) = self.inbox.peers.try_recv() else { break };
            self.handle_peer_event(message);
        }
    }

    fn handle_peer_event(&mut self, message: PeerEvent) {
        let scheduler = &mut self.scheduler;
        match message {
            PeerEvent::Hello(peer, format, state_bytes) => scheduler.hello(peer, LogFormat(format), state_bytes),
            PeerEvent::DiskSpace(peer, low) => scheduler.input(Input::DiskSpace(peer, low)),
            PeerEvent::Message(envelope, unix_ms) => {
                scheduler.input(Input::Clock(envelope.from, unix_ms));
                scheduler.input(Input::Message(envelope));
            }
            PeerEvent::LinkLost(peer) => scheduler.input(Input::LinkLost(peer)),
            PeerEvent::Gone(peer) => scheduler.input(Input::PeerGone(peer)),
            PeerEvent::ForwardFailed(leader) => scheduler.forward_failed(leader),
            PeerEvent::CertificateExpired(node, is_expired) => {
                scheduler.input(Input::CertificateExpired(node, is_expired));
            }
        }
    }

    /// Takes queued requests. Stops after a query, which may have been slow, to avoid delaying the other inputs.
    fn take_requests(&mut self) {
        for _ in 0..BATCH_MAX {
            let Ok(request) = self.inbox.requests.try_recv() else { break };
            let is_query = matches!(request, CallerMessage::Query(..));
            self.handle_request(request);
            if is_query {
                break;
            }
        }
    }

    /// Queues a request with the scheduler under a new ticket, or runs a query right away.
    fn handle_request(&mut self, request: CallerMessage) {
        match request {
            CallerMessage::Request(request, caller) => {
                self.last_ticket += 1;
                let ticket = Ticket(self.last_ticket);
                match self.scheduler.request(ticket, request) {
                    Ok(()) => drop(self.callers.insert(ticket, caller)),
                    Err(refused) => caller.answer(Err(refused)),
                }
            }
            CallerMessage::Query(values, query) => {
                if !values.is_empty() {
                    self.scheduler.keep_values(&values);
                }
                query(self.scheduler.replica(), self.scheduler.persisted());
            }
        }
    }

    fn sync_config(&mut self) {
        if !self.config.has_changed().unwrap_or(false) {
            return;
        }
        let config = self.config.borrow_and_update();
        self.scheduler.set_guard(config.guard());
        self.scheduler.set_config(config.clone());
    }

    /// Runs the scheduler once and acts on its output: starts disk tasks, sends messages, and answers callers.
    fn run_scheduler(&mut self) {
        self.sync_config();
        let now = self.now();
        let callers = &mut self.callers;
        let Output { tasks, send, responses, events, is_renewed, garbage, diverged: _ } =
            self.scheduler.run(now, |ticket| {
                let is_gone = callers.get(&ticket).is_none_or(Waiter::is_gone);
                if is_gone {
                    callers.remove(&ticket);
                }
                is_gone
            });
        for task in tasks {
            let running = if matches!(task, Task::Log(_)) { &self.log_task } else { &self.other_tasks };
            running.push(self.disk.perform(task));
        }
        // Freeing a large structure is slow, so do it on another thread.
        if let Some(garbage) = garbage {
            spawn_blocking(|| drop(garbage));
        }
        // Publish first: messages need new members' addresses, and a caller may read the state once it is answered.
        self.publisher.publish(&self.scheduler, events, &self.inbox, &self.outbox);
        self.outbox.send(self.disk.group, send);
        for (ticket, response) in responses {
            self.publisher.count(&response);
            if let Some(caller) = self.callers.remove(&ticket) {
                caller.answer(response);
            }
        }
        // The replica has been replaced, so the outcome of every outstanding request is unknown.
        if is_renewed {
            self.callers.drain().for_each(|(_, caller)| caller.answer(Err(Refused::Unknown)));
        }
    }

    /// Passes the placement table and the other groups' memory use to the scheduler, if there are several groups.
    fn sync_placement(&mut self) {
        if self.setup.context.cluster.groups.count == 1
            || self.now() < self.placement_checked_ms + PLACEMENT_INTERVAL_MS
        {
            return;
        }
        self.placement_checked_ms = self.now();
        let Setup { memory_by_group, context, .. } = &*self.setup;
        let NodeContext { table, bootstrap_state, .. } = &**context;
        memory_by_group.set(self.disk.group, self.scheduler.replica().memory_use().bytes);
        if let Some(table) = &*table.borrow() {
            let others = Vec::from_iter(memory_by_group.other_groups(self.disk.group));
            self.scheduler.follow_table(self.placement_checked_ms, table, &bootstrap_state.borrow(), &others);
        }
        self.run_scheduler();
    }
}

//! Streams this node's status and *observations* (numbered events, such as elections) to consoles and `watch`.
//!
//! This runs on the thread that also sends heartbeats, so it has to stay cheap. We limit the number of readers, share
//! statuses between them, and send less often as more readers connect.

use std::{sync::Arc, time::Duration};

use raftdeck_keys::{Access, Span};
use raftdeck_platform::{clock::wall_ms, telemetry::observer::Page};
use raftdeck_replica::{codec::summary, group::Replica, key_summary::value_of_x};
use raftdeck_shared::{
    cluster_time,
    describe::kind,
    etcd::REGISTER_KEY,
    task,
    wire::{self, observe_event::Event},
};
use tokio::{
    sync::{Mutex, broadcast, mpsc},
    time::{Instant, MissedTickBehavior, interval_at, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::observer_slots::{OBSERVERS_MAX, Slots};
use crate::{
    access::{Caller, Permit},
    api::etcd::Store,
    context::GroupContext,
    handle::{ReplicaState, RequestError},
};

/// Across all readers, we send at most one status and one batch of observations per this interval.
const INTERVAL_PER_READER: Duration = Duration::from_millis(10);

/// With more readers than this, each batch only has the newest [`CROWDED_PAGE_MAX`] observations. The rest are dropped.
const CROWDED_THRESHOLD: u32 = 16;
const CROWDED_PAGE_MAX: u64 = 128;
const CROWDED_INTERVAL_PER_READER: Duration = Duration::from_millis(40);

/// Minimum interval between statuses. We send one on every change, and at least once a second unless there are very
/// many readers.
const STATUS_INTERVAL_MIN: Duration = Duration::from_millis(100);
const STATUS_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Minimum interval between statuses if the only change is that the logs grew. That happens constantly under load, and
/// a status costs both sides more than a log entry does.
const PROGRESS_STATUS_INTERVAL: Duration = Duration::from_millis(250);

/// Replaces [`STATUS_INTERVAL_MAX`] in demo clusters, where users watch the election timers count down.
const DEMO_STATUS_INTERVAL_MAX: Duration = Duration::from_millis(150);

/// How long a status built for one reader can be reused for others.
const STATUS_CACHE_TTL: Duration = Duration::from_millis(20);

/// Maximum time between messages, give or take one of the intervals above. Without these keepalives, a reader could not
/// tell an idle node from a hung one.
const KEEPALIVE_INTERVAL: Duration = wire::STILL_HERE_EVERY.saturating_sub(STATUS_INTERVAL_MIN);

/// Minimum interval between batches of observations. A busy node produces thousands per second, too many to send
/// individually. After a quiet period, the first observation is sent immediately.
const OBSERVATIONS_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of observations per message.
const PAGE_MAX: usize = 512;

/// Maximum number of messages buffered for a slow reader. Beyond that, the reader loses the oldest observations.
const BUFFERED_MAX: usize = 8;

pub(super) type Events = ReceiverStream<Result<wire::ObserveEvent, Status>>;

#[derive(Debug)]
pub(super) struct Readers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    context: Arc<GroupContext>,
    /// Decides who may see the value of the key `x`.
    keys: Store,
    slots: Slots,
    last: Mutex<Option<CachedStatus>>,
}

/// A cached status, and when it was built.
#[derive(Clone, Debug)]
struct CachedStatus {
    at: Instant,
    /// The replica states just before the status was built. The status is at least this recent.
    replica_states: Vec<ReplicaState>,
    status: wire::NodeStatus,
}

impl Readers {
    pub(super) fn new(context: Arc<GroupContext>, keys: Store) -> Readers {
        Readers(Arc::new(Shared { context, keys, slots: Slots::default(), last: Mutex::default() }))
    }

    /// Starts a stream, which runs until the reader disconnects or is evicted.
    pub(super) fn begin(
        &self,
        request: wire::ObserveRequest,
        caller: &Caller,
        permit: Option<Permit>,
    ) -> Result<Events, Status> {
        let full = || Status::resource_exhausted(format!("this node has {OBSERVERS_MAX} observers, the limit"));
        let mut slot = self.0.slots.take(caller.address).ok_or_else(full)?;
        let (events, outgoing) = mpsc::channel(BUFFERED_MAX);
        let context = Arc::clone(&self.0.context);
        let readers = Arc::clone(&self.0);
        let position = self.0.count() - 1;
        let reader = Reader {
            context,
            readers,
            caller: caller.clone(),
            _permit: permit,
            request,
            events: events.clone(),
            sent_at: Instant::now(),
        };
        task::spawn(async move {
            tokio::select! {
                () = reader.run(position) => {}
                () = slot.evicted() => drop(events.send(Err(full())).await), // Fails if the reader has gone.
            }
        });
        Ok(ReceiverStream::new(outgoing))
    }
}

impl Shared {
    /// Returns the minimum interval between two messages of the same kind to one reader.
    fn min_interval(&self) -> Duration {
        self.count() * if self.count() > CROWDED_THRESHOLD { CROWDED_INTERVAL_PER_READER } else { INTERVAL_PER_READER }
    }

    fn count(&self) -> u32 {
        self.slots.count().max(1) as u32
    }

    /// Returns the state of every replica. A status covers all groups, so it is outdated if any of these changes.
    fn replica_states(&self) -> Vec<ReplicaState> {
        self.context.handles.iter().map(|handle| *handle.replica_state().borrow()).collect()
    }

    /// Returns a recent status that reflects at least the observations up to `seen`.
    async fn status(&self, seen: u64) -> Result<CachedStatus, RequestError> {
        let mut last = self.last.lock().await;
        let is_fresh =
            |cached: &&CachedStatus| cached.at.elapsed() < STATUS_CACHE_TTL && cached.status.observation_seq >= seen;
        if let Some(cached) = last.as_ref().filter(is_fresh) {
            return Ok(cached.clone());
        }
        let mut cached = CachedStatus {
            at: Instant::now(),
            replica_states: self.replica_states(),
            status: self.context.status().await?,
        };
        // Only a cluster in slow motion with faults enabled is a demonstration, whose audience should see `x`.
        let with_x = cluster_time::is_controlled();
        let query = move |replica: &Replica, _| {
            let x = if with_x { value_of_x(&replica.machine().service().keys) } else { None };
            (summary::of_last_entries(replica.raft(), with_x), x)
        };
        (cached.status.entries, cached.status.x) = self.context.handle.query(query).await?;
        *last = Some(cached.clone());
        Ok(cached)
    }
}

/// Returns the delay before the next status, given the replica states in the last one (`sent`) and the current ones.
fn status_interval(sent: &[ReplicaState], now: &[ReplicaState], is_demo: bool) -> Duration {
    if sent == now {
        return if is_demo { DEMO_STATUS_INTERVAL_MAX } else { STATUS_INTERVAL_MAX };
    }
    let without_progress = |state: &ReplicaState| ReplicaState { applied: 0, persisted: 0, ..*state };
    let has_only_progressed = sent.iter().map(without_progress).eq(now.iter().map(without_progress));
    if has_only_progressed && !is_demo { PROGRESS_STATUS_INTERVAL } else { Duration::ZERO }
}

/// Waits until `not_before`, then for the next Raft messages that this node sends. Returns `None` if the reader has not
/// subscribed to them.
async fn sent_messages(
    tap: Option<&mut broadcast::Receiver<wire::SentMessage>>,
    not_before: Instant,
) -> Option<Vec<wire::SentMessage>> {
    let tap = tap?;
    sleep_until(not_before).await;
    // An error means that the reader missed some messages. That is fine, since they are only a sample.
    let first = tap.recv().await.ok();
    Some(first.into_iter().chain(std::iter::from_fn(|| tap.try_recv().ok())).take(PAGE_MAX).collect())
}

/// One stream of observations.
struct Reader {
    context: Arc<GroupContext>,
    readers: Arc<Shared>,
    caller: Caller,
    _permit: Option<Permit>,
    request: wire::ObserveRequest,
    events: mpsc::Sender<Result<wire::ObserveEvent, Status>>,
    /// When we last sent a message. Observations that were filtered out do not count.
    sent_at: Instant,
}

impl Reader {
    /// Sends events until the reader disconnects. A slow reader loses observations instead of slowing down the node.
    /// `position` is the number of earlier readers, and is used to stagger readers that connect at the same time.
    async fn run(mut self, position: u32) {
        let mut newest = self.context.observer.newest();
        // `next` is the sequence number of the next observation to send. Sequence numbers restart with each boot.
        let same_boot = self.request.boot_id == self.context.observer.boot_id();
        let mut next = match self.request.from_seq {
            Some(seq) if same_boot => seq.clamp(1, *newest.borrow() + 1),
            // The reader's position is from before a restart, so it has seen nothing from this run.
            Some(_) => 1,
            None => *newest.borrow_and_update() + 1,
        };
        // The replica states that the last status sent was based on.
        let mut replica_states = Vec::new();
        // Send past observations right away, since an idle node may not produce another for a long time.
        let caller = self.caller.origin(self.context.node);
        let snapshot = |status| Event::Snapshot(wire::NodeStatus { caller: Some(caller), ..status });
        if !self.send_status(snapshot, next, &mut replica_states).await || !self.send_observations(&mut next).await {
            return;
        }
        // Offset this reader's timers by its position, so that the readers do not all wake up at once.
        let begun = Instant::now();
        let mut clock = interval_at(begun + STATUS_INTERVAL_MIN * position / OBSERVERS_MAX as u32, STATUS_INTERVAL_MIN);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut status_at = begun + self.readers.min_interval() * position / self.readers.count();
        let mut next_at = status_at;
        let mut tap = self.request.with_messages.then(|| self.context.links.tap.subscribe());
        let mut messages_at = status_at;
        let is_demo = self.context.cluster.timing.always_wait;
        loop {
            tokio::select! {
                changed = async { sleep_until(next_at).await; newest.changed().await } => {
                    let last = *newest.borrow();
                    if changed.is_err() || !self.skip_if_crowded(&mut next, last).await {
                        return;
                    }
                    if !self.send_observations(&mut next).await {
                        return;
                    }
                    next_at = Instant::now() + OBSERVATIONS_INTERVAL.max(self.readers.min_interval());
                }
                Some(sent) = sent_messages(tap.as_mut(), messages_at) => {
                    if !self.send_messages(sent).await {
                        return;
                    }
                    messages_at = Instant::now() + OBSERVATIONS_INTERVAL.max(self.readers.min_interval());
                }
                _ = clock.tick() => {
                    let interval = status_interval(&replica_states, &self.readers.replica_states(), is_demo);
                    if status_at.elapsed() >= interval.max(self.readers.min_interval()) {
                        status_at = Instant::now();
                        if !self.send_status(Event::Status, next, &mut replica_states).await {
                            return;
                        }
                    } else if self.sent_at.elapsed() >= KEEPALIVE_INTERVAL
                        && !self.send(Event::StillHere(wall_ms().0)).await {
                        return;
                    }
                }
                () = self.events.closed() => return,
            }
        }
    }

    /// Sends a status that reflects all observations before `next`. Returns false if the stream should end.
    async fn send_status(
        &mut self,
        wrap: impl FnOnce(wire::NodeStatus) -> Event,
        next: u64,
        replica_states: &mut Vec<ReplicaState>,
    ) -> bool {
        let Ok(CachedStatus { replica_states: states, mut status, .. }) = self.readers.status(next - 1).await else {
            return false;
        };
        *replica_states = states;
        self.hide_x_if_denied(&mut status);
        self.send(wrap(status)).await
    }

    /// Removes the values of the key `x`, unless the reader may read that key.
    fn hide_x_if_denied(&self, status: &mut wire::NodeStatus) {
        if status.x.is_none() && status.entries.iter().all(|entry| entry.x.is_none()) {
            return;
        }
        let key = Span::one(REGISTER_KEY);
        if !self.readers.keys.may_read(&self.caller, |rights| rights.check(&key, Access::Read).is_ok()) {
            status.x = None;
            status.entries.iter_mut().for_each(|entry| entry.x = None);
        }
    }

    /// If there are many readers, skips ahead to the newest observations and tells the reader how many it missed.
    async fn skip_if_crowded(&mut self, next: &mut u64, last: u64) -> bool {
        let skipped = (last + 1).saturating_sub(*next + CROWDED_PAGE_MAX);
        if skipped == 0 || self.readers.count() <= CROWDED_THRESHOLD {
            return true;
        }
        *next += skipped;
        self.send(Event::Dropped(skipped)).await
    }

    /// Sends all observations from `next` on that the reader wants, and advances `next`. Returns false if the reader
    /// has gone.
    async fn send_observations(&mut self, next: &mut u64) -> bool {
        loop {
            let Page { dropped, observations } = self.context.observer.page(*next, PAGE_MAX);
            if dropped > 0 && !self.send(Event::Dropped(dropped)).await {
                return false;
            }
            *next += dropped;
            if observations.is_empty() {
                return true;
            }
            *next += observations.len() as u64;
            if observations.len() == PAGE_MAX {
                tokio::task::yield_now().await; // Reading the whole backlog must not delay heartbeats.
            }
            let topics = &self.request.topics;
            let is_wanted = |o: &wire::Observation| {
                // Group 0 marks observations about the process as a whole.
                [0, self.context.group.0].contains(&o.group)
                    && (topics.is_empty() || o.what.as_ref().is_some_and(|what| topics.contains(&kind(what).1.into())))
            };
            let list: Vec<_> = observations.into_iter().filter(is_wanted).collect();
            if !list.is_empty() && !self.send(Event::Observations(wire::Observations { list, sent: Vec::new() })).await
            {
                return false;
            }
        }
    }

    async fn send_messages(&mut self, mut sent: Vec<wire::SentMessage>) -> bool {
        sent.retain(|message| message.group == self.context.group.0);
        sent.is_empty() || self.send(Event::Observations(wire::Observations { list: Vec::new(), sent })).await
    }

    async fn send(&mut self, event: Event) -> bool {
        self.sent_at = Instant::now();
        self.events.send(Ok(wire::ObserveEvent { event: Some(event) })).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_term_is_reported_at_once_and_mere_progress_after_a_pause() {
        let sent = ReplicaState::default();
        let interval = |now, is_demo| status_interval(&[sent], &[now], is_demo);
        let progressed = ReplicaState { applied: 7, persisted: 3, ..sent };
        assert_eq!(interval(sent, false), STATUS_INTERVAL_MAX);
        assert_eq!(interval(progressed, false), PROGRESS_STATUS_INTERVAL);
        assert_eq!(interval(ReplicaState { term: 2, ..progressed }, false), Duration::ZERO);
        assert_eq!(interval(progressed, true), Duration::ZERO, "a demonstration shows each entry");
    }
}

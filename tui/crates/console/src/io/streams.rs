//! Runs one task per node. The task owns the connection, and forwards the node's stream to the event loop.
//!
//! A stream begins with a *snapshot* (the node's first status). It continues with further *statuses* (the node's whole
//! state) and *observations* (single events, with sequence numbers).
//!
//! ```text
//! Connecting --snapshot--> Live --broken--> Retrying{at} --time--> Connecting
//! ```
//!
//! Invariants:
//! - a failing node does not affect the other nodes' tasks, and affects the event loop only through messages;
//! - only a node's latest status is kept, so a slow screen may show it late but never works through a backlog;
//! - observations either fit in the bounded queue or are counted as dropped, so a fast node cannot make memory grow;
//! - a broken stream resumes where it ended, using `from_seq`, if the node is still the same process;
//! - a node that sends nothing for `SILENT_AFTER` is reported as silent even if its connection is open, because a
//!   process can hang while its machine keeps the connection alive. No other code decides whether a node is silent.

use std::{
    collections::BTreeMap,
    error::Error as _,
    hash::{BuildHasher as _, Hasher as _, RandomState},
    sync::{Arc, Mutex},
    time::Duration,
};

use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        events::event_text,
        fact::{NodeMsg, Slot, Time},
        node::Disconnect,
    },
};
use raftdeck_shared::{
    client::{Channel, NotConnected, is_from_other_cluster},
    groups::GROUP_HEADER,
    ids::GroupId,
    wire::{self, ObserveEvent, ProblemCause, admin_client::AdminClient, observe_event::Event},
};
use raftdeck_text::{
    cells::clean,
    values::{ms, now_ms},
};
use tokio::{
    sync::{
        Notify,
        mpsc::{self, error::SendError},
    },
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::{Code, Request, Streaming};

use super::event_loop::QUEUE_MAX;
use crate::model::msg::{Body, Msg};

/// Delay before the first reconnect. It doubles with each failure.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);

const BACKOFF_MAX: Duration = Duration::from_secs(5);

const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A node sends an event at least every [`wire::STILL_HERE_EVERY`]. After two missed events, we consider it silent.
const SILENT_AFTER: Duration = wire::STILL_HERE_EVERY.saturating_mul(2);

/// If a timer fires more than this late, we assume that our own process was suspended.
const TIMER_SLACK: Duration = Duration::from_millis(100);

/// How often an unchanged member list from a follower is forwarded.
const MEMBERS_EVERY: Duration = Duration::from_secs(2);

/// The value of `backlog_end_seq` from the selection of a group until the next snapshot provides the real value.
const UNKNOWN: u64 = u64::MAX;

/// Reads the system clocks, which the model never does itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock { start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Time {
        Time { run_ms: ms(self.start.elapsed()), unix_ms: now_ms() }
    }
}

/// The newest status of each node that the event loop has not taken yet, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct LatestStatuses {
    statuses: Mutex<BTreeMap<Slot, (Time, Arc<Status>)>>,
    changed: Notify,
}

impl LatestStatuses {
    fn put(&self, slot: Slot, at: Time, status: Arc<Status>) {
        self.statuses.lock().expect("no holder panics").insert(slot, (at, status));
        self.changed.notify_one();
    }

    fn forget(&self, slot: Slot) {
        self.statuses.lock().expect("no holder panics").remove(&slot);
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<Msg> {
        let statuses = std::mem::take(&mut *self.statuses.lock().expect("no holder panics"));
        let msg = |(slot, (at, status))| Msg { at, body: Body::Node(slot, NodeMsg::Status(status)) };
        statuses.into_iter().map(msg).collect()
    }
}

/// How tasks send messages to the event loop.
#[derive(Clone, Debug)]
pub struct EventSender {
    pub queue: mpsc::Sender<Msg>,
    pub(crate) newest: Arc<LatestStatuses>,
    /// Notified when a node was started, so that its task connects at once.
    pub(crate) retry: Arc<Notify>,
    /// The selected group. The tasks open new streams when it changes.
    pub group: tokio::sync::watch::Sender<Option<GroupId>>,
    pub(crate) clock: Clock,
}

impl EventSender {
    /// Selects the Raft group to watch. The tasks are only woken if the selection changes.
    pub fn select(&self, group: Option<GroupId>) {
        self.group.send_if_modified(|before| std::mem::replace(before, group) != group);
    }

    /// Addresses a request to the selected group.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(group) = *self.group.borrow() {
            request.metadata_mut().insert(GROUP_HEADER, group.0.into());
        }
        request
    }

    /// Sends a notice for the console to display.
    pub async fn notice(&self, text: String) -> Result<(), SendError<Msg>> {
        self.queue.send(Msg { at: self.clock.now(), body: Body::Notice(Ok(text)) }).await
    }
}

/// Watches one node until the console ends.
pub async fn watch(slot: Slot, channel: Channel, has_tls: bool, sender: EventSender) {
    watch_and_notify(slot, channel, has_tls, sender, Arc::default()).await;
}

/// Like [`watch`], but also notifies `connected` after the first status of each stream.
pub(super) async fn watch_and_notify(
    slot: Slot,
    channel: Channel,
    has_tls: bool,
    sender: EventSender,
    connected: Arc<Notify>,
) {
    let mut group = sender.group.subscribe();
    let mut watch = Watch {
        slot,
        has_tls,
        sender,
        connected,
        boot_id: String::new(),
        from_seq: None,
        backlog_end_seq: 0,
        failures: 0,
        lost: 0,
        members: Vec::new(),
        members_due: Instant::now(),
    };
    while watch.send(NodeMsg::Connecting).await {
        // When another group is selected, drop the stream and open a new one immediately, without a backoff.
        let StreamEnd { why, cause } = loop {
            tokio::select! {
                end = watch.session(AdminClient::new(channel.clone())) => break end,
                _ = group.changed() => watch.backlog_end_seq = UNKNOWN,
            }
            watch.sender.newest.forget(slot);
        };
        watch.sender.newest.forget(slot);
        let wait = backoff(watch.failures, random());
        watch.failures = watch.failures.saturating_add(1);
        let at_run_ms = watch.sender.clock.now().run_ms + ms(wait);
        if !watch.send(NodeMsg::Retrying { at_run_ms, why: clean(&why), cause }).await {
            return;
        }
        tokio::select! {
            () = sleep(wait) => {}
            () = watch.sender.retry.notified() => watch.failures = 0,
        }
    }
}

struct StreamEnd {
    why: String,
    cause: Option<Disconnect>,
}

impl StreamEnd {
    fn new(why: impl Into<String>) -> StreamEnd {
        StreamEnd { why: why.into(), cause: None }
    }

    /// Classifies a gRPC error. `has_right_protocol` rules out missing TLS as the reason for a closed connection.
    fn from_status(status: &tonic::Status, has_right_protocol: bool) -> StreamEnd {
        let failure = NotConnected::of_first_call(status, has_right_protocol);
        let cause = match failure.cause {
            ProblemCause::OtherCluster if is_from_other_cluster(status) => Some(Disconnect::OtherCluster),
            ProblemCause::ClosedPort => Some(Disconnect::NoProcess),
            ProblemCause::Certificate if failure.is_certificate_expired => Some(Disconnect::CertificateExpired),
            ProblemCause::Certificate | ProblemCause::TlsMismatch => Some(Disconnect::AccessRefused),
            _ => None,
        };
        StreamEnd { why: failure.detail, cause }
    }
}

/// The state of the task that watches one node. It persists across reconnects.
struct Watch {
    slot: Slot,
    has_tls: bool,
    sender: EventSender,
    connected: Arc<Notify>,
    /// The boot id of the last stream's process, and the next observation we expect from that process.
    boot_id: String,
    from_seq: Option<u64>,
    /// Observations up to this sequence number happened before their group was selected.
    backlog_end_seq: u64,
    failures: u32,
    /// Observations that were lost and not reported yet.
    lost: u64,
    /// The member list we last forwarded, and when to forward it again even if unchanged.
    members: Vec<wire::MemberAddress>,
    members_due: Instant,
}

impl Watch {
    /// Receives one stream from its beginning to its end. Returns why it ended.
    async fn session(&mut self, mut client: AdminClient<Channel>) -> StreamEnd {
        // After a change of group, ask for all observations that the node still has, to fill in the group's past.
        let from_seq = if self.backlog_end_seq == UNKNOWN { Some(0) } else { self.from_seq };
        let request = self.sender.request(wire::ObserveRequest {
            from_seq,
            boot_id: self.boot_id.clone(),
            with_messages: true,
            ..Default::default()
        });
        let opening = async {
            let mut stream = client.observe(request).await?.into_inner();
            let first = stream.message().await?;
            Ok::<_, tonic::Status>((stream, first))
        };
        // Extend the timeout after each failure, in case the node is far away.
        let limit = FIRST_EVENT_TIMEOUT * (1 + self.failures.min(4));
        let (mut stream, mut next) = match timeout(limit, opening).await {
            Err(_) => return StreamEnd::new(format!("no answer within {} ms", limit.as_millis())),
            // If an earlier stream worked, we know that the node does not require TLS, even if we have none.
            Ok(Err(status)) => return StreamEnd::from_status(&status, self.has_tls || !self.boot_id.is_empty()),
            Ok(Ok(opened)) => opened,
        };
        while let Some(ObserveEvent { event }) = next {
            // A newer node may send an event that this console does not know.
            if let Some(event) = event {
                self.event(event).await;
            }
            next = match self.next(&mut stream).await {
                Ok(next) => next,
                Err(status) => return describe_broken_stream(&status),
            };
        }
        StreamEnd::new("the node ended the stream")
    }

    /// Waits for the next event. Reports the node as silent if none arrives for too long.
    async fn next(&self, stream: &mut Streaming<ObserveEvent>) -> Result<Option<ObserveEvent>, tonic::Status> {
        let last_contact = Instant::now();
        let mut due = last_contact + SILENT_AFTER;
        loop {
            match timeout_at(due, stream.message()).await {
                Ok(next) => return next,
                Err(_) => match extended_deadline(due, Instant::now()) {
                    Some(later) => due = later,
                    None => break,
                },
            }
        }
        let since_run_ms = self.sender.clock.now().run_ms.saturating_sub(ms(last_contact.elapsed()));
        self.send(NodeMsg::Silent { since_run_ms }).await;
        let next = stream.message().await;
        if next.is_ok() {
            self.send(NodeMsg::Heard).await;
        }
        next
    }

    /// Forwards one event of the stream to the event loop.
    async fn event(&mut self, event: Event) {
        match event {
            Event::Snapshot(raw) => {
                self.failures = 0;
                self.backlog_end_seq = if self.backlog_end_seq == UNKNOWN { raw.observation_seq } else { 0 };
                // On our first connection, only follow new observations. If the node has restarted, follow its new
                // process from the beginning.
                if self.boot_id != raw.boot_id {
                    let is_first = self.boot_id.is_empty();
                    self.from_seq = Some(if is_first { raw.observation_seq.saturating_add(1) } else { 1 });
                    self.boot_id.clone_from(&raw.boot_id);
                }
                self.send(NodeMsg::Snapshot(Arc::new(Status::from_wire(raw)))).await;
                self.connected.notify_one();
            }
            Event::Status(mut raw) => {
                self.drop_repeated_members(&mut raw);
                let status = Arc::new(Status::from_wire(raw));
                self.sender.newest.put(self.slot, self.sender.clock.now(), status);
                self.report_lost();
            }
            Event::Observations(wire::Observations { list, sent }) => {
                for message in sent {
                    // Sent messages are only a sample, so it is fine to drop one when the queue is full.
                    self.try_send(NodeMsg::Sent(message));
                }
                for mut observation in list {
                    // The boot id is the same for the whole stream, and would dominate a long history's size.
                    observation.boot_id = String::new();
                    // Observations from before the group was selected are sent as background, without the frequent
                    // kinds. Those about the whole process (group 0) are skipped if they are old, and handled normally
                    // otherwise.
                    let is_new_process_event = observation.group == 0 && Some(observation.seq) >= self.from_seq;
                    if observation.seq <= self.backlog_end_seq && !is_new_process_event {
                        let observation = Arc::new(observation);
                        if observation.group != 0 && !event_text::Event::of(&observation, false).is_frequent() {
                            self.send(NodeMsg::Earlier(observation)).await;
                        }
                        continue;
                    }
                    self.from_seq = Some(observation.seq.saturating_add(1));
                    self.report_lost();
                    if !self.try_send(NodeMsg::Observed(Arc::new(observation))) {
                        self.lost += 1;
                    }
                }
            }
            // We asked for earlier observations that the node no longer has. That is not a loss to report.
            Event::Dropped(_)
                if self.backlog_end_seq > 0 && self.from_seq <= Some(self.backlog_end_seq.saturating_add(1)) => {}
            Event::Dropped(count) => {
                self.lost = self.lost.saturating_add(count);
                self.report_lost();
            }
            Event::StillHere(_) => {}
        }
    }

    /// Strips an unchanged member list from a follower's status, unless a refresh is due. Every status lists all
    /// members, so processing every list would be quadratic in the cluster size.
    fn drop_repeated_members(&mut self, status: &mut wire::NodeStatus) {
        let now = Instant::now();
        if status.role() != wire::Role::Leader && now < self.members_due && status.known == self.members {
            status.known = Vec::new();
        } else {
            self.members.clone_from(&status.known);
            self.members_due = now + MEMBERS_EVERY;
        }
    }

    /// Reports the number of lost observations, if there are any and the queue has room.
    fn report_lost(&mut self) {
        if self.lost > 0 && self.try_send(NodeMsg::Dropped(self.lost)) {
            self.lost = 0;
        }
    }

    /// Sends a message that must arrive, and waits if the queue is full. Returns false if the console has ended.
    async fn send(&self, node_msg: NodeMsg) -> bool {
        self.sender.queue.send(self.msg(node_msg)).await.is_ok()
    }

    fn try_send(&self, node_msg: NodeMsg) -> bool {
        self.sender.queue.try_send(self.msg(node_msg)).is_ok()
    }

    fn msg(&self, node_msg: NodeMsg) -> Msg {
        Msg { at: self.sender.clock.now(), body: Body::Node(self.slot, node_msg) }
    }
}

/// Called when the wait for an event times out. Returns a new deadline if our own process was suspended, since events
/// may be waiting unread. Otherwise returns `None`: the node is silent.
fn extended_deadline(due: Instant, now: Instant) -> Option<Instant> {
    (now > due + TIMER_SLACK).then(|| now + SILENT_AFTER / 2)
}

/// Describes why an open stream ended. We replace the transport's error texts, which do not help an operator.
fn describe_broken_stream(status: &tonic::Status) -> StreamEnd {
    match status.code() {
        // The keep-alive was not answered.
        Code::Unavailable => StreamEnd::new("it no longer answers"),
        _ if status.source().is_some() => StreamEnd::new("the connection broke"),
        _ => StreamEnd::from_status(status, true),
    }
}

/// Returns the reconnect delay after `failures` failures, with 20% jitter so that consoles do not reconnect in step.
fn backoff(failures: u32, random: u64) -> Duration {
    let base = BACKOFF_FIRST.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    base.mul_f64(0.8 + 0.4 * (random % 1000) as f64 / 1000.0)
}

fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Creates the event loop's message queue, and returns both ends.
pub fn sender() -> (EventSender, mpsc::Receiver<Msg>) {
    let (queue, inbox) = mpsc::channel(QUEUE_MAX);
    (
        EventSender {
            queue,
            newest: Arc::default(),
            retry: Arc::default(),
            group: Default::default(),
            clock: Clock::start(),
        },
        inbox,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_status_of_the_current_stream_is_kept() {
        let newest = LatestStatuses::default();
        let status = |commit| Arc::new(Status::from_wire(wire::NodeStatus { commit, ..Default::default() }));
        (1..=9).for_each(|commit| newest.put(Slot(0), Time::default(), status(commit)));
        newest.put(Slot(1), Time::default(), status(5));
        newest.forget(Slot(1));
        let taken = newest.take();
        let [Msg { body: Body::Node(Slot(0), NodeMsg::Status(latest)), .. }] = &taken[..] else { panic!("{taken:?}") };
        assert_eq!(latest.commit, 9);
        assert!(newest.take().is_empty());
    }

    #[test]
    fn a_resumed_console_reads_pending_messages_before_a_node_counts_as_silent() {
        assert!(SILENT_AFTER < Duration::from_secs(1), "a silent node is noticed within a second");
        let due = Instant::now();
        assert_eq!(extended_deadline(due, due + TIMER_SLACK), None);
        let resumed = due + SILENT_AFTER * 10;
        let again = extended_deadline(due, resumed).expect("the deadline is extended once");
        assert_eq!((again, extended_deadline(again, again)), (resumed + SILENT_AFTER / 2, None));
    }

    #[test]
    fn a_broken_stream_has_a_short_description() {
        let broken = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert_eq!(describe_broken_stream(&tonic::Status::from_error(broken.into())).why, "the connection broke");
        assert_eq!(describe_broken_stream(&tonic::Status::unknown("too many streams")).why, "too many streams");
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let nominal = |failures| backoff(failures, 500).as_millis();
        assert_eq!([0, 1, 2, 3, 4, 5, 60].map(nominal), [250, 500, 1000, 2000, 4000, 5000, 5000]);
        assert_eq!(backoff(0, 0).as_millis(), 200);
        assert!(backoff(99, 999) < Duration::from_secs(6));
    }
}

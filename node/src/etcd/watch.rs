//! Watches. A stream carries any number of them, and each is told about every change of its keys, in their order.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use prost::Message as _;
use raftdeck_keys::{Event, Events, Refusal, Span, limits::REQUEST_BYTES_MAX};
use raftdeck_shared::etcd::etcdserverpb::{
    self as pb, watch_create_request::FilterType, watch_request::RequestUnion, watch_server,
};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, MissedTickBehavior, interval_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{
    convert::event,
    feed::{Taken, Watcher},
    store::{Store, needs_leader, no_leader, too_many},
};
use crate::{
    access::{Caller, Permit, Resource},
    group::Replica,
};

/// Most changes in a response, unless one revision has more, and most that are looked at in the history in one go.
const EVENTS_MAX: usize = 1_000;
const HISTORY_MAX: usize = 5_000;

/// Responses that wait for the client. When it cannot receive, nothing more is made.
const RESPONSES_MAX: usize = 4;

/// Interval at which a watch without changes says how far it is, if its client wants to know.
const PROGRESS_EVERY: Duration = Duration::from_secs(10 * 60);

/// The id in responses that are about all watches, or about one that was not begun.
const NO_WATCH: i64 = -1;

/// A client that has gone.
struct Gone;

struct Watch {
    watcher: Watcher,
    _permit: Option<Permit>,
    span: Span,
    filters: Vec<FilterType>,
    with_previous: bool,
    in_fragments: bool,
    /// Says how far it is now and then ...
    reports: bool,
    /// ... unless it has sent something since.
    is_quiet: bool,
}

/// The watches of one client.
struct Stream {
    store: Store,
    caller: Caller,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    wake: Arc<Notify>,
    responses: mpsc::Sender<Result<pb::WatchResponse, Status>>,
    /// The client asks how far all watches are.
    reports_all: bool,
}

#[tonic::async_trait]
impl watch_server::Watch for Store {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.check_leader(&request)?;
        let needs_leader = needs_leader(&request);
        let (responses, outgoing) = mpsc::channel(RESPONSES_MAX);
        let stream = Stream {
            store: self.clone(),
            caller: Caller::of(&request),
            watches: BTreeMap::new(),
            next_id: 0,
            wake: Arc::new(Notify::new()),
            responses,
            reports_all: false,
        };
        tokio::spawn(stream.run(request.into_inner(), needs_leader));
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

impl Stream {
    /// Serves the client until it goes. One that has said all continues to listen.
    async fn run(mut self, mut requests: Streaming<pb::WatchRequest>, needs_leader: bool) {
        let store = self.store.clone();
        let (wake, responses) = (Arc::clone(&self.wake), self.responses.clone());
        let mut is_open = true;
        let mut reports = interval_at(Instant::now() + PROGRESS_EVERY, PROGRESS_EVERY);
        reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let leader_lost = async { if needs_leader { store.leader_lost().await } else { std::future::pending().await } };
        tokio::pin!(leader_lost);
        loop {
            let served = tokio::select! {
                request = requests.next(), if is_open => match request {
                    Some(Ok(pb::WatchRequest { request_union: Some(request) })) => self.take(request).await,
                    Some(Ok(_)) => Ok(()),
                    Some(Err(_)) => return,
                    None => {
                        is_open = false;
                        Ok(())
                    }
                },
                () = wake.notified() => self.send_all().await,
                _ = reports.tick() => self.report_quiet().await,
                () = &mut leader_lost => {
                    let _ = responses.send(Err(no_leader())).await; // Fails if the client has gone.
                    return;
                }
                () = responses.closed() => return,
            };
            if served.is_err() {
                return;
            }
        }
    }

    async fn send(&self, response: pb::WatchResponse) -> Result<(), Gone> {
        self.responses.send(Ok(response)).await.map_err(|_| Gone)
    }

    async fn take(&mut self, request: RequestUnion) -> Result<(), Gone> {
        match request {
            RequestUnion::CreateRequest(request) => self.create(request).await,
            RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }) => {
                if self.watches.remove(&watch_id).is_none() {
                    return Ok(());
                }
                let header = self.store.header(self.store.revision());
                self.send(pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() }).await
            }
            RequestUnion::ProgressRequest(_) => {
                self.reports_all = true;
                self.send_all().await
            }
        }
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<(), Gone> {
        let key = if request.key.is_empty() { b"\0".as_slice().into() } else { request.key };
        let span = Span { key, end: request.range_end };
        // Otherwise a watch from now on could send changes that were answered before.
        self.store.catch_up().await;
        let look = |replica: &Replica, _| {
            let keys = &replica.machine().service().keys;
            (keys.revision(), keys.compacted())
        };
        let (now, compacted) = self.store.handle().look(look).await.map_err(|_| Gone)?;
        let header = self.store.header(now);
        let next = if request.start_revision == 0 { now + 1 } else { request.start_revision };
        let is_empty = span.single().is_none() && span.end != b"\0".as_slice() && span.key >= span.end;
        let permit = self.caller.take(Resource::Watches, 1);
        let refusal = match () {
            () if request.start_revision < 0 => Some(Refusal::Compacted.to_string()),
            () if is_empty => Some("mvcc: watcher range is empty".into()),
            () if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".into())
            }
            () => permit.as_ref().err().map(|status| status.message().into()),
        };
        let watcher = match refusal {
            Some(refusal) => Err(refusal),
            None => self.store.feed.watch(span.clone(), next, &self.wake).ok_or_else(|| too_many().message().into()),
        };
        let watcher = match watcher {
            Ok(watcher) => watcher,
            Err(cancel_reason) => {
                let response = pb::WatchResponse {
                    header,
                    watch_id: NO_WATCH,
                    created: true,
                    canceled: true,
                    cancel_reason,
                    ..Default::default()
                };
                return self.send(response).await;
            }
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let filters = request.filters.iter().filter_map(|filter| FilterType::try_from(*filter).ok()).collect();
        let watch = Watch {
            watcher,
            _permit: permit.ok().flatten(),
            span,
            filters,
            with_previous: request.prev_kv,
            in_fragments: request.fragment,
            reports: request.progress_notify,
            is_quiet: true,
        };
        self.watches.insert(id, watch);
        self.send(pb::WatchResponse { header, watch_id: id, created: true, ..Default::default() }).await?;
        if next < compacted { self.end_compacted(id, compacted).await } else { self.send_changes(id).await }
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Sends what there is for all watches.
    async fn send_all(&mut self) -> Result<(), Gone> {
        let ids: Vec<i64> = self.watches.keys().copied().collect();
        for id in ids {
            self.send_changes(id).await?;
        }
        if std::mem::take(&mut self.reports_all) {
            let mut revision = self.store.revision();
            for watch in self.watches.values() {
                match watch.watcher.take(0) {
                    Taken::Nothing(Some(next)) => revision = revision.min(next - 1),
                    Taken::Nothing(None) => return Ok(()), // There is nothing to say until it begins.
                    Taken::Some(_) | Taken::TooOld(_) => {
                        // More has happened meanwhile.
                        self.reports_all = true;
                        self.wake.notify_one();
                        return Ok(());
                    }
                }
            }
            let header = self.store.header(revision);
            self.send(pb::WatchResponse { header, watch_id: NO_WATCH, ..Default::default() }).await?;
        }
        Ok(())
    }

    /// Sends what there is for a watch.
    async fn send_changes(&mut self, id: i64) -> Result<(), Gone> {
        while let Some(watch) = self.watches.get(&id) {
            let events = match watch.watcher.take(EVENTS_MAX) {
                Taken::Nothing(_) => return Ok(()),
                Taken::Some(events) => events,
                Taken::TooOld(from) => {
                    let span = watch.span.clone();
                    let read =
                        move |replica: &Replica, _| replica.machine().service().keys.events(&span, from, HISTORY_MAX);
                    match self.store.handle().look(read).await {
                        Ok(Ok(events)) => {
                            watch.watcher.continue_from(events.next);
                            events
                        }
                        Ok(Err(compacted)) => return self.end_compacted(id, compacted).await,
                        Err(_) => return Err(Gone),
                    }
                }
            };
            self.send_events(id, events).await?;
        }
        Ok(())
    }

    /// The next changes of a watch are gone. Its client has to read the keys again.
    async fn end_compacted(&mut self, id: i64, compacted: i64) -> Result<(), Gone> {
        self.watches.remove(&id);
        self.send(pb::WatchResponse {
            header: self.store.header(0),
            watch_id: id,
            canceled: true,
            compact_revision: compacted,
            cancel_reason: Refusal::Compacted.to_string(),
            ..Default::default()
        })
        .await
    }

    async fn send_events(&mut self, id: i64, Events { events, next }: Events) -> Result<(), Gone> {
        let Some(watch) = self.watches.get_mut(&id) else { return Ok(()) };
        let is_wanted = |event: &Event| {
            !watch.filters.contains(&if event.change.is_deleted() { FilterType::Nodelete } else { FilterType::Noput })
        };
        let events = events.into_iter().filter(is_wanted).map(|mut change| {
            change.previous = change.previous.filter(|_| watch.with_previous);
            event(change)
        });
        let events: Vec<pb::Event> = events.collect();
        if events.is_empty() {
            return Ok(());
        }
        watch.is_quiet = false;
        let in_fragments = watch.in_fragments;
        let whole = pb::WatchResponse { header: self.store.header(next - 1), watch_id: id, ..Default::default() };
        let mut parts = if in_fragments { fragments(events) } else { vec![events] }.into_iter().peekable();
        while let Some(events) = parts.next() {
            self.send(pb::WatchResponse { events, fragment: parts.peek().is_some(), ..whole.clone() }).await?;
        }
        Ok(())
    }

    /// Says how far the watches are that have had nothing to send.
    async fn report_quiet(&mut self) -> Result<(), Gone> {
        let mut quiet = Vec::new();
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.reports) {
            if std::mem::replace(&mut watch.is_quiet, true)
                && let Taken::Nothing(Some(next)) = watch.watcher.take(0)
            {
                quiet.push((*id, next - 1));
            }
        }
        for (watch_id, revision) in quiet {
            let header = self.store.header(revision);
            self.send(pb::WatchResponse { header, watch_id, ..Default::default() }).await?;
        }
        Ok(())
    }
}

/// Parts that are not larger than a request may be, unless one event is.
fn fragments(events: Vec<pb::Event>) -> Vec<Vec<pb::Event>> {
    let (mut parts, mut bytes) = (vec![Vec::new()], 0);
    for event in events {
        bytes += event.encoded_len();
        if bytes > REQUEST_BYTES_MAX && parts.last().is_some_and(|part| !part.is_empty()) {
            parts.push(Vec::new());
            bytes = event.encoded_len();
        }
        parts.last_mut().expect("it has one part at least").push(event);
    }
    parts
}

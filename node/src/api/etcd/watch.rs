//! etcd's Watch service. A stream can carry any number of watches, and each gets every change to its keys, in order.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use prost::Message as _;
use raftdeck_keys::{Access, Events, Interest, Keys, Refusal, Span, WatchPoll};
use raftdeck_shared::{
    etcd::etcdserverpb::{self as pb, watch_create_request::FilterType, watch_request::RequestUnion, watch_server},
    task,
};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, MissedTickBehavior, interval_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{
    bulky::{INLINE_KEYS_MAX, LargeMessage, Marker, weight},
    convert::event,
    errors::reply_too_large,
    feed::Watcher,
    reader::in_turn,
    store::Store,
    streams::StreamEnd,
    values,
};
use crate::access::{Caller, Permit, Resource};

/// A watch counts as one watch against the user's quota, plus one for every `WATCH_BYTES` in its range's bounds.
const WATCH_BYTES: usize = 4096;

/// Maximum number of a stream's requests to handle in one batch.
const REQUESTS_MAX: usize = 1024;

/// Maximum number of responses buffered for the client. When the buffer is full, we stop producing responses.
const RESPONSES_MAX: usize = 4;

/// The watch ID used in responses about all watches, or about a watch that could not be created.
const NO_WATCH: i64 = -1;

/// The stream must end, usually because the client has disconnected.
struct Disconnected;

struct Watch {
    watcher: Watcher,
    _permit: Option<Permit>,
    span: Span,
    in_fragments: bool,
    wants_progress: bool,
    /// Whether no events were sent in this interval. Only quiet watches get a progress notification.
    is_quiet: bool,
}

struct Stream {
    store: Store,
    caller: Caller,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    wake: Arc<Notify>,
    responses: mpsc::Sender<(Result<pb::WatchResponse, Status>, Option<LargeMessage>)>,
    /// Marks large responses, so that they are encoded on another thread.
    marker: Marker,
    /// The client has requested a progress notification for all watches, which we have not sent yet.
    is_progress_requested: bool,
}

#[tonic::async_trait]
impl watch_server::Watch for Store {
    type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let store = self.enter(&request).await?;
        let end = StreamEnd::of(&store, &request);
        let (responses, outgoing) = mpsc::channel(RESPONSES_MAX);
        let bulky = LargeMessage::default();
        let stream = Stream {
            marker: bulky.marker(),
            store,
            caller: Caller::from_request(&request),
            watches: BTreeMap::new(),
            next_id: 0,
            wake: Arc::new(Notify::new()),
            responses,
            is_progress_requested: false,
        };
        task::spawn(stream.run(request.into_inner()));
        let mut response = Response::new(end.wrap(ReceiverStream::new(outgoing).map(|(response, _)| response)));
        response.extensions_mut().insert(bulky);
        Ok(response)
    }
}

impl Stream {
    /// Serves the client until it disconnects. A client that has closed its request stream still receives events.
    fn run(mut self, requests: Streaming<pb::WatchRequest>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let store = self.store.clone();
            let mut requests = requests.ready_chunks(REQUESTS_MAX);
            let progress_every = Duration::from_secs(store.context.cluster.keys.progress_every_s.into());
            let wake = Arc::clone(&self.wake);
            let responses = self.responses.clone();
            let mut is_open = true;
            let mut progress_timer = interval_at(Instant::now() + progress_every, progress_every);
            progress_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                let served = tokio::select! {
                    request = requests.next(), if is_open => match request {
                        Some(requests) => self.handle_requests(requests).await,
                        None => {
                            is_open = false;
                            Ok(())
                        }
                    },
                    () = wake.notified() => self.send_all().await,
                    _ = progress_timer.tick() => self.notify_quiet_watches().await,
                    () = responses.closed() => return,
                };
                if served.is_err() {
                    return;
                }
            }
        })
    }

    async fn send(&self, response: pb::WatchResponse) -> Result<(), Disconnected> {
        let mark =
            self.marker.mark(weight(response.events.iter().flat_map(|event| event.kv.iter().chain(&event.prev_kv))));
        self.responses.send((Ok(response), mark)).await.map_err(|_| Disconnected)
    }

    /// Handles a batch of requests that arrived together. Their watches share the same current revision.
    async fn handle_requests(&mut self, requests: Vec<Result<pb::WatchRequest, Status>>) -> Result<(), Disconnected> {
        let mut revisions = None;
        for request in requests {
            let Some(request) = request.map_err(|_| Disconnected)?.request_union else { continue };
            self.handle_request(request, &mut revisions).await?;
        }
        Ok(())
    }

    /// Handles one request. `revisions` caches the result of [`Stream::revisions`] for the batch.
    async fn handle_request(
        &mut self,
        request: RequestUnion,
        revisions: &mut Option<(i64, i64)>,
    ) -> Result<(), Disconnected> {
        match request {
            RequestUnion::CreateRequest(request) => {
                let known = match *revisions {
                    Some(known) => known,
                    None => *revisions.insert(self.revisions().await?),
                };
                self.create(request, known).await
            }
            RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }) => {
                if self.watches.remove(&watch_id).is_none() {
                    return Ok(());
                }
                let header = self.store.header(self.store.revision());
                self.send(pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() }).await
            }
            RequestUnion::ProgressRequest(_) => {
                self.is_progress_requested = true;
                self.send_all().await
            }
        }
    }

    /// Returns the current revision, and that of the last compaction.
    async fn revisions(&self) -> Result<(i64, i64), Disconnected> {
        // Catch up first, or a watch that starts "now" could report changes that were acknowledged earlier.
        if self.store.has_leader() {
            self.store.try_catch_up().await;
        }
        let feed = Arc::clone(&self.store.feed);
        let query = move |keys: &Keys| {
            feed.advance(keys); // A watch that is ahead of the feed cannot report its progress.
            (keys.revision(), keys.compacted())
        };
        self.store.query(query).await.map_err(|_| Disconnected)
    }

    /// Creates a watch and sends its first events. `now` is the current revision, and `compacted` that of the last
    /// compaction.
    async fn create(
        &mut self,
        request: pb::WatchCreateRequest,
        (now, compacted): (i64, i64),
    ) -> Result<(), Disconnected> {
        let created = pb::WatchResponse { header: self.store.header(now), created: true, ..Default::default() };
        let start = if request.start_revision == 0 { now + 1 } else { request.start_revision };
        match self.add(request, start) {
            Ok(id) => {
                self.send(pb::WatchResponse { watch_id: id, ..created }).await?;
                if start < compacted { self.end_compacted(id, compacted).await } else { self.send_changes(id).await }
            }
            Err(cancel_reason) => {
                self.send(pb::WatchResponse { watch_id: NO_WATCH, canceled: true, cancel_reason, ..created }).await
            }
        }
    }

    /// Adds a watch and returns its ID, or the reason for refusing it.
    fn add(&mut self, request: pb::WatchCreateRequest, start: i64) -> Result<i64, String> {
        let key = if request.key.is_empty() { b"\0".as_slice().into() } else { request.key };
        let span = Span { key, end: request.range_end };
        // Copy the keys, because a slice would keep the whole request in memory.
        let span = Span { key: span.key.to_vec().into(), end: span.end.to_vec().into() };
        if start < 0 {
            return Err(Refusal::Compacted.to_string());
        }
        // Check permissions first, so that a denied client gets that error even if its range is empty.
        let is_empty = !span.contains(&span.key);
        may_read(&self.store, &if is_empty { Span::one(span.key.clone()) } else { span.clone() })?;
        if is_empty {
            return Err("mvcc: watcher range is empty".into());
        }
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
        }
        let interest = Interest {
            span: span.clone(),
            skips_puts: request.filters.contains(&FilterType::Noput.into()),
            skips_deletes: request.filters.contains(&FilterType::Nodelete.into()),
            with_previous: request.prev_kv,
        };
        let reason = |status: Status| status.message().to_owned();
        let watch = Watch {
            _permit: self
                .caller
                .take(Resource::Watches, 1 + (span.key.len() + span.end.len()) / WATCH_BYTES)
                .map_err(reason)?,
            watcher: self.store.feed.watch(interest, start, &self.wake).map_err(reason)?,
            span,
            in_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        self.watches.insert(id, watch);
        Ok(id)
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Sends a batch of pending events for every watch, and then any requested progress notification.
    async fn send_all(&mut self) -> Result<(), Disconnected> {
        let ids: Vec<i64> = self.watches.keys().copied().collect();
        for id in ids {
            self.send_changes(id).await?;
        }
        // A progress notification for all watches reports the lowest revision that any watch has reached. If a watch
        // still has events pending, it has no progress to report, and we try again next time.
        let mut progress = self.watches.values().map(|watch| watch.watcher.progress());
        if self.is_progress_requested
            && let Some(revision) = progress.try_fold(self.store.revision(), |lowest, next| Some(lowest.min(next?)))
        {
            self.is_progress_requested = false;
            let header = self.store.header(revision);
            self.send(pb::WatchResponse { header, watch_id: NO_WATCH, ..Default::default() }).await?;
        }
        Ok(())
    }

    /// Sends one batch of events for a watch, so that a busy watch does not starve the others of its stream.
    async fn send_changes(&mut self, id: i64) -> Result<(), Disconnected> {
        let Some(watch) = self.watches.get(&id) else { return Ok(()) };
        let mut events = match watch.watcher.take() {
            WatchPoll::Nothing => return Ok(()),
            WatchPoll::Some(events) => events,
            WatchPoll::TooOld => {
                match in_turn(self.store.query(watch.watcher.history_reader())).await.map_err(|_| Disconnected)? {
                    Ok(events) => events,
                    Err(compacted) => return self.end_compacted(id, compacted).await,
                }
            }
        };
        // Load the values that are only on disk, and check that the client may still read them.
        let absent = Vec::from_iter(events.keys_mut().filter(|key| key.is_absent()));
        // Each watch loads its own copy, so limit the size. Only a single huge revision can exceed the limit.
        let bytes = absent.iter().map(|key| key.value_bytes()).sum();
        let bytes_max = self.store.values_bytes_max();
        let completed = if bytes > bytes_max {
            Err(reply_too_large(bytes, bytes_max))
        } else {
            values::complete(self.store.handle(), absent).await
        };
        let allowed = match completed {
            Ok(true) => may_read(&self.store, &watch.span),
            Ok(false) => {
                let compacted = self.store.query(Keys::compacted).await.map_err(|_| Disconnected)?;
                return self.end_compacted(id, compacted).await;
            }
            Err(status) if status.code() == tonic::Code::Unavailable => return Err(Disconnected),
            Err(status) => Err(status.message().to_owned()),
        };
        if let Err(cancel_reason) = allowed {
            self.watches.remove(&id);
            let header = self.store.header(0);
            return self
                .send(pb::WatchResponse { header, watch_id: id, canceled: true, cancel_reason, ..Default::default() })
                .await;
        }
        // If the watch has not caught up yet, schedule another round.
        if watch.watcher.progress().is_none() {
            self.wake.notify_one();
            tokio::task::yield_now().await;
        }
        self.send_events(id, events).await
    }

    /// Cancels a watch whose next changes have been compacted. The client must read the keys again.
    async fn end_compacted(&mut self, id: i64, compacted: i64) -> Result<(), Disconnected> {
        self.watches.remove(&id);
        self.send(pb::WatchResponse {
            header: self.store.header(0),
            watch_id: id,
            canceled: true,
            compact_revision: compacted,
            ..Default::default()
        })
        .await
    }

    /// Sends a watch's events, split into fragments if the client asked for that. The events end just before revision
    /// `next`.
    async fn send_events(&mut self, id: i64, Events { events, next }: Events) -> Result<(), Disconnected> {
        let Some(watch) = self.watches.get_mut(&id) else { return Ok(()) };
        if events.is_empty() {
            return Ok(());
        }
        watch.is_quiet = false;
        let fragment_bytes = watch.in_fragments.then_some(self.store.context.cluster.keys.request_bytes_max);
        let template = pb::WatchResponse { header: self.store.header(next - 1), watch_id: id, ..Default::default() };
        let is_large = events.len() > INLINE_KEYS_MAX;
        let convert = move || {
            let events = events.into_iter().map(event).collect();
            if let Some(bytes_max) = fragment_bytes { fragments(events, bytes_max) } else { vec![events] }
        };
        let parts = if is_large { task::spawn_blocking(convert).await.map_err(|_| Disconnected)? } else { convert() };
        let mut parts = parts.into_iter().peekable();
        while let Some(events) = parts.next() {
            self.send(pb::WatchResponse { events, fragment: parts.peek().is_some(), ..template.clone() }).await?;
        }
        Ok(())
    }

    /// Sends a progress notification for each watch that has had no events since the last one.
    async fn notify_quiet_watches(&mut self) -> Result<(), Disconnected> {
        let mut quiet = Vec::new();
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.wants_progress) {
            if watch.is_quiet
                && let Some(revision) = watch.watcher.progress()
            {
                quiet.push((*id, revision));
            }
            watch.is_quiet = true;
        }
        for (watch_id, revision) in quiet {
            let header = self.store.header(revision);
            self.send(pb::WatchResponse { header, watch_id, ..Default::default() }).await?;
        }
        Ok(())
    }
}

/// Checks that the sender may watch `span`. The error is in the exact format that Go clients compare against.
fn may_read(store: &Store, span: &Span) -> Result<(), String> {
    let checked = store.check(|rights| rights.check(span, Access::Read));
    checked.map_err(|status| format!("rpc error: code = {:?} desc = {}", status.code(), status.message()))
}

/// Splits events into fragments of at most `bytes_max`. A larger event gets a fragment of its own.
fn fragments(events: Vec<pb::Event>, bytes_max: usize) -> Vec<Vec<pb::Event>> {
    let (mut parts, mut bytes) = (vec![Vec::new()], 0);
    for event in events {
        bytes += event.encoded_len();
        if bytes > bytes_max && parts.last().is_some_and(|part| !part.is_empty()) {
            parts.push(Vec::new());
            bytes = event.encoded_len();
        }
        parts.last_mut().expect("it has one part at least").push(event);
    }
    parts
}

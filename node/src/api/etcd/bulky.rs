//! Encodes large responses on a blocking thread, since the services share their thread with the replicas.
//!
//! tonic encodes a response when its body is polled. Handlers therefore mark large responses, and [`offload`] polls
//! their bodies on another thread.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use raftdeck_shared::etcd::etcdserverpb::KeyValue;
use tokio::task::{JoinHandle, spawn_blocking};

/// A response with more keys than this counts as large. Each KiB of data counts as one extra key.
pub(super) const INLINE_KEYS_MAX: usize = 5_000;

/// A response extension for streams. While a clone of it exists, a large message is waiting in the body.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeMessage(Arc<()>);

/// Marks a stream's large messages.
pub(super) struct Marker(std::sync::Weak<()>);

impl Marker {
    /// Returns a token if `weight` is large. Keep the token with the message until the body takes it.
    pub(super) fn mark(&self, weight: usize) -> Option<LargeMessage> {
        if weight > INLINE_KEYS_MAX { self.0.upgrade().map(LargeMessage) } else { None }
    }
}

/// A response extension that marks a single-message response as large.
#[derive(Clone)]
struct LargeResponse;

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// A response body that is polled on a blocking thread whenever a large message is waiting in it.
struct OffloadedBody {
    /// `None` if the whole body is large.
    bulky: Option<LargeMessage>,
    body: Body,
    polling: Option<JoinHandle<(Body, Polled)>>,
}

/// Returns the size of the keys and values, in the unit of [`INLINE_KEYS_MAX`]. Stops counting once past that limit.
pub(super) fn weight<'a>(keys: impl IntoIterator<Item = &'a KeyValue>) -> usize {
    keys.into_iter().take(INLINE_KEYS_MAX + 1).map(|kv| 1 + (kv.key.len() + kv.value.len()) / 1024).sum()
}

/// Creates a single-message response, and marks it if `weight` is large.
pub(super) fn respond<T>(weight: usize, message: T) -> tonic::Response<T> {
    let mut response = tonic::Response::new(message);
    if weight > INLINE_KEYS_MAX {
        response.extensions_mut().insert(LargeResponse);
    }
    response
}

/// If a handler has marked the response, wraps its body so that large messages are encoded on a blocking thread.
pub(super) fn offload(mut response: Response) -> Response {
    let bulky = response.extensions_mut().remove::<LargeMessage>();
    if bulky.is_none() && response.extensions().get::<LargeResponse>().is_none() {
        return response;
    }
    response.map(|body| Body::new(OffloadedBody { bulky, body, polling: None }))
}

impl HttpBody for OffloadedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        // If a large message is waiting, move the body to a blocking thread and poll it once there.
        if self.polling.is_none() && self.bulky.as_ref().is_none_or(LargeMessage::is_waiting) {
            let mut body = std::mem::take(&mut self.body);
            self.polling = Some(spawn_blocking(move || {
                let polled = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
                (body, polled)
            }));
        }
        // Take the body back. If it had no frame ready, we poll it again below, because the other thread polled it with
        // a dummy waker that would never wake us.
        if let Some(polling) = &mut self.polling {
            let joined = ready!(Pin::new(polling).poll(context));
            self.polling = None;
            let (body, polled) = joined.map_err(axum::Error::new)?;
            self.body = body;
            if polled.is_ready() {
                return polled;
            }
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}

impl LargeMessage {
    pub(super) fn marker(&self) -> Marker {
        Marker(Arc::downgrade(&self.0))
    }

    /// Returns whether a large message is waiting in the body.
    fn is_waiting(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

//! Request and response bodies that are aborted when the user's permissions change.
//!
//! Calls are authorised when their headers arrive. That is not enough on its own, because a client can delay the
//! request body indefinitely, and streams can run forever.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use http_body::{Body as HttpBody, Frame, SizeHint};
use raftdeck_shared::calls::{ERROR_TEXT_BYTES_MAX, cut_error};
use tonic::{
    Status,
    body::Body,
    codegen::{Bytes, http::HeaderMap},
};

use super::slots::CountedCall;
use crate::access::{AdmittedCall, Caller};

#[derive(Debug)]
pub(super) struct RequestBody {
    pub(super) body: Body,
    pub(super) caller: Caller,
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.caller.check_unchanged()?;
        Poll::Ready(frame)
    }
}

pub(super) struct ReplyBody {
    body: Body,
    /// Keeps the call counted as open until the response is dropped. `None` skips the response's permission check.
    call: Option<(CountedCall, AdmittedCall)>,
    /// Ends a response that has nothing to send. Most responses never wait, so this is made on first use.
    changed: Option<BoxFuture<'static, Status>>,
}

impl ReplyBody {
    pub(super) fn new(body: Body, call: Option<(CountedCall, AdmittedCall)>) -> ReplyBody {
        ReplyBody { body, call, changed: None }
    }

    fn poll_changed(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let Some((_, admitted)) = &self.call else { return Poll::Pending };
        if admitted.caller.principal.certified_name().is_none() {
            return Poll::Pending;
        }
        let changed = self.changed.get_or_insert_with(|| {
            let caller = admitted.caller.clone();
            Box::pin(async move { caller.changed().await })
        });
        changed.as_mut().poll(cx)
    }

    fn end_with(&mut self, status: &Status) -> Result<Frame<Bytes>, Status> {
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        self.body = Body::empty();
        Ok(Frame::trailers(trailers))
    }
}

impl HttpBody for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(mut frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            let status = ready!(self.poll_changed(cx));
            return Poll::Ready(Some(self.end_with(&status)));
        };
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            truncate_status(trailers);
        }
        // If the permissions have changed, withhold this data and end the response with an error instead.
        if matches!(&frame, Some(Ok(frame)) if frame.is_data())
            && let Some((_, admitted)) = &self.call
            && let Err(status) = admitted.caller.check_unchanged()
        {
            return Poll::Ready(Some(self.end_with(&status)));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Truncates an overlong error message in a response's headers or trailers. A client that cannot read the status would
/// have to treat the outcome as unknown.
pub(super) fn truncate_status(headers: &mut HeaderMap) {
    if headers.get(Status::GRPC_MESSAGE).is_some_and(|text| text.len() > ERROR_TEXT_BYTES_MAX)
        && let Some(status) = Status::from_header_map(headers)
    {
        // Encoding a message cannot fail.
        let _ = Status::new(status.code(), cut_error(status.message())).add_header(headers);
    }
}

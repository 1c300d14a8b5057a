//! Request and response bodies that are aborted when the user's permissions change.
//!
//! Calls are authorised when their headers arrive. That is not enough on its own, because a client can delay the
//! request body indefinitely, and streams can run forever.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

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

#[derive(Debug)]
pub(super) struct ReplyBody {
    pub(super) body: Body,
    /// Keeps the call counted as open until the response is dropped. `None` skips the response's permission check.
    pub(super) call: Option<(CountedCall, AdmittedCall)>,
}

impl HttpBody for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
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
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers)?;
            self.body = Body::empty();
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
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

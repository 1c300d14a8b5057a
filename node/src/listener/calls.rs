//! Checks and counts the calls of a connection, and refuses those for which there is no place.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Bytes, Service,
        http::{HeaderMap, Request, Response},
    },
    service::Routes,
};

use super::places::{Call, Place};
use crate::access::{Caller, Entered};

/// The services, as one connection calls them.
#[derive(Clone, Debug)]
pub(super) struct Counted {
    pub(super) routes: Routes,
    pub(super) place: Arc<Place>,
    pub(super) caller: Caller,
    /// See [`super::Services::reserved_for`].
    pub(super) reserved_for: &'static str,
}

impl Service<Request<Body>> for Counted {
    type Response = Response<CountedBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.routes, cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let entered = match self.caller.enter(&mut request) {
            Ok(entered) => entered,
            Err(status) => return refuse(status),
        };
        match self.place.begin_call(request.uri().path().starts_with(self.reserved_for)) {
            Ok(call) => {
                #[cfg(feature = "otel")]
                let span = crate::traces::begin(&request);
                let reply = self.routes.call(request);
                Box::pin(async {
                    let reply = reply.await?;
                    #[cfg(feature = "otel")]
                    crate::traces::end(span, &reply);
                    Ok(reply.map(|body| CountedBody { body, call: Some((call, entered)), frames: 0 }))
                })
            }
            Err(busy) => refuse(Status::resource_exhausted(format!("{busy} connections have calls, the limit"))),
        }
    }
}

fn refuse(status: Status) -> <Counted as Service<Request<Body>>>::Future {
    let response = status.into_http::<Body>().map(|body| CountedBody { body, call: None, frames: 0 });
    Box::pin(async { Ok(response) })
}

/// The body of a reply. Its call ends with it. A stream is cut when the permissions of its user change.
#[derive(Debug)]
pub(super) struct CountedBody {
    body: Body,
    call: Option<(Call, Entered)>,
    /// The data frames that were sent.
    frames: u64,
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let is_data = matches!(&frame, Some(Ok(frame)) if frame.is_data());
        self.frames += u64::from(is_data);
        // The first frame always leaves: it may confirm the very change of the user.
        if let Some((_, entered)) = self.call.as_ref().filter(|_| is_data && self.frames > 1)
            && let Err(status) = entered.caller.check_unchanged()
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

//! Counts and times calls to the etcd services, for the etcd-compatible gRPC metrics.

use std::{sync::Arc, time::Instant};

use axum::{
    body::Body,
    extract::Request,
    middleware::{Next, from_fn},
};
use http_body_util::BodyExt as _;
use raftdeck_platform::telemetry::calls;
use tonic::{Code, Status, service::Routes};

use super::{bulky, errors::to_grpc_go_error};
use crate::context::GroupContext;

/// A call whose response has started. It is counted as handled when this is dropped.
struct CallGuard {
    context: Arc<GroupContext>,
    path: String,
    code: Code,
    began: Instant,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.context.observer.counts.calls.ended(&self.path, self.code, self.began.elapsed());
    }
}

/// Wraps the routes in middleware that records each call's method, status code and duration.
pub(super) fn layer(routes: Routes, context: Arc<GroupContext>) -> Routes {
    let count = move |request: Request, next: Next| {
        let context = Arc::clone(&context);
        let path = request.uri().path().to_owned();
        let began = Instant::now();
        async move {
            // Encode large responses on another thread. A separate layer for that would clone the service once more.
            let response = bulky::offload(next.run(request).await);
            // A call that fails at once has its status in the headers. Otherwise, the status follows in the trailers.
            let early_status = Status::from_header_map(response.headers());
            let (code, response) = match early_status.as_ref().and_then(to_grpc_go_error) {
                Some(status) => (Some(status.code()), status.into_http()),
                None => (early_status.map(|status| status.code()), response),
            };
            // Do not count unknown paths, since clients could otherwise create arbitrary labels.
            if code == Some(Code::Unimplemented) {
                return response;
            }
            context.observer.counts.calls.began(&path);
            // A stream stays open after its headers. It counts as cancelled unless its trailers give another code.
            let is_open = code.is_none() && calls::kind(&path) != calls::UNARY;
            let mut guard = CallGuard {
                context,
                path,
                code: if is_open { Code::Cancelled } else { code.unwrap_or(Code::Ok) },
                began,
            };
            if !is_open {
                return response;
            }
            response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    let guard = &mut guard; // Make the closure capture the whole struct, not just one field.
                    if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                        guard.code = status.code();
                    }
                    frame
                }))
            })
        }
    };
    routes.into_axum_router().route_layer(from_fn(count)).into()
}

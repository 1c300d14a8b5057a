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

/// A call in progress. It is counted as handled when this is dropped, also if its client has abandoned it.
struct CallGuard {
    context: Arc<GroupContext>,
    path: String,
    code: Code,
    began: Instant,
    is_start_counted: bool,
}

impl CallGuard {
    fn count_start(&mut self) {
        if !std::mem::replace(&mut self.is_start_counted, true) {
            self.context.observer.counts.calls.began(&self.path);
        }
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        // Do not count unknown paths, since clients could otherwise create arbitrary labels. They fail without a wait.
        if self.code != Code::Unimplemented {
            self.count_start();
            self.context.observer.counts.calls.ended(&self.path, self.code, self.began.elapsed());
        }
    }
}

/// Wraps the routes in middleware that records each call's method, status code and duration.
pub(super) fn layer(routes: Routes, context: Arc<GroupContext>) -> Routes {
    let count = move |request: Request, next: Next| {
        let context = Arc::clone(&context);
        let path = request.uri().path().to_owned();
        let began = Instant::now();
        async move {
            let mut guard = CallGuard { context, path, code: Code::Cancelled, began, is_start_counted: false };
            // Encode large responses on another thread. A separate layer for that would clone the service once more.
            let response = bulky::offload(next.run(request).await);
            // A call that fails at once has its status in the headers. Otherwise, the status follows in the trailers.
            let early_status = Status::from_header_map(response.headers());
            let (code, response) = match early_status.as_ref().and_then(to_grpc_go_error) {
                Some(status) => (Some(status.code()), status.into_http()),
                None => (early_status.map(|status| status.code()), response),
            };
            // A stream stays open after its headers. It counts as cancelled unless its trailers give another code.
            if code.is_some() || calls::kind(&guard.path) == calls::UNARY {
                guard.code = code.unwrap_or(Code::Ok);
                return response;
            }
            guard.count_start();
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

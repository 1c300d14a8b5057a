//! Health check routes for load balancers and probes. They need no credentials.

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::get,
};

use crate::{call::Node, error::Error};

pub(crate) fn router(node_for: impl Fn(&Request) -> Arc<dyn Node> + Clone + Send + Sync + 'static) -> Router {
    let readiness = move |request: Request| async move {
        match node_for(&request).readiness() {
            Ok(()) => healthy(),
            Err(why) => Error::new(StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
        }
    };
    Router::new().route("/livez", get(async || healthy())).route("/readyz", get(readiness))
}

fn healthy() -> Response {
    ([(CONTENT_TYPE, "application/json")], "{\"ok\":true}\n").into_response()
}

//! The HTTP and JSON API for jobs, for programs that cannot use gRPC.
//!
//! Each request is translated into the call that a gRPC client would make, and passes the same checks. The node
//! executes the call through the [`Node`] trait, so this crate has no state. Each route is declared once, and
//! `/openapi.json` is generated from these declarations.

pub mod browser;
mod call;
mod error;
mod health;
mod integers;
mod jobs;
pub mod lines;
pub mod lists;
mod new_job;
mod openapi;
mod progress;
mod queries;
mod queues;
mod route;
mod schedules;
mod values;
mod workers;

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    routing::get,
};

use self::{error::Error, route::Route};

pub use self::{
    call::{Answer, Node},
    error::refusal,
    queues::{QueueDepth, WantedQueues},
};

fn routes() -> Vec<Route> {
    [jobs::routes(), queries::routes(), queues::routes(), workers::routes(), progress::routes(), schedules::routes()]
        .into_iter()
        .flatten()
        .collect()
}

/// Builds the router. `node_for` returns a handle to the node that has the permissions of the request's caller.
pub fn router(node_for: impl Fn(&Request) -> Arc<dyn Node> + Clone + Send + Sync + 'static) -> Router {
    let description = bytes::Bytes::from(openapi::describe(&routes()).to_string());
    let router = health::router(node_for.clone())
        .route("/openapi.json", get(async || ([(CONTENT_TYPE, "application/json")], description)));
    let router = routes().into_iter().fold(router, |router, route| route.add_to(router, node_for.clone()));
    router
        .method_not_allowed_fallback(async || {
            Error::new(StatusCode::METHOD_NOT_ALLOWED, "expected a method of the header Allow")
        })
        .fallback(async || Error::new(StatusCode::NOT_FOUND, "there is no such path; /openapi.json lists them"))
}

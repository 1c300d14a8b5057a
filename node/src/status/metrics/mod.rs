//! Serves Prometheus metrics and health probes over plain HTTP.
//!
//! Invariants:
//! - Metrics are computed from the node's status on each scrape, so they cost nothing in between.
//! - Label cardinality is bounded. Job IDs and keys are never labels, and only the busiest queues get their own series.
//! - Only a group's leader reports its job metrics, so summing over all nodes gives the correct total.
//! - Each connection serves one request. At the connection limit we close the oldest one, so that probes get through.

mod etcd;
mod out;
mod problems;
mod process;
mod scrape;

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use hyper::{
    Request, Response, StatusCode, body::Incoming, header::CONTENT_TYPE, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use raftdeck_platform::faults::{Direction, Party};
use raftdeck_shared::task;
use tokio::{
    net::{TcpListener, TcpStream},
    task::AbortHandle,
    time::{sleep, timeout},
};

use super::health;
use crate::{access::Tls, context::GroupContext};

const CONNECTIONS_MAX: usize = 64;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay after a failed `accept`.
const PAUSE: Duration = Duration::from_millis(50);

/// The content type of the Prometheus text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The node state from which responses are built.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) groups: Arc<[Arc<GroupContext>]>,
    pub(crate) tls: Option<Arc<Tls>>,
}

/// Serves `/metrics`, `/livez` and `/readyz` until the process ends.
pub(crate) async fn serve(listener: TcpListener, source: Source) {
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        open.retain(|connection| !connection.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(task::spawn(serve_one(stream, source.clone())).abort_handle());
    }
}

async fn serve_one(stream: TcpStream, source: Source) {
    let service = service_fn(|request: Request<Incoming>| {
        let source = source.clone();
        async move {
            source.groups[0].faults.until_open(Direction::In, Party::Client).await;
            Ok::<_, Infallible>(answer(&source, request.uri().path(), None).await)
        }
    });
    let serving = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _ = timeout(ANSWER_TIMEOUT, serving).await; // The client will retry.
}

/// Responds to a request for `path`. On the etcd client port, `watches` is the number of open watches.
pub(crate) async fn answer(source: &Source, path: &str, watches: Option<usize>) -> Response<String> {
    let (status, text) = match path {
        "/metrics" => match scrape::text(source, watches).await {
            Ok(text) => (StatusCode::OK, text),
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        },
        // Responding at all proves liveness, since this task runs on the same runtime as the replica.
        "/livez" => (StatusCode::OK, "ok\n".into()),
        "/readyz" => match health::readiness(&source.groups[0]) {
            Ok(()) => (StatusCode::OK, "ok\n".into()),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        },
        _ => (StatusCode::NOT_FOUND, "there are /metrics, /livez and /readyz\n".into()),
    };
    let response = Response::builder().status(status).header(CONTENT_TYPE, TEXT);
    response.body(text).expect("the header is valid")
}

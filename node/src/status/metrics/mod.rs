//! Metrics for Prometheus, and the health of the node for probes, over HTTP without TLS.
//!
//! Invariants:
//! - metrics are read from the status for each scrape, so they cost nothing otherwise;
//! - the number of labels is bounded: no id or key of a job is one, and only the busiest queues have lines of their own;
//! - metrics about jobs come from the leader of their group alone, so a sum over all nodes is right;
//! - a connection has one request. If too many wait, the oldest is closed, so that probes get through.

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
use raftdeck_shared::task;
use tokio::{
    net::{TcpListener, TcpStream},
    task::AbortHandle,
    time::{sleep, timeout},
};

use super::health;
use crate::{access::Tls, context::GroupContext};

/// Most connections at a time.
const CONNECTIONS_MAX: usize = 64;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after an accept has failed.
const PAUSE: Duration = Duration::from_millis(50);

/// The format of Prometheus.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The node state from which responses are built.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    /// A view for each group.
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
        async move { Ok::<_, Infallible>(answer(&source, request.uri().path(), None).await) }
    });
    let serving = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _ = timeout(ANSWER_TIMEOUT, serving).await; // The client will ask again.
}

/// `watches` is their number, at the port for clients of etcd.
pub(crate) async fn answer(source: &Source, path: &str, watches: Option<usize>) -> Response<String> {
    let (status, text) = match path {
        "/metrics" => match scrape::text(source, watches).await {
            Ok(text) => (StatusCode::OK, text),
            Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        },
        // The task that answers shares its thread with the replica.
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

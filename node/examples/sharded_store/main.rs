//! An example service: a sharded table of students, served over HTTP. Raftdeck provides the replication, the elections
//! and the repair. See the README in this directory.

mod cluster;
mod store;

use std::{convert::Infallible, path::PathBuf, sync::Arc};

use anyhow::{Result, anyhow};
use clap::Parser;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, Response, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{from_slice, json};
use tokio::net::TcpListener;

use self::{cluster::Cluster, store::Store};

const BODY_BYTES_MAX: usize = 4 << 20;

/// Serve a sharded table of students over HTTP
#[derive(Parser)]
struct Args {
    /// Directory of the cluster, which POST /init creates
    dir: PathBuf,
    /// Path of the raftdeck program
    #[arg(long, default_value = "raftdeck")]
    raftdeck: PathBuf,
    #[arg(long, default_value_t = 5000)]
    port: u16,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    let store = Arc::new(Store::open(Cluster::new(args.raftdeck, args.dir)).await?);
    let listener = TcpListener::bind(("127.0.0.1", args.port)).await?;
    println!("listening on {}", listener.local_addr()?);
    loop {
        let (stream, store) = (listener.accept().await?.0, Arc::clone(&store));
        tokio::spawn(async move {
            let service = service_fn(|request| async { Ok::<_, Infallible>(respond(&store, request).await) });
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).await
        });
    }
}

async fn respond(store: &Store, request: Request<Incoming>) -> Response<String> {
    let failure = |message: String| json!({ "message": format!("<Error> {message}"), "status": "failure" }).to_string();
    let (status, body) = match route(store, request).await {
        Ok(Some(body)) => (StatusCode::OK, body),
        Ok(None) => (StatusCode::NOT_FOUND, failure("there is no such endpoint".into())),
        Err(error) if error.is::<raftdeck_shared::client::ClientError>() => {
            (StatusCode::SERVICE_UNAVAILABLE, failure(error.to_string()))
        }
        Err(error) => (StatusCode::BAD_REQUEST, failure(error.to_string())),
    };
    Response::builder()
        .status(status)
        .header("content-type", "application/json")
        .body(body)
        .expect("the header is valid")
}

async fn route(store: &Store, request: Request<Incoming>) -> Result<Option<String>> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| anyhow!(error))?.to_bytes();
    let mut reply = match (head.method.as_str(), head.uri.path()) {
        ("GET" | "POST", "/read") => return store.read(from_slice(&body)?).await.map(Some),
        ("POST", "/write") => store.write(from_slice(&body)?).await?,
        ("POST" | "PUT", "/update") => store.update(from_slice(&body)?).await?,
        ("DELETE", "/del") => store.delete(from_slice(&body)?).await?,
        ("POST", "/init") => store.init(from_slice(&body)?).await?,
        ("GET", "/status") => store.status().await?,
        ("POST", "/add") => store.add(from_slice(&body)?).await?,
        ("DELETE", "/rm") => store.remove(from_slice(&body)?).await?,
        _ => return Ok(None),
    };
    reply["status"] = "success".into();
    Ok(Some(reply.to_string()))
}

//! Reads and writes the key `x` on a chosen node, for the slow-motion demo.
//!
//! We bypass the normal key-value client, because each call must go to exactly one node, without retries, and must time
//! out by the cluster's clock.

use std::time::Duration;

use raftdeck_shared::{
    client::{Channel, ClientError, error_of_attempt},
    etcd::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient},
    plain::plain,
};
use tonic::{Code, Request, Response, Status, metadata::MetadataValue};

use crate::connect::{Target, time};

pub const KEY: &str = "x";

/// Timeout for a call. Only a frozen node takes this long.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The error message that a node returns when it has no leader confirmed by a majority.
const NO_LEADER: &str = "etcdserver: no leader";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Write(u64),
    /// Returns the value that the node has applied, without contacting other nodes.
    LocalRead,
    /// Returns a value only after a majority has confirmed that it is the newest.
    LinearizableRead,
}

/// The value that was read or written; `None` if the key does not exist.
pub type Answer = Result<Option<String>, ClientError>;

/// Sends one call to the node at `api`, and returns the node's answer.
pub async fn call(target: &Target, api: &str, call: Call) -> Answer {
    let channel = target.credentials.channel(api).map_err(|error| ClientError::NotDone(error.to_string()))?;
    match time::timeout(target, TIMEOUT, send(KvClient::new(channel), call)).await {
        Some(Ok(value)) => Ok(value),
        Some(Err(status)) if status.code() == Code::Unavailable && status.message() == NO_LEADER => {
            Err(ClientError::NotDone("no leader with a majority".into()))
        }
        Some(Err(status)) => Err(error_of_attempt(&status)),
        None => Err(ClientError::Unknown(format!("no reply within {} s", TIMEOUT.as_secs()))),
    }
}

async fn send(mut node: KvClient<Channel>, call: Call) -> Result<Option<String>, Status> {
    let read = RangeRequest { key: KEY.into(), ..RangeRequest::default() };
    let reply = match call {
        Call::Write(value) => {
            let put = PutRequest { key: KEY.into(), value: value.to_string().into(), ..PutRequest::default() };
            node.put(require_leader(put)).await?;
            return Ok(Some(value.to_string()));
        }
        Call::LocalRead => node.range(RangeRequest { serializable: true, ..read }).await,
        Call::LinearizableRead => node.range(require_leader(read)).await,
    };
    Ok(reply.map(Response::into_inner)?.kvs.pop().map(|found| plain(&String::from_utf8_lossy(&found.value))))
}

/// Marks a request so that a node without a leader refuses it. Otherwise the node would look for a leader through the
/// API ports, bypassing any injected cut.
fn require_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

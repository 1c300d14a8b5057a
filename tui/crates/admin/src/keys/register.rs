//! Reads and writes the key `x` on a chosen node, for a demonstration in slow motion.
//!
//! We bypass the normal key-value client, because each call must go to exactly one node, without retries, and must time
//! out by the cluster's clock. Without retries we need no session either, so a read adds nothing to the log.

use std::time::Duration;

use raftdeck_shared::{
    client::{Channel, ClientError, error_of_attempt},
    etcd::{
        REGISTER_KEY,
        etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient},
    },
    ids::GroupId,
    plain::plain,
};
use tonic::{Code, Request, Status};

use crate::connect::{Target, one_node::for_group, time};

/// Timeout for a call. A node that is frozen or cut off may take this long.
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
pub async fn call(target: &Target, api: &str, group: Option<GroupId>, call: Call) -> Answer {
    let channel = target.credentials.channel(api).map_err(|error| ClientError::NotDone(error.to_string()))?;
    match time::timeout(target, TIMEOUT, send(KvClient::new(channel), group, call)).await {
        Some(Ok(value)) => Ok(value),
        Some(Err(status)) if status.code() == Code::Unavailable && status.message() == NO_LEADER => {
            Err(ClientError::NotDone("no leader with a majority".into()))
        }
        Some(Err(status)) => Err(error_of_attempt(&status)),
        None => Err(ClientError::Unknown(format!("no reply within {} s", TIMEOUT.as_secs()))),
    }
}

async fn send(mut node: KvClient<Channel>, group: Option<GroupId>, call: Call) -> Result<Option<String>, Status> {
    if let Call::Write(value) = call {
        let put = PutRequest { key: REGISTER_KEY.into(), value: value.to_string().into(), ..PutRequest::default() };
        node.put(for_group(Request::new(put), group)).await?;
        return Ok(Some(value.to_string()));
    }
    let serializable = call == Call::LocalRead;
    let read = RangeRequest { key: REGISTER_KEY.into(), serializable, ..RangeRequest::default() };
    let mut reply = node.range(for_group(Request::new(read), group)).await?.into_inner();
    Ok(reply.kvs.pop().map(|found| plain(&String::from_utf8_lossy(&found.value))))
}

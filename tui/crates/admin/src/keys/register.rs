//! Reads and writes the key `x` on a chosen node, for a demonstration in slow motion.
//!
//! We bypass the normal key-value client, because each call must go to exactly one node, without retries.
//! Without retries we need no session either, so a read adds nothing to the log.

use std::time::Duration;

use raftdeck_cluster::world::calls::{Outcome, Request as Call, shortened};
use raftdeck_shared::{
    client::{Channel, ClientError, error_of_attempt},
    cluster_time,
    etcd::{
        REGISTER_KEY,
        etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient},
    },
    ids::GroupId,
};
use raftdeck_text::cells::clean;
use tonic::{Code, Request, Status};

use crate::connect::{Target, one_node::for_group};

/// Timeout for a call. A node that is frozen or cut off may take this long.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The error message that a node returns when it has no leader confirmed by a majority.
const NO_LEADER: &str = "etcdserver: no leader";

/// Sends one call to the node at `api`, and returns how it has ended.
pub async fn call(target: &Target, api: &str, group: Option<GroupId>, call: Call) -> Outcome {
    let channel = match target.credentials.channel(api) {
        Ok(channel) => channel,
        Err(error) => return Outcome::Refused(clean(&error.to_string())),
    };
    match cluster_time::timeout(TIMEOUT, Box::pin(send(KvClient::new(channel), group, call))).await {
        Some(Ok(done)) => done,
        Some(Err(status)) if status.code() == Code::Unavailable && status.message() == NO_LEADER => {
            Outcome::Refused("no leader with a majority".into())
        }
        Some(Err(status)) => match error_of_attempt(&status) {
            ClientError::Unknown(_) => Outcome::Unknown,
            ClientError::NotDone(why) | ClientError::Refused { message: why, .. } => Outcome::Refused(clean(&why)),
        },
        None => Outcome::Unknown,
    }
}

pub(crate) async fn send(mut node: KvClient<Channel>, group: Option<GroupId>, call: Call) -> Result<Outcome, Status> {
    if let Call::Write(value) = call {
        let put = PutRequest { key: REGISTER_KEY.into(), value: value.to_string().into(), ..PutRequest::default() };
        let header = node.put(for_group(Request::new(put), group)).await?.into_inner().header;
        return Ok(Outcome::Done { x: Some(value.to_string()), revision: header.unwrap_or_default().revision });
    }
    let serializable = call == Call::LocalRead;
    let read = RangeRequest { key: REGISTER_KEY.into(), serializable, ..RangeRequest::default() };
    let mut reply = node.range(for_group(Request::new(read), group)).await?.into_inner();
    // Only the start of the value is shown, and recorded.
    let x = reply.kvs.pop().map(|found| shortened(&clean(&String::from_utf8_lossy(&found.value))));
    Ok(Outcome::Done { x, revision: reply.header.unwrap_or_default().revision })
}

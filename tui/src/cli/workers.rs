//! `raftdeck workers` lists the workers that have registered.

use serde_json::{Value, json};

use super::Out;
use crate::{
    cluster::{CALL_WITHIN, Target},
    failure::Failure,
    text::flow,
};

pub async fn list(target: &Target, out: Out) -> Result<(), Failure> {
    let reply = target.client_of_caller()?.workers(CALL_WITHIN).await?;
    let workers: Value = reply.workers.iter().map(flow::worker_json).collect();
    out.print(&json!({ "workers": workers, "applied": reply.applied }), || match reply.workers.is_empty() {
        true => "no worker has registered; nodes run jobs too, but register only if they have labels".into(),
        false => flow::workers(&reply.workers, out.columns),
    })
}

//! `raftdeck workers` lists the workers that have registered.

use raftdeck_control::{
    cluster::{CALL_WITHIN, Target},
    failure::Failure,
    text::schedules,
};
use serde_json::{Value, json};

use crate::Out;

pub async fn list(target: &Target, out: Out) -> Result<(), Failure> {
    let reply = target.client_of_caller()?.workers(CALL_WITHIN).await?;
    let workers: Value = reply.workers.iter().map(schedules::worker_json).collect();
    out.print(&json!({ "workers": workers, "applied": reply.applied }), || match reply.workers.is_empty() {
        true => "no worker has registered; nodes run jobs too, but register only if they have labels".into(),
        false => schedules::workers(&reply.workers, out.columns),
    })
}

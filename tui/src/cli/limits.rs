//! `raftdeck limits` lists the queues with limits, and the jobs that limits hold back.

use serde_json::{Value, json};

use super::Out;
use crate::{
    cluster::{CALL_WITHIN, Target},
    failure::Failure,
    text::flow,
};

pub async fn list(target: &Target, out: Out) -> Result<(), Failure> {
    let reply = target.client_of_caller()?.limits(CALL_WITHIN).await?;
    let queues: Value = reply.queues.iter().map(flow::limits_json).collect();
    let waits: Value = reply.waits.iter().map(flow::wait_json).collect();
    out.print(&json!({ "queues": queues, "waits": waits, "applied": reply.applied }), || {
        let limits = flow::limits(&reply.queues, out.columns);
        if reply.waits.is_empty() { limits } else { format!("{limits}\n\n{}", flow::waits(&reply.waits, out.columns)) }
    })
}

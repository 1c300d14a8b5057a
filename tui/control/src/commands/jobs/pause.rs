//! `pause` and `resume`: whether workers get the jobs of a queue.

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    groups::GroupSet,
    wire::{PauseQueueReply, QueueStatus},
};
use serde_json::json;

use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    text::count_jobs,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Pause {
    /// Name of the queue; it need not exist yet
    queue: String,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Resume {
    /// Name of the queue
    queue: String,
}

/// Refuses the name of a node that is no queue: nearly always, the operator means the node.
fn check(queue: &str, cluster: &Cluster) -> Result<(), String> {
    let is_queue = cluster.queues.iter().any(|known| known.name == queue);
    if !is_queue && cluster.nodes.iter().any(|node| node.name == queue) {
        let freeze = format!("to freeze the node, use `raftdeck freeze {queue}`");
        return Err(format!("{queue} is a node, and no queue has this name; {freeze}"));
    }
    Ok(())
}

/// The queue, and its jobs in one line.
fn describe(cluster: &Cluster, name: &str) -> Result<(QueueStatus, String), String> {
    let holders = GroupSet::of_queue(name, cluster.groups.len().max(1));
    if let Some(group) =
        holders.iter().filter_map(|id| cluster.groups.get(id.position())).find(|group| !group.network.has_quorum())
    {
        return Err(format!("queue {name} is in {}, which has no quorum", group.id));
    }
    let queue = cluster.queues.iter().find(|queue| queue.name == name).cloned().unwrap_or_default();
    let paused = if queue.paused { "paused; " } else { "" };
    let [available, running] = [JobState::Available, JobState::Running].map(|state| queue.count(state));
    let now = format!("{paused}{} waiting ({available} available), {running} running", count_jobs(queue.waiting()));
    Ok((queue, now))
}

fn outcome(queue: &str, paused: bool, reply: PauseQueueReply, what: &str) -> Outcome {
    let json = json!({ "queue": queue, "paused": paused, "changed": reply.changed, "index": reply.index });
    Outcome::new(&json, format!("queue {queue} {what}"))
}

impl Execute for Pause {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        check(&self.queue, &Cluster::gather(target).await?)?;
        let reply = target.client_of_caller()?.pause_queue(&self.queue, CALL_TIMEOUT).await?;
        let what = if reply.changed { "paused; running jobs finish" } else { "is already paused" };
        Ok(outcome(&self.queue, true, reply, what))
    }
}

impl LivePreview for Pause {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        check(&self.queue, cluster)?;
        let (queue, now) = describe(cluster, &self.queue)?;
        Ok(Preview {
            note: "The queue still accepts submits.".into(),
            undo: "resume it (P)".into(),
            ..Preview::new(
                format!("Pause queue {}? No new jobs will start.", self.queue),
                now,
                format!("{} running jobs finish; the others wait until you resume", queue.count(JobState::Running)),
            )
        })
    }
}

impl Execute for Resume {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let reply = target.client_of_caller()?.resume_queue(&self.queue, CALL_TIMEOUT).await?;
        Ok(outcome(&self.queue, false, reply, if reply.changed { "resumed" } else { "is not paused" }))
    }
}

impl LivePreview for Resume {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let (queue, now) = describe(cluster, &self.queue)?;
        Ok(Preview {
            note: "They start by priority, then by time.".into(),
            undo: "pause it (P)".into(),
            ..Preview::new(
                format!("Resume queue {}?", self.queue),
                now,
                format!("{} can start", count_jobs(queue.count(JobState::Available))),
            )
        })
    }
}

//! `purge`: deletes finished jobs.

use clap::Args;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    wire::{DeleteRequest, ListRequest, PurgeRequest},
};
use raftdeck_types::ordered::Collect as _;
use serde_json::{Value, json};
use tonic::Code;

use super::selection::{self, Found, Selection};
use crate::{
    cluster::CALL_TIMEOUT,
    commands::{
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, roles},
        preview::{Bound, BoundPreview, Preview},
    },
    failure::Failure,
    text::{count, job_state},
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Purge {
    #[command(flatten)]
    jobs: Selection,
}

impl Execute for Purge {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let client = target.client_of_caller()?;
        if self.jobs.is_by_id() {
            return delete(&client, &self.jobs.ids).await;
        }
        let request = self.jobs.request(BulkAction::Purge)?;
        let sent = self.jobs.send(BulkAction::Purge, request, &client, &target.caller).await;
        match (sent, self.plain_purge()) {
            (Ok((reply, text)), plain) => {
                let mut json = match plain {
                    Some(plain) => {
                        to_json(&plain, reply.started_at_ms.saturating_sub(plain.older_than_ms), reply.index)
                    }
                    None => json!({}),
                };
                json["purged"] = reply.done.into();
                Ok(Outcome::new(&json, text))
            }
            (
                Err(ClientError::Refused { code: Code::Unimplemented | Code::DataLoss, .. } | ClientError::Unknown(_)),
                Some(plain),
            ) => {
                let reply = client.call(plain.clone(), CALL_TIMEOUT).await?;
                Ok(Outcome::new(&to_json(&plain, reply.before_ms, reply.index), "purged all jobs that match".into()))
            }
            (Err(error), _) => Err(error.into()),
        }
    }
}

impl BoundPreview for Purge {
    fn is_guarded(&self) -> bool {
        self.jobs.has_idle_filter()
    }

    async fn bind(&self, context: &Context) -> Result<Bound<Self>, Failure> {
        let (preview, jobs) = self
            .jobs
            .bind(BulkAction::Purge, "they are gone on every node; the counts of their queues stay", context)
            .await?;
        let note = "Waiting and running jobs are not affected.".into();
        Ok(Bound::to(Preview { note, undo: "none".into(), ..preview }, Purge { jobs }))
    }
}

impl Purge {
    /// The same purge as one operation, if the filter is simple enough. That gives no count, but it reads no record, which may be
    /// corrupt, and nodes of earlier releases have it.
    fn plain_purge(&self) -> Option<PurgeRequest> {
        let request = self.jobs.filter.request();
        let ListRequest { states, queue, older_than_ms, .. } = request.clone();
        let purge = PurgeRequest {
            queue: queue.clone(),
            state: states.first().copied().unwrap_or(0),
            older_than_ms,
            session: None,
        };
        let is_simple =
            states.len() <= 1 && request == ListRequest { states, queue, older_than_ms, ..Default::default() };
        (is_simple && self.jobs.as_of.is_none()).then_some(purge)
    }
}

fn to_json(purge: &PurgeRequest, before_ms: u64, index: u64) -> Value {
    json!({
        "queue": (!purge.queue.is_empty()).then_some(&purge.queue),
        "state": (purge.state != 0).then(|| job_state(purge.state)),
        "finished_before_ms": before_ms,
        "index": index,
    })
}

async fn delete(client: &Client, ids: &[u64]) -> Result<Outcome, Failure> {
    // The node takes a job that it does not have for a deleted one, so that a request can be repeated.
    let ids = Vec::from_iter(ids.iter().copied().collect_set());
    let found = selection::look_up(client, &ids).await?;
    let absent =
        Vec::from_iter(ids.iter().zip(found).filter(|(_, found)| matches!(found, Found::Absent)).map(|(id, _)| *id));
    let unfinished = client.call(DeleteRequest { ids: ids.clone(), session: None }, CALL_TIMEOUT).await?.unfinished;
    let failed =
        (!unfinished.is_empty()).then(|| format!("{} not finished: nothing to purge", selection::name(&unfinished)));
    let purged = ids.len().saturating_sub(unfinished.len() + absent.len());
    let mut text = format!("purged {}", count(purged, "job"));
    if !absent.is_empty() {
        text += &format!("; {} did not exist", selection::name(&absent));
    }
    let json = json!({ "purged": purged, "unfinished": unfinished });
    Ok(Outcome { failed, ..Outcome::new(&json, text) })
}

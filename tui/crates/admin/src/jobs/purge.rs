//! `purge`: deletes finished jobs.
//!
//! Jobs that are selected by a filter are normally deleted with a bulk request. If that fails and the filter is simple
//! enough, we fall back to a "plain purge", which is a single [`PurgeRequest`].

use std::collections::BTreeSet;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    wire::{DeleteRequest, ListRequest, PurgeRequest},
};
use raftdeck_text::count;
use serde::Serialize;
use tonic::Code;

use super::{
    bulk::Bulk,
    by_id::{self, JobLookup},
    selected::{JobsPlan, Scope, Selected},
    selection::Selection,
    text::job_state,
};
use crate::{
    command::{
        Change, Context, ForRows, Preview, SelectedRows, Statuses,
        execute::{ActionKind, Impact, Outcome, Roles, roles},
    },
    connect::CALL_TIMEOUT,
    failure::Failure,
};

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Purge {
    #[command(flatten)]
    jobs: Selection,
}

impl Change for Purge {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Selected;
    type Plan = JobsPlan;

    async fn read(&self, context: &Context) -> Result<Selected, Failure> {
        Selected::read(&self.jobs, BulkAction::Purge, context).await
    }

    fn plan(&self, _: &Snapshot, selected: &Selected) -> Result<(JobsPlan, Preview), Failure> {
        let refusal = |found: &JobLookup| match found.job() {
            Some(job) if job.finished_at_ms.is_none() => Some(not_finished(&[job.id])),
            _ => None,
        };
        let after = "they are gone on every node; the counts of their queues stay";
        let (plan, mut preview) = selected.plan(&self.jobs, after, refusal)?;
        preview.note = "Waiting and running jobs are not affected. This cannot be undone.".into();
        Ok((plan, preview))
    }

    async fn apply(&self, plan: JobsPlan, context: &Context) -> Result<Outcome, Failure> {
        let client = context.target()?.interactive_client()?;
        match &plan.scope {
            Scope::Ids(ids) => delete(&client, ids).await,
            Scope::Matching(bulk) => self.purge_matching(bulk, &client, context).await,
        }
    }
}

impl ForRows for Purge {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        let jobs = Selection::of_objects(BulkAction::Purge, &selected_rows.objects)?;
        Ok(Purge { jobs })
    }

    fn arguments(&self) -> Vec<String> {
        self.jobs.words()
    }
}

impl Purge {
    async fn purge_matching(&self, bulk: &Bulk, client: &Client, context: &Context) -> Result<Outcome, Failure> {
        let request = bulk.request(context);
        // A plain purge cannot be restricted to the jobs that the preview counted, so `as_of` rules it out.
        let plain = if request.as_of.is_empty() { self.plain_purge() } else { None };
        match (bulk.send(request, client, context).await, plain) {
            (Ok((reply, text)), plain) => {
                let filter = plain.as_ref().map(|plain| {
                    PurgeFilter::of(plain, reply.started_at_ms.saturating_sub(plain.older_than_ms), reply.index)
                });
                Ok(Outcome::new(&PurgedByFilter { filter, purged: reply.done }, text))
            }
            // The node has found a corrupt job record, or did not answer.
            (Err(ClientError::Refused { code: Code::DataLoss, .. } | ClientError::Unknown(_)), Some(plain)) => {
                let reply = client.call(plain.clone(), CALL_TIMEOUT).await?;
                let filter = PurgeFilter::of(&plain, reply.before_ms, reply.index);
                Ok(Outcome::new(&filter, "purged all jobs that match".into()))
            }
            (Err(error), _) => Err(error.into()),
        }
    }

    /// Returns an equivalent single purge operation, if the filter is simple enough. It is our fallback: it reports no
    /// count, but it works despite corrupt job records because it reads none.
    fn plain_purge(&self) -> Option<PurgeRequest> {
        let request = self.jobs.filter.request();
        let ListRequest { states, queue, older_than_ms, .. } = request.clone();
        let purge = PurgeRequest {
            queue: queue.clone(),
            state: states.first().copied().unwrap_or(0),
            older_than_ms,
            session: None,
        };
        // A plain purge can only filter by queue, age and a single state. Check that no other condition is set.
        let is_simple =
            states.len() <= 1 && request == ListRequest { states, queue, older_than_ms, ..Default::default() };
        is_simple.then_some(purge)
    }
}

#[derive(Serialize)]
struct PurgedByFilter<'a> {
    #[serde(flatten)]
    filter: Option<PurgeFilter<'a>>,
    purged: u64,
}

/// The filter that a plain purge applied.
#[derive(Serialize)]
struct PurgeFilter<'a> {
    queue: Option<&'a str>,
    state: Option<&'static str>,
    finished_before_ms: u64,
    index: u64,
}

impl PurgeFilter<'_> {
    fn of(purge: &PurgeRequest, finished_before_ms: u64, index: u64) -> PurgeFilter<'_> {
        let queue = (!purge.queue.is_empty()).then_some(purge.queue.as_str());
        let state = (purge.state != 0).then(|| job_state(purge.state));
        PurgeFilter { queue, state, finished_before_ms, index }
    }
}

fn not_finished(ids: &[u64]) -> String {
    format!("{} not finished: nothing to purge", by_id::name(ids))
}

#[derive(Serialize)]
struct PurgedById {
    purged: usize,
    unfinished: Vec<u64>,
}

/// Deletes jobs by id. The outcome is a failure if any of them has not finished.
async fn delete(client: &Client, ids: &[u64]) -> Result<Outcome, Failure> {
    // To keep deletes idempotent, the node treats an unknown job as deleted. Look the jobs up first, so that we can
    // report which ones did not exist.
    let ids = Vec::from_iter(ids.iter().copied().collect::<BTreeSet<_>>());
    let found = by_id::look_up(client, &ids).await?;
    let absent = Vec::from_iter(
        ids.iter().zip(found).filter(|(_, found)| matches!(found, JobLookup::Absent(_))).map(|(id, _)| *id),
    );
    let unfinished = client.call(DeleteRequest { ids: ids.clone(), session: None }, CALL_TIMEOUT).await?.unfinished;
    let failed = (!unfinished.is_empty()).then(|| not_finished(&unfinished));
    let purged = ids.len().saturating_sub(unfinished.len() + absent.len());
    let mut text = format!("purged {}", count(purged, "job"));
    if !absent.is_empty() {
        text += &format!("; {} did not exist", by_id::name(&absent));
    }
    let report = PurgedById { purged, unfinished };
    Ok(Outcome { failed, ..Outcome::new(&report, text) })
}

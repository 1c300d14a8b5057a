//! Detects unknown (probably misspelt) names of queues, handlers, batches and workers.

use std::ops::ControlFlow;

use futures_util::future::join_all;
use raftdeck_shared::{
    query::{Mention, NameKind, Query},
    wire::{Job, ListRequest},
};
use raftdeck_text::nearest::unknown_name;

use crate::{
    caller::Caller,
    command::Context,
    connect::Target,
    failure::Failure,
    list::{Reader, Resource as _},
    queues::{self, limits},
    workers::list::Workers,
};

/// Maximum number of names to check per query, since each takes a few requests.
const NAMES_MAX: usize = 8;

/// How many of the newest jobs to search for a similar name. There is no complete list of handlers or batches.
const SAMPLE_JOBS: u32 = 1000;

/// Returns a warning for each name that is known to match nothing.
pub(crate) async fn unknown_in(query: &Query, context: &Context) -> Vec<String> {
    let silent_reader = |target| Reader::of(&Target { caller: Caller::Silent, ..target });
    let Ok(reader) = context.target().and_then(silent_reader) else { return Vec::new() };
    let mentions = query.mentions();
    let checks = mentions.iter().take(NAMES_MAX).map(|mention| context.for_hint(check(mention, &reader)));
    join_all(checks).await.into_iter().filter_map(Option::flatten).collect()
}

pub async fn unknown_queue(context: &Context, queue: &str) -> Option<String> {
    unknown_in(&Query::default().in_queues([queue]), context).await.pop()
}

/// Returns a warning if a name that the query mentions matches no job and is not otherwise known.
async fn check(mention: &Mention, reader: &Reader) -> Result<Option<String>, Failure> {
    if has_job(mention, reader).await? {
        return Ok(None);
    }
    let name = &mention.name;
    Ok(match mention.kind {
        NameKind::Queue => unknown_name("queue", name, queue_names(reader).await?),
        NameKind::Handler => unknown_name("handler in use", name, handler_names(reader).await?),
        NameKind::Batch => {
            let batches = newest_jobs(reader).await?.into_iter().map(|job| job.batch);
            unknown_name("batch", name, batches.filter(|batch| !batch.is_empty()))
        }
        NameKind::Worker => unknown_name("worker", name, worker_names(reader).await?),
        NameKind::PartOfWorker => {
            let known = worker_names(reader).await?;
            let is_part = known.iter().any(|worker| worker.to_lowercase().contains(name));
            if is_part { None } else { unknown_name("worker", name, known) }
        }
    })
}

/// Returns true if it finds a job with this name. This settles the common case in one request, without waiting for
/// every node's status.
async fn has_job(mention: &Mention, reader: &Reader) -> Result<bool, Failure> {
    let request = ListRequest { query: mention.jobs().to_string(), limit: 1, ..ListRequest::default() };
    // A node scans the jobs in slices, one per request. For a queue, give up after the first slice, because listing the
    // queues is faster than searching all jobs.
    let after_first_slice =
        if mention.kind == NameKind::Queue { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
    let reply = reader.client.search(request, reader.timeout, |_| after_first_slice).await?;
    Ok(!reply.jobs.is_empty())
}

async fn newest_jobs(reader: &Reader) -> Result<Vec<Job>, Failure> {
    let request = ListRequest { limit: SAMPLE_JOBS, ..ListRequest::default() };
    Ok(reader.client.search(request, reader.timeout, |_| ControlFlow::Break(())).await?.jobs)
}

/// Returns the names of all queues, including those that have limits but no jobs yet.
async fn queue_names(reader: &Reader) -> Result<Vec<String>, Failure> {
    let (used, limited) = tokio::try_join!(queues::list::read(reader, usize::MAX), limits::read(reader))?;
    if let Some(missing) = used.missing.first() {
        return Err(missing.into());
    }
    let mut names = Vec::from_iter(used.found.into_iter().map(|queue| queue.name));
    names.extend(limited.found.queues.into_iter().map(|limits| limits.queue));
    Ok(names)
}

/// Returns the known handler names: those of recent jobs, of the cluster file, and of registered workers.
async fn handler_names(reader: &Reader) -> Result<Vec<String>, Failure> {
    let mut names = Vec::from_iter(newest_jobs(reader).await?.into_iter().map(|job| job.handler));
    names.extend(reader.target.file.iter().flat_map(|file| file.handlers.keys().cloned()));
    // A user who is limited to some queues may not list the workers.
    if let Ok(registered) = (Workers {}).read(reader).await {
        names.extend(registered.found.workers.into_iter().flat_map(|worker| worker.handlers));
    }
    Ok(names)
}

/// Returns the known worker names: registered workers, the workers of recent jobs (registering is optional), and the
/// nodes, which run jobs under their own names.
async fn worker_names(reader: &Reader) -> Result<Vec<String>, Failure> {
    let (registered, jobs, snapshot) =
        tokio::try_join!(Workers {}.read(reader), newest_jobs(reader), reader.snapshot())?;
    let mut names = Vec::from_iter(registered.found.workers.into_iter().map(|worker| worker.name));
    names.extend(jobs.into_iter().map(|job| job.worker).filter(|worker| !worker.is_empty()));
    names.extend(snapshot.present().map(|node| node.name.clone()));
    Ok(names)
}

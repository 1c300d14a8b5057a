//! Refuses a bulk action that excludes an unknown name. A typo there would select the very jobs that it was to spare.

use raftdeck_http::WantedQueues;
use raftdeck_shared::{
    cluster::BUILT_IN_HANDLERS,
    plain::shown,
    query::{Exclusion, Query},
    wire::ListRequest,
};
use tonic::{Code, Status};

use super::across::forward::Forwarder;
use crate::access::Caller;

/// How many queues with a similar name we read to find one.
const SIMILAR_QUEUES_MAX: usize = 1000;

pub(super) async fn check(forwarder: &Forwarder, query: &Query, caller: &Caller) -> Result<(), Status> {
    for exclusion in query.exclusions() {
        if !is_declared(forwarder, &exclusion, caller).await? && !has_job(forwarder, &exclusion, caller).await? {
            return Err(Status::invalid_argument(format!(
                "the query excludes the {} \"{}\", which is unknown, so nothing was changed; check its spelling. \
                 Only a pattern may exclude names that do not exist",
                exclusion.field,
                shown(&exclusion.name)
            )));
        }
    }
    Ok(())
}

/// Returns whether something other than a job has the name, as far as the caller may know.
async fn is_declared(forwarder: &Forwarder, exclusion: &Exclusion, caller: &Caller) -> Result<bool, Status> {
    let name = &exclusion.name;
    let is_limited = caller.principal.queues().is_some();
    match exclusion.field {
        "queue" if is_limited => Ok(caller.principal.may_use(name)),
        "queue" => {
            let after = name[..name.floor_char_boundary(name.len().saturating_sub(1))].to_owned();
            let similar = WantedQueues::Page { after, limit: SIMILAR_QUEUES_MAX };
            let is_listed = forwarder.queue_depths(&similar, caller).await?.iter().any(|queue| queue.name == *name);
            Ok(is_listed || forwarder.limits(caller).await?.queues.iter().any(|limits| limits.queue == *name))
        }
        "handler" => {
            let is_in_file = forwarder.router.first().context.current_file.borrow().handlers.contains_key(name);
            if is_in_file || BUILT_IN_HANDLERS.contains(&name.as_str()) {
                return Ok(true);
            }
            Ok(!is_limited
                && forwarder.workers(caller).await?.workers.iter().any(|worker| worker.handlers.contains(name)))
        }
        "schedule" if !is_limited => match forwarder.schedules(name, caller).await {
            Err(status) if status.code() == Code::NotFound => Ok(false),
            found => found.map(|_| true),
        },
        _ => Ok(false),
    }
}

async fn has_job(forwarder: &Forwarder, exclusion: &Exclusion, caller: &Caller) -> Result<bool, Status> {
    if exclusion.field == "queue" && !caller.principal.may_use(&exclusion.name) {
        return Ok(false);
    }
    let query = exclusion.jobs.to_string();
    let mut request = ListRequest { query, limit: 1, allow_empty: true, before_ms: Some(0), ..ListRequest::default() };
    loop {
        let page = forwarder.list(&request, caller).await?;
        if !page.jobs.is_empty() || !page.more {
            return Ok(!page.jobs.is_empty());
        }
        request.before_id = page.next_before;
        request.before_ms = page.next_before_ms;
    }
}

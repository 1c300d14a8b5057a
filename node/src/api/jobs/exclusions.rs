//! Refuses a bulk action that excludes an unknown name. A typo there would select the very jobs that it was to spare.

use raftdeck_shared::{
    cluster::BUILT_IN_HANDLERS,
    plain::shown,
    query::{Mention, NameKind, Query},
    wire::ListRequest,
};
use tonic::Status;

use super::across::forward::Forwarder;
use crate::access::Caller;

pub(super) async fn check(forwarder: &Forwarder, query: &Query, caller: &Caller) -> Result<(), Status> {
    for mention in query.exclusions() {
        let what = match mention.kind {
            NameKind::Queue => "queue",
            NameKind::Handler => "handler",
            NameKind::Batch => "batch",
            // Workers come and go.
            NameKind::Worker | NameKind::PartOfWorker => continue,
        };
        if !is_declared(forwarder, &mention, caller).await? && !has_job(forwarder, &mention, caller).await? {
            let name = shown(&mention.name);
            return Err(Status::invalid_argument(format!(
                "the query excludes the {what} \"{name}\", which is unknown, so nothing was changed; \
                 correct it, or write {name}* if it may not exist"
            )));
        }
    }
    Ok(())
}

/// Returns whether something other than a job has the name, as far as the caller may know.
async fn is_declared(forwarder: &Forwarder, Mention { kind, name }: &Mention, caller: &Caller) -> Result<bool, Status> {
    let is_limited = caller.principal.is_limited();
    match kind {
        NameKind::Queue if caller.principal.queues().is_some_and(|own| own.contains(name.as_str())) => Ok(true),
        NameKind::Queue => Ok(forwarder.limits(caller).await?.queues.iter().any(|limits| limits.queue == *name)),
        NameKind::Handler => {
            let is_in_file = forwarder.router.first().context.current_file.borrow().handlers.contains_key(name);
            if is_in_file || BUILT_IN_HANDLERS.contains(&name.as_str()) {
                return Ok(true);
            }
            Ok(!is_limited
                && forwarder.workers(caller).await?.workers.iter().any(|worker| worker.handlers.contains(name)))
        }
        NameKind::Batch | NameKind::Worker | NameKind::PartOfWorker => Ok(false),
    }
}

async fn has_job(forwarder: &Forwarder, mention: &Mention, caller: &Caller) -> Result<bool, Status> {
    if mention.kind == NameKind::Queue && !caller.principal.may_use(&mention.name) {
        return Ok(false);
    }
    let query = mention.jobs().to_string();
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

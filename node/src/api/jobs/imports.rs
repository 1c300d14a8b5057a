//! Serves the calls with which an import records its progress, and learns what it must not repeat.

use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::{ImportChange, ImportProgress, ImportStep, JobId, JobOption, Op, Reply, limits::BULK_JOBS_MAX};
use raftdeck_raft::Index;
use raftdeck_shared::{groups::GroupSet, wire};
use raftdeck_types::{Name, Subject, validation::at_most};
use tonic::Status;

use super::{
    convert::progress,
    group::Group,
    operations::{Details, Serve},
    options,
};
use crate::{
    access::Caller,
    api::call::{peer_error::to_status, read_barrier, refusal::invalid},
};

impl Serve for wire::ImportRequest {
    fn new_jobs(&mut self) -> &mut [wire::NewJob] {
        &mut self.jobs
    }

    fn into_op(self) -> Result<Op, Status> {
        let wire::ImportRequest { id, from_lines, to, jobs, mut steps, session: _ } = self;
        let mut submit = options::bulk(jobs)?;
        for ((_, options), position) in submit.jobs.iter_mut().zip(0..) {
            options.extend(steps.remove(&position).map(|steps| JobOption::Progress(progress(steps))));
        }
        let change = to.map_or(ImportChange::Forget, |wire::ImportProgress { lines, digest, complete }| {
            ImportChange::Advance { from_lines, to: ImportProgress { lines, digest, is_complete: complete } }
        });
        submit.import = Some(Box::new(ImportStep { user: Name::default(), id, change }));
        Ok(Op::Submit(submit))
    }

    fn to_reply(details: Details, index: Index, reply: Reply) -> Result<wire::SubmitBulkReply, Status> {
        wire::SubmitBulkRequest::to_reply(details, index, reply)
    }
}

/// Answers `Imports` for one group, as its leader.
pub(super) async fn in_group(
    group: &Group,
    request: wire::ImportsRequest,
    caller: &Caller,
) -> Result<wire::ImportsReply, Status> {
    at_most(Subject::Bulk, request.exported.len(), BULK_JOBS_MAX, " jobs").map_err(invalid)?;
    read_barrier(&group.context, 0).await?;
    let is_here = |job: &wire::ExportedJob| GroupSet::of_job(job.id, group.group_count()).contains(group.id());
    let exported = Vec::from_iter(request.exported.into_iter().zip(0..).filter(|(job, _)| is_here(job)));
    let ids = Vec::from_iter(exported.iter().map(|(job, _)| JobId(job.id)));
    let user = caller.principal.user().cloned().unwrap_or_default();
    let read = group.read_jobs(move |jobs, applied| {
        let lookups = Vec::from_iter(ids.into_iter().map(|id| jobs.look_up(id, applied)));
        (Vec::from_iter(jobs.imports_of(&user)), lookups)
    });
    let (unfinished, lookups) = read.await.map_err(to_status)?;
    let lookups = group.complete_lookups(lookups).await.map_err(to_status)?;

    let to_wire = |(id, ImportProgress { lines, digest, is_complete })| wire::UnfinishedImport {
        id,
        group: group.id().0,
        progress: Some(wire::ImportProgress { lines, digest, complete: is_complete }),
    };
    let mut reply =
        wire::ImportsReply { unfinished: unfinished.into_iter().map(to_wire).collect(), ..Default::default() };
    for ((line, position), lookup) in exported.into_iter().zip(lookups) {
        let Some(job) = lookup.job() else { continue };
        if job.submitted_at_ms.0 == line.submitted_at_ms && caller.principal.may_use(&job.queue) {
            let is_same =
                job.queue == line.queue && job.handler == line.handler && job.payload_digest == line.payload_digest;
            if is_same { &mut reply.existing } else { &mut reply.changed }.push(position);
        }
    }
    Ok(reply)
}

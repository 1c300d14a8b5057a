//! Declared tasks: how workers declare them, how their options get into a submit, and how they are listed.

use std::sync::Arc;

use prost::Message as _;
use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::{Declaration, ForgetTask, Invalid, JobOption, Jobs, Name, Op, Reply, Task};
use raftdeck_raft::{GroupId, Index};
use raftdeck_shared::{
    cluster::ClusterFile,
    groups::{GroupSet, Scope, group_of_queue},
    tasks::{self, DEFAULT_QUEUE, Declarations},
    wire,
};
use raftdeck_types::Subject;
use tonic::Status;

use super::{
    convert::new_job,
    group::Group,
    operations::{Details, Serve},
    options,
    routing::{check_named_group, misrouted},
};
use crate::{
    access::Caller,
    api::call::{
        peer_error::{to_status, unexpected},
        read_barrier,
        refusal::invalid,
    },
};

/// A page of the list ends once it has this size.
const PAGE_BYTES: usize = 1 << 20;

/// The declarations of a group, as its driver publishes them.
#[derive(Debug, Default)]
pub(crate) struct PublishedTasks {
    declarations: Declarations,
    digest: u64,
    applied: u64,
}

impl PublishedTasks {
    pub(crate) fn of(jobs: &Jobs, applied: u64) -> Arc<PublishedTasks> {
        let declarations =
            jobs.declarations_after(&Name::default()).map(|(_, declared)| to_wire(declared, false)).collect();
        Arc::new(PublishedTasks { declarations, digest: jobs.declarations_digest(), applied })
    }

    pub(crate) fn is_current(&self, jobs: &Jobs) -> bool {
        self.digest == jobs.declarations_digest()
    }
}

/// What filling in a request has left to do for its operation.
pub(super) struct Filled {
    /// Each job that was changed as it was sent, with its position.
    sent: Vec<(usize, wire::NewJob)>,
    declared_through: Option<u64>,
}

/// Fills in the options that the jobs of a request leave out, and checks that the jobs then belong to this group.
pub(super) fn fill<O: Serve>(group: &Group, request: &mut O, caller: &Caller) -> Result<Filled, Status> {
    // Of several groups, the first has no jobs. It only validates a request before that is passed on.
    if group.id() == GroupId::FIRST || !tasks::may_move(request.new_jobs()) {
        return fill_options(group, request.new_jobs(), caller);
    }
    // Only the leader's declarations may send the caller to another group.
    group.must_lead().map_err(to_status)?;
    let filled = fill_options(group, request.new_jobs(), caller)?;
    let scope = Scope::of(&request.clone().into_call(), group.group_count());
    let checked = scope.and_then(|scope| check_named_group(group.id(), scope));
    let remedy = if filled.sent.is_empty() { "" } else { "; give the job the queue and key that its task declares" };
    checked.map_err(|why| misrouted(format!("{why}{remedy}"), group.group_count()))?;
    Ok(filled)
}

pub(super) fn fill_options(group: &Group, jobs: &mut [wire::NewJob], caller: &Caller) -> Result<Filled, Status> {
    let mut filled = Filled { sent: Vec::new(), declared_through: None };
    if jobs.is_empty() {
        return Ok(filled);
    }
    let published = group.handle().tasks();
    for (position, job) in jobs.iter_mut().enumerate() {
        check_unset(job)?;
        let is_declared = published.declarations.has(&job.handler);
        if is_declared || job.is_task {
            check_not_of_nodes(&job.handler, &group.context.current_file.borrow())?;
        }
        if !job.is_task {
            filled.declared_through = Some(published.applied);
        }
        if is_declared {
            let sent = job.clone();
            published.declarations.fill(job, caller.principal.queues()).map_err(Status::invalid_argument)?;
            if *job != sent {
                filled.sent.push((position, sent));
            }
        }
    }
    Ok(filled)
}

impl Filled {
    pub(super) fn record_in(self, op: &mut Op) -> Result<(), Status> {
        let Op::Submit(submit) = op else { return Ok(()) };
        submit.declared_through = self.declared_through;
        for (position, mut sent) in self.sent {
            let options = options::options(&mut sent)?;
            let digest = new_job(sent)?.digest(&options);
            submit.jobs[position].1.push(JobOption::Requested(digest));
        }
        Ok(())
    }
}

fn check_unset(job: &wire::NewJob) -> Result<(), Status> {
    let Some(unknown) = job.unset.iter().find(|name| !tasks::OPTIONS.contains(&name.as_str())) else { return Ok(()) };
    Err(Status::invalid_argument(format!("unset has {unknown:.80?}; expected some of {}", tasks::OPTIONS.join(", "))))
}

/// Refuses a task that is named after a program or a webhook of the nodes, which would run its jobs.
pub(super) fn check_not_of_nodes(name: &str, file: &ClusterFile) -> Result<(), Status> {
    if file.handlers.get(name).is_none_or(|handler| handler.external) {
        return Ok(());
    }
    let limit = "but the nodes run a handler of that name; rename one of the two, \
                 and `raftdeck forget` the task if `raftdeck workers` lists it";
    Err(invalid(Invalid { what: Subject::Task, value: format!("{name:?}"), limit: limit.into() }))
}

/// Converts and checks a declaration.
pub(super) fn from_wire(task: wire::Task) -> Result<Task, Status> {
    let mut job = task.job.ok_or_else(|| Status::invalid_argument("a task has no job"))?;
    if job.queue.is_empty() {
        job.queue = DEFAULT_QUEUE.into();
    }
    let refusal =
        |limit: String| invalid(Invalid { what: Subject::Task, value: format!("{:.80?}", job.handler), limit });
    let of_one_job = [
        ("a payload", !job.payload.is_empty()),
        ("a run-at time", job.run_at_ms.is_some()),
        ("an idempotency key", !job.idempotency_key.is_empty()),
        ("a fence", job.fence.is_some()),
        ("a job to retry", job.retry_of > 0),
        ("a job to wait for", job.after.iter().any(|after| after.job > 0)),
    ];
    if let Some((what, _)) = of_one_job.into_iter().find(|(_, is_set)| *is_set) {
        return Err(refusal(format!("but it has {what}, which only a single job can have")));
    }
    // A declared weight is for the jobs that come with a key.
    let key = if job.key.is_empty() && job.weight.is_some() { "any".to_owned() } else { job.key.clone() };
    let example = options::submit(vec![wire::NewJob { key, ..job.clone() }]);
    let checked = example.and_then(|submit| submit.validate().map_err(invalid));
    checked.map_err(|status| refusal(format!("but its {}", status.message())))?;
    Ok(Task {
        handler: job.handler.as_str().into(),
        queue: job.queue.as_str().into(),
        options: job.encode_to_vec().into(),
        arguments: wire::Task { arguments: task.arguments, ..Default::default() }.encode_to_vec().into(),
        is_of_limited_user: false,
    })
}

fn to_wire(Declaration { task, worker, .. }: &Declaration, with_arguments: bool) -> wire::Task {
    let stored = if with_arguments { wire::Task::decode(task.arguments.clone()).ok() } else { None };
    wire::Task {
        job: wire::NewJob::decode(task.options.clone()).ok(),
        arguments: stored.unwrap_or_default().arguments,
        worker: worker.to_string(),
        needs_queue: task.is_of_limited_user,
    }
}

/// Answers `Tasks` for one group, as its leader.
pub(super) async fn in_group(
    group: &Group,
    request: wire::TasksRequest,
    caller: &Caller,
) -> Result<wire::TasksReply, Status> {
    read_barrier(&group.context, 0).await?;
    let own_queues = caller.principal.queues().cloned();
    let page = group.read_jobs(move |jobs, _| {
        let mut reply = wire::TasksReply::default();
        let mut bytes = 0;
        for (key, declared) in jobs.declarations_after(&request.after.into()) {
            if own_queues.as_ref().is_some_and(|own| !own.contains(&declared.task.queue)) {
                continue;
            }
            let mut task = to_wire(declared, request.with_arguments);
            task.needs_queue &= own_queues.is_none();
            bytes += task.encoded_len();
            reply.tasks.push(task);
            if bytes >= PAGE_BYTES {
                reply.next = key.to_string();
                break;
            }
        }
        reply
    });
    page.await.map_err(to_status)
}

/// Returns the groups that have the declarations, beginning with the one that gets a job without a queue.
pub(super) fn groups_to_ask(count: usize) -> impl Iterator<Item = GroupId> {
    let first = group_of_queue(DEFAULT_QUEUE, count);
    std::iter::once(first).chain(GroupSet::all(count).iter().filter(move |group| *group != first))
}

impl Serve for wire::ForgetTaskRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::ForgetTask(ForgetTask { handler: self.handler.into(), queue: self.queue.into() }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::ForgetTaskReply, Status> {
        let Reply::TaskForgotten { changed } = reply else { return Err(unexpected(&reply)) };
        Ok(wire::ForgetTaskReply { changed, index: index.0 })
    }
}

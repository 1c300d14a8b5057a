//! Serves `CheckJobs`, with which an import finds its bad lines before it submits any job.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use raftdeck_cross_group::{Host as _, LEADER_TIMEOUT, LocalGroup as _};
use raftdeck_jobs::Op;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{
    groups::GroupSet,
    operations::Queues,
    wire::{CheckJobsReply, CheckJobsRequest, NewJob, SubmitBulkRequest, call, forward_request::Method},
};
use tonic::Status;

use super::{across::forward::Forwarder, group::Group, operations, options, tasks};
use crate::{
    access::Caller,
    api::call::{peer_error::to_status, read_barrier, scope},
};

/// Lets the leader of each job's group check it, since only that group knows the handlers of its workers.
pub(super) async fn in_all_groups(
    forwarder: &Forwarder,
    request: CheckJobsRequest,
    caller: &Caller,
) -> Result<CheckJobsReply, Status> {
    let mut refusals = Vec::new();
    let mut parts: BTreeMap<GroupId, (Vec<usize>, CheckJobsRequest)> = BTreeMap::new();
    let declarations = forwarder.declarations(caller).await?;
    for (position, job) in request.jobs.into_iter().enumerate() {
        let mut filled = job.clone();
        match declarations.fill(&mut filled, None).and_then(|()| GroupSet::of_new_job(&filled, forwarder.group_count()))
        {
            Ok(groups) => {
                let (positions, part) = parts.entry(groups.iter().next().expect("a job has a group")).or_default();
                positions.push(position);
                part.jobs.push(job);
            }
            Err(why) => refusals.push((position, why)),
        }
    }
    if request.as_bulks {
        let predictions = parts.into_iter().map(async |(group, (positions, part))| {
            let bulk = call::Request::SubmitBulk(SubmitBulkRequest { jobs: part.jobs, session: None });
            let prediction = forwarder.predict(group, caller, &bulk, LEADER_TIMEOUT).await;
            (!matches!(prediction, Ok(Prediction::Ready))).then(|| (positions[0], String::new()))
        });
        refusals.extend(join_all(Vec::from_iter(predictions)).await.into_iter().flatten());
        return Ok(reply_for(refusals.into_iter().min()));
    }
    let reads = parts.iter().map(|(group, (_, part))| forwarder.read_in(*group, Method::CheckJobs, part, caller));
    let replies: Vec<CheckJobsReply> = try_join_all(Vec::from_iter(reads)).await?;
    for ((positions, _), reply) in parts.values().zip(replies) {
        if let Some(position) = reply.position.and_then(|in_part| positions.get(in_part as usize)) {
            refusals.push((*position, reply.refusal));
        }
    }
    Ok(reply_for(refusals.into_iter().min()))
}

/// Checks the jobs of one group, as its leader.
pub(super) async fn in_group(
    group: &Group,
    request: CheckJobsRequest,
    caller: &Caller,
) -> Result<CheckJobsReply, Status> {
    read_barrier(&group.context, 0).await?;
    let mut valid = Vec::new();
    let mut invalid = None;
    for job in request.jobs {
        match submit_of(group, job, caller) {
            Ok(submit) => valid.push(submit),
            Err(status) => {
                invalid = Some((valid.len(), status.message().to_owned()));
                break;
            }
        }
    }
    let unknown = group.query(move |replica| {
        let mut submits = valid.iter().enumerate();
        submits.find_map(|(position, submit)| Some((position, replica.unknown_handler(submit)?.to_string())))
    });
    Ok(reply_for(unknown.await.map_err(to_status)?.or(invalid)))
}

fn submit_of(group: &Group, job: NewJob, caller: &Caller) -> Result<Op, Status> {
    let mut jobs = vec![job];
    tasks::fill_options(group, &mut jobs, caller)?;
    scope::check_queues(Queues::OfNewJobs(&jobs), &caller.principal)?;
    let submit = options::submit(jobs)?;
    operations::validate(group, &submit)?;
    Ok(submit)
}

fn reply_for(refusal: Option<(usize, String)>) -> CheckJobsReply {
    let Some((position, refusal)) = refusal else { return CheckJobsReply::default() };
    CheckJobsReply { position: Some(position as u32), refusal }
}

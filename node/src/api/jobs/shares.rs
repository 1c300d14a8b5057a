//! The `Shares` service. A user's *share* is their quota of memory and jobs. The service lists each user's usage, sets
//! shares, and frees the resources that a user holds.

use std::{cmp::Reverse, time::Duration};

use futures_util::{TryFutureExt as _, future::BoxFuture};
use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::{Free, FreeCursor, Jobs, Op, Reply, ResourceKind, SetShare, Share};
use raftdeck_replica::group::{Applied, audited::outcome_of_jobs};
use raftdeck_shared::{
    cluster::check_name,
    groups::GroupSet,
    wire::{self, shares_server::Shares},
};
use raftdeck_state_machine::{decode, encode};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

use super::{Forwarder, group::Group};
use crate::{
    access::Caller,
    api::call::{
        self, AuditRecord, PendingWrite,
        peer_error::{to_status, unexpected},
        refusal::stopping,
    },
    handle::Proposal,
};

/// How long one `FreeShare` call keeps starting new steps. A client only waits two seconds for a node.
const FREE_TIME_SLICE: Duration = Duration::from_millis(700);
const BACKPRESSURE_PAUSE: Duration = Duration::from_millis(20);

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct SharesService(pub(crate) Forwarder);

#[tonic::async_trait]
impl Shares for SharesService {
    async fn list_shares(&self, request: Request<wire::ListSharesRequest>) -> Answer<wire::ListSharesReply> {
        // Include group 1, so that the client learns of multiple groups even if only one of them holds queues.
        let group = self.group_of(&request, GroupSet::all_with_first)?;
        let id = group.id().0;
        call::read_barrier(&group.context, 0).await?;
        let users =
            group.read_jobs(move |jobs, _| jobs.holders().into_iter().map(|user| usage(jobs, user, id)).collect());
        Ok(Response::new(wire::ListSharesReply { users: users.await.map_err(to_status)? }))
    }

    async fn set_share(&self, request: Request<wire::Share>) -> Answer<wire::SetShareReply> {
        let group = self.group_of(&request, GroupSet::all_with_first)?;
        let caller = Caller::from_request(&request);
        let wire::Share { user, memory_bytes, jobs } = request.into_inner();
        check_user(&user, &caller)?;
        if caller.principal.user().is_some_and(|own| **own == user) {
            return Err(Status::permission_denied(format!("{user} may not change its own share; another admin must")));
        }
        let op = Op::SetShare(SetShare { user: user.as_str().into(), share: Share { memory_bytes, jobs } });
        op.validate().map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
        group.must_lead().map_err(to_status)?;
        let change = wire::ShareChange { user, memory_bytes, jobs, ..Default::default() };
        match propose_audited(group, &caller, op, change).await?.reply {
            Reply::ShareSet(Ok(())) => Ok(Response::new(wire::SetShareReply {})),
            Reply::ShareSet(Err(refusal)) => Err(Status::out_of_range(refusal.to_string())),
            other => Err(unexpected(&other)),
        }
    }

    async fn free_share(&self, request: Request<wire::FreeShareRequest>) -> Answer<wire::FreeShareReply> {
        let group = self.group_of(&request, GroupSet::all)?;
        let caller = Caller::from_request(&request);
        let wire::FreeShareRequest { user, jobs, cursor } = request.into_inner();
        check_user(&user, &caller)?;
        let from = if cursor.is_empty() { Ok(FreeCursor::default()) } else { decode(&cursor) };
        let from =
            from.map_err(|_| Status::invalid_argument("cursor is malformed, expected that of the last reply"))?;
        let first = Free { user: user.as_str().into(), terminates_jobs: jobs, from };
        group.must_lead().map_err(to_status)?;
        let change = wire::ShareChange { user, frees_keys: true, frees_jobs: jobs, ..Default::default() };
        free(group, &caller, first, change).await.map(Response::new)
    }
}

impl SharesService {
    /// Returns the group that serves a request. `groups` maps the number of groups to the groups that the call covers.
    fn group_of<T>(&self, request: &Request<T>, groups: fn(usize) -> GroupSet) -> Result<&Group, Status> {
        let router = &self.0.router;
        Ok(router.for_groups(request, groups(router.count()))?)
    }
}

/// Checks that the cluster has named users, and that `user` is a valid name.
fn check_user(user: &str, caller: &Caller) -> Result<(), Status> {
    if caller.principal.user().is_none() {
        return Err(Status::out_of_range("shares need a cluster with TLS; without it, callers have no names"));
    }
    // Do not echo the name, which might be a token pasted in the wrong place.
    check_name("user", user)
        .map_err(|_| Status::invalid_argument("expected a user name of 1 to 64 characters: a-z A-Z 0-9 . _ -"))
}

/// Proposes an operation, and records `change` in the audit log.
fn propose_audited<'a>(
    group: &'a Group,
    caller: &'a Caller,
    op: Op,
    change: wire::ShareChange,
) -> BoxFuture<'a, Result<Applied, Status>> {
    Box::pin(async move {
        let context = &group.context;
        let mut record =
            AuditRecord::new(context, caller, wire::OperatorRequest { share: Some(change), ..Default::default() });
        let proposal = Proposal { audit: Some(record.replicate(context)), ..Proposal::of(op) };
        PendingWrite::begin(context, caller, 0, Some(record))?
            .run(context, group.propose(proposal).map_err(to_status), outcome_of_jobs)
            .await
    })
}

/// Frees a user's resources in steps, for up to `FREE_TIME_SLICE`. Pauses while the state database is behind. The first
/// step records `change` in the audit log.
fn free<'a>(
    group: &'a Group,
    caller: &'a Caller,
    mut step: Free,
    change: wire::ShareChange,
) -> BoxFuture<'a, Result<wire::FreeShareReply, Status>> {
    Box::pin(async move {
        let mut unrecorded = Some(change);
        let end = Instant::now() + FREE_TIME_SLICE;
        let mut sum = wire::FreeShareReply::default();
        while Instant::now() < end {
            if !group.handle().query(|replica, _| replica.has_room_for_bulk_step()).await.map_err(|_| stopping())? {
                sleep(BACKPRESSURE_PAUSE).await;
                continue;
            }
            let op = Op::Free(step.clone());
            let applied = match unrecorded.take() {
                Some(change) => propose_audited(group, caller, op, change).await,
                None => group.propose_own(op).await.map_err(to_status),
            };
            let freed = match applied.map(|applied| applied.reply) {
                Ok(Reply::Freed(freed)) => freed,
                Ok(other) => return Err(unexpected(&other)),
                // Report the progress so far, since an error would imply none. The next call will hit the error again.
                Err(_) if sum.keys + sum.jobs > 0 => break,
                Err(status) => return Err(status),
            };
            sum.keys += freed.keys;
            sum.jobs += freed.jobs;
            let Some(next) = freed.next else { return Ok(sum) };
            step.from = next;
        }
        Ok(wire::FreeShareReply { cursor: encode(&step.from, 16).into(), ..sum })
    })
}

fn usage(jobs: &Jobs, user: &str, group: u64) -> wire::ShareUsage {
    let share = jobs.share(user);
    let usage = jobs.usage(user);
    let mut holdings = Vec::from(ResourceKind::ALL.map(|holding| wire::ShareHolding {
        kind: holding.as_str().into(),
        count: usage.of(holding).count,
        memory_bytes: usage.of(holding).bytes,
    }));
    holdings.retain(|holding| holding.count > 0);
    holdings.sort_by_key(|holding| Reverse(holding.memory_bytes));
    wire::ShareUsage {
        share: Some(wire::Share { user: user.into(), memory_bytes: share.memory_bytes, jobs: share.jobs }),
        group,
        memory_bytes: usage.bytes(),
        jobs: usage.of(ResourceKind::Jobs).count,
        holdings,
    }
}

//! Operations for which the leader reads first: retries, and submits that name parents or a lock. `node/jobs/src/leader/lookup.rs` and
//! `node/jobs/src/ops/submit_checked.rs` decide what follows from the readings.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use raftdeck_jobs::{
    JobId, JobState, LockReading, Lookup, Op, Parcel, Parent, Parents, Reply, Resume, SubmitChecked, SubmitWith,
};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Applied;
use tonic::{Code, Status};

use super::{
    across::{inquiry::Inquiry, outbox},
    leader::Leader,
    operations::Details,
};
use crate::{access::Caller, handle::Proposal};

/// Most parents that are looked up while the replica waits.
const LOOKUPS_MAX: usize = 256;

/// Time for another group to answer. A client waits two seconds for a node.
pub(super) const OTHER_GROUP_MAX: Duration = Duration::from_secs(1);

impl Leader {
    /// Whether the leader reads something before it proposes this operation.
    pub(super) fn reads_first(&self, op: &Op) -> bool {
        match op {
            Op::Retry(_) => true,
            Op::SubmitWith(submit) => submit.needs_check(),
            Op::SetSchedule(_) | Op::SetScheduleWith(_) => self.group.group_count() > 2,
            _ => false,
        }
    }

    /// Executes such an operation, and reads again if a reading is outdated. The caller sets the time limit.
    pub(super) async fn read_and_propose(
        &self,
        proposal: Proposal,
        mut details: Details,
        caller: &Caller,
    ) -> Result<Applied, Status> {
        loop {
            let applied = match &proposal.op {
                Op::Retry(retry) => {
                    self.retry_checked(&self.group.look_up(retry.job).await?, details, &proposal).await?
                }
                Op::SubmitWith(submit) => self.submit_checked(submit, &proposal, caller).await?,
                Op::SetSchedule(set) | Op::SetScheduleWith(set) => {
                    self.set_unique_schedule(&set.name, &proposal).await?
                }
                _ => self.group.propose(proposal.clone()).await?,
            };
            if !applied.reply.is_outdated() {
                return Ok(applied);
            }
            // The job had finished. If it is blocked now, another retry was first.
            details.keep_waiting = true;
        }
    }

    pub(super) async fn retry_checked(
        &self,
        lookup: &Lookup,
        details: Details,
        proposal: &Proposal,
    ) -> Result<Applied, Status> {
        let force = details.force;
        let op = if details.keep_waiting && !force { lookup.retry_unless_blocked() } else { lookup.retry() };
        if let Op::Requeue(requeue) = &op {
            let parents = self.read_parents(requeue.job.options.parents().collect()).await?;
            let would_overtake = requeue.job.cancelled_by().is_some() || requeue.job.state == JobState::Blocked;
            let op = Op::Resume(Resume { requeue: requeue.clone(), parents, force });
            match self.group.propose(Proposal { op, ..proposal.clone() }).await {
                // A member is older. The retry works as it did in that release, unless the job would overtake a parent.
                Err(status) if status.code() == Code::Unimplemented && (force || !would_overtake) => {}
                applied => return applied,
            }
        }
        self.group.propose(Proposal { op, ..proposal.clone() }).await
    }

    async fn submit_checked(
        &self,
        submit: &SubmitWith,
        proposal: &Proposal,
        caller: &Caller,
    ) -> Result<Applied, Status> {
        let mut checked = self.check(submit).await?;
        if caller.principal.queues().is_some() {
            checked.submit.withhold(&self.unreadable(submit.parents(), caller).await);
        }
        let has_lock = checked.lock.is_some();
        let live = checked.parents.states.iter().filter(|(_, parent)| **parent == Parent::Live).map(|(id, _)| *id);
        let live = Vec::from_iter(live.filter(|id| id.group() != self.group.id().0));
        let applied = match self.group.propose(Proposal { op: Op::SubmitChecked(checked), ..proposal.clone() }).await {
            // A member is older. The submit works as it did in that release.
            Err(status) if status.code() == Code::Unimplemented && !has_lock => {
                self.group.propose(proposal.clone()).await?
            }
            applied => applied?,
        };
        if !live.is_empty() && matches!(applied.reply, Reply::Submitted(Ok(_))) {
            self.watch_now(live).await;
        }
        Ok(applied)
    }

    /// The jobs that a user with limited queues may not read. One whose group does not answer counts among them.
    async fn unreadable(&self, jobs: BTreeSet<JobId>, caller: &Caller) -> BTreeSet<JobId> {
        let hidden = async |job: JobId| {
            let group = if self.group.group_count() == 1 { self.group.id() } else { GroupId(job.group()) };
            let is_readable = match group == self.group.id() {
                true => self
                    .group
                    .look_up(job)
                    .await
                    .is_ok_and(|found| found.job().is_some_and(|job| caller.principal.may_use(&job.queue))),
                false => self
                    .forwarder
                    .client_of(group, Some(caller), false)
                    .get(job, 0, self.group.limit(OTHER_GROUP_MAX))
                    .await
                    .is_ok(),
            };
            (!is_readable).then_some(job)
        };
        join_all(Vec::from_iter(jobs.into_iter().map(hidden))).await.into_iter().flatten().collect()
    }

    /// Sends watches ahead of the outbox. If this group fails after the reply, the parents may be deleted before it is back.
    async fn watch_now(&self, parents: Vec<JobId>) {
        let watches =
            self.group.read_jobs(move |jobs, _| Vec::from_iter(parents.iter().filter_map(|id| jobs.watch(*id)))).await;
        let watches = watches.unwrap_or_default();
        let parcels = watches.chunk_by(|a, b| a.to() == b.to()).flat_map(|same| same.chunks(LOOKUPS_MAX));
        let send = async |watches: &[raftdeck_jobs::Message]| {
            outbox::send_parcel(
                &self.forwarder,
                GroupId(watches[0].to()),
                &Parcel::Reminders(watches.to_vec()),
                self.group.limit(OTHER_GROUP_MAX) / 2,
            )
            .await
        };
        join_all(Vec::from_iter(parcels.map(send))).await;
    }

    /// Reads the parents and the lock of a submit.
    pub(super) async fn check(&self, submit: &SubmitWith) -> Result<SubmitChecked, Status> {
        let parents = self.read_parents(submit.parents()).await?;
        Ok(SubmitChecked { submit: submit.clone(), parents, lock: self.read_lock(submit).await? })
    }

    async fn read_parents(&self, ids: BTreeSet<JobId>) -> Result<Parents, Status> {
        self.group.must_lead()?;
        let ids = Vec::from_iter(ids);
        let reads = ids.chunk_by(|a, b| a.group() == b.group()).map(|same| self.parents_anywhere(same));
        let mut parents = Parents::default();
        parents.extend(join_all(Vec::from_iter(reads)).await.into_iter().collect::<Result<Vec<_>, _>>()?);
        Ok(parents)
    }

    /// Reads parents that are in one group. Returns none if that is another group, and it does not answer.
    async fn parents_anywhere(&self, ids: &[JobId]) -> Result<Parents, Status> {
        let group = GroupId(ids[0].group());
        if self.group.group_count() == 1 || group == self.group.id() {
            return self.parents(ids).await;
        }
        Ok(self
            .forwarder
            .inquire(group, None, &Inquiry::Parents(ids.to_vec()), self.group.limit(OTHER_GROUP_MAX))
            .await
            .unwrap_or_default())
    }

    /// Reads parents in this group.
    pub(super) async fn parents(&self, ids: &[JobId]) -> Result<Parents, Status> {
        let mut parents = Parents::default();
        for ids in ids.chunks(LOOKUPS_MAX).map(<[JobId]>::to_vec) {
            let lookups = self
                .group
                .read_jobs(move |jobs, applied| ids.iter().map(|id| jobs.look_up_parent(*id, applied)).collect());
            let lookups = self.group.completed(lookups.await?).await?;
            parents.extend([Parents::from_iter(&lookups)]);
        }
        Ok(parents)
    }

    /// Asks group 1 for the lock of a fence, unless this group has it.
    async fn read_lock(&self, submit: &SubmitWith) -> Result<Option<LockReading>, Status> {
        let Some((lock, token)) = submit.fences().pop_first().filter(|_| self.group.group_count() > 1) else {
            return Ok(None);
        };
        let own = lock.clone();
        let query =
            self.group.read_machine(move |machine| (machine.service().keys.holds_lock(&own, token), machine.applied()));
        let (false, index) = query.await? else { return Ok(None) };
        let inquiry = Inquiry::Lock { lock: lock.clone(), token };
        let oldest: Option<i64> =
            match self.forwarder.inquire(GroupId::FIRST, None, &inquiry, self.group.limit(OTHER_GROUP_MAX)).await {
                Err(status) if status.code() == Code::Unimplemented => None, // Its leader is older.
                oldest => oldest?,
            };
        Ok(oldest.map(|oldest| LockReading { oldest, index }))
    }
}

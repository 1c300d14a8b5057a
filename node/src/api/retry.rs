//! Retries. The record of a finished job may be in the state database alone, so the leader reads it and proposes it with the retry:
//! see `node/jobs/src/ops/requeue.rs`.

use raftdeck_jobs::{Job, JobId, JobState, Op, Reply, Requeue, Retry, RetryRefusal, SessionCall};
use raftdeck_raft::RoleKind;
use tonic::Status;

use super::{refusal::stopping, service::JobsService};
use crate::{
    group::Applied,
    handle::{Ask, RequestError},
};

impl JobsService {
    /// Retries a job, and reads its record again if it changed meanwhile. The caller sets the time limit.
    pub(super) async fn retry(&self, retry: Retry, session: Option<SessionCall>) -> Result<Applied, Status> {
        loop {
            let requeue = self.read_failed(retry.job).await?;
            let op = requeue.map_or_else(|| Op::Retry(retry.clone()), Op::Requeue);
            let applied = self.handle().request(Ask { op, session, wait: None, user: None }).await;
            let applied = applied.map_err(|error: RequestError| self.status(&error))?;
            if !matches!(applied.reply, Reply::Retried(Err(RetryRefusal::Outdated { .. }))) {
                return Ok(applied);
            }
        }
    }

    /// The record of a job that was cancelled or discarded. `None` for any other job, and if this node does not lead: the
    /// replica then gives the answer.
    async fn read_failed(&self, id: JobId) -> Result<Option<Requeue>, Status> {
        let look = self.handle().look(move |replica, _| {
            let (machine, jobs) = (replica.machine(), &replica.machine().service().jobs);
            let is_stored = replica.raft().role() == RoleKind::Leader && !jobs.withdrawn().contains(&id);
            (jobs.job(id).cloned(), is_stored, jobs.deleted().to_vec(), jobs.read_at(machine.applied()))
        });
        let (held, is_stored, deleted, read) = look.await.map_err(|_| stopping())?;
        let job = match held {
            None if is_stored => self.read_state_db(move |conn, store| store.job(conn, id)).await?,
            held => held,
        };
        let has_failed = |job: &Job| matches!(job.state, JobState::Cancelled | JobState::Discarded);
        let job = job.filter(|job| has_failed(job) && !deleted.iter().any(|deleted| deleted.contains(job)));
        Ok(job.map(|job| Requeue { job: Box::new(job), read }))
    }
}

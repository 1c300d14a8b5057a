//! Worker registration, progress reports and the worker list.

use std::collections::BTreeMap;

use raftdeck_jobs::{Op, Quiet, Register, Reply, Report, ReportRefusal, Worker, WorkerRefusal};
use raftdeck_raft::Index;
use raftdeck_shared::wire;
use raftdeck_state_machine::Skipped;
use tonic::Status;

use super::{
    convert::lease,
    group::Group,
    operations::{Details, Serve},
};
use crate::api::call::{peer_error::unexpected, refusal::stopping};

/// Maximum number of workers listed. With the limit on handlers per worker below, this keeps the list in one message.
const LISTED_MAX: usize = 1000;
const HANDLERS_LISTED_MAX: usize = 20;

impl Serve for wire::RegisterRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Register(Register {
            worker: self.worker.into(),
            handlers: self.handlers.into_iter().map(Into::into).collect(),
            labels: self
                .labels
                .into_iter()
                .map(|label| (label.name.into(), label.capacity))
                .collect::<BTreeMap<_, _>>(),
            stopping: self.stopping,
            tasks: self.tasks.into_iter().map(super::tasks::from_wire).collect::<Result<_, _>>()?,
        }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::WorkerReply, Status> {
        match reply {
            Reply::Worker(Ok(quiet)) => Ok(wire::WorkerReply { quiet, index: index.0 }),
            Reply::Worker(Err(refusal @ WorkerRefusal::Unknown(_))) => Err(Status::not_found(refusal.to_string())),
            Reply::Worker(Err(refusal)) => Err(Status::out_of_range(refusal.to_string())),
            other => Err(unexpected(&other)),
        }
    }
}

impl Serve for wire::QuietRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Quiet(Quiet { worker: self.worker.into(), quiet: self.quiet }))
    }

    fn to_reply(details: Details, index: Index, reply: Reply) -> Result<wire::WorkerReply, Status> {
        wire::RegisterRequest::to_reply(details, index, reply)
    }
}

impl Serve for wire::ReportRequest {
    fn into_op(self) -> Result<Op, Status> {
        Ok(Op::Report(Report {
            lease: lease(self.lease)?,
            progress: super::convert::progress(self.progress.unwrap_or_default()),
        }))
    }

    fn to_reply(_: Details, index: Index, reply: Reply) -> Result<wire::ReportReply, Status> {
        match reply {
            Reply::Reported(Ok(())) => Ok(wire::ReportReply { index: index.0 }),
            Reply::Reported(Err(ReportRefusal::Lease(refusal))) => Err(Status::not_found(refusal.to_string())),
            Reply::Reported(Err(refusal)) => Err(Status::out_of_range(refusal.to_string())),
            other => Err(unexpected(&other)),
        }
    }
}

impl Group {
    pub(super) async fn read_workers(&self, request: wire::WorkersRequest) -> Result<wire::WorkersReply, Status> {
        crate::api::call::read_barrier(&self.context, request.min_index).await?;
        let query = self.handle().query(move |replica, _| {
            let workers = replica.machine().service().jobs.workers();
            // Omit workers that are stopping and have no running jobs left.
            let alive = workers.filter(|(_, worker, running)| *running > 0 || !worker.stopping);
            let skipped = replica.machine().skipped().unwrap_or_default();
            wire::WorkersReply {
                workers: alive.take(LISTED_MAX).map(|worker| to_wire(worker, skipped)).collect(),
                applied: replica.machine().applied(),
            }
        });
        query.await.map_err(|_| stopping())
    }
}

/// Converts a worker and its number of running jobs to a row of the worker list.
fn to_wire((name, worker, running): (&str, &Worker, u32), skipped: Skipped) -> wire::Worker {
    let labels =
        worker.labels.iter().map(|(name, capacity)| wire::Label { name: name.to_string(), capacity: *capacity });
    wire::Worker {
        name: name.into(),
        handlers: worker.handlers.iter().take(HANDLERS_LISTED_MAX).map(ToString::to_string).collect(),
        labels: labels.collect(),
        quiet: worker.quiet,
        stopping: worker.stopping,
        running,
        seen_at_ms: skipped.to_log(worker.seen_ms).0,
    }
}

//! Register: a worker announces its handlers and labels. It renews the registration periodically while it runs.

use std::collections::BTreeMap;

use raftdeck_state_machine::{At, Tracked};
use raftdeck_types::{
    Name, SteadyTime, Subject,
    validation::{Invalid, at_least_one, at_most, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    limits::{HANDLER_TTL_MS, HANDLERS_MAX, LABELS_MAX, NAMES_MAX, WORKERS_MAX},
    state::{
        Jobs,
        ledger::{Ledger, ResourceKind, user_of_worker},
        workers::{HandlerTable, Worker, list_bytes},
    },
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    pub worker: Name,
    pub handlers: Vec<Name>,
    /// The worker's labels, each with its capacity. A capacity of 0 means unlimited.
    pub labels: BTreeMap<Name, u32>,
    /// The worker is shutting down. Any long poll that it has left behind must not get a job.
    pub stopping: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WorkerRefusal {
    #[error("there is no registered worker {0:?}")]
    Unknown(Name),
    #[error("number of workers would be {0}, the limit is {WORKERS_MAX}")]
    TooManyWorkers(usize),
    #[error("number of handlers would be {0}, the limit is {HANDLERS_MAX}")]
    TooManyHandlers(usize),
}

impl JobOp for Register {
    /// Whether the worker is quiet, i.e. has been told to take no new jobs.
    type Reply = Result<bool, WorkerRefusal>;

    fn describe(&self) -> String {
        format!("register worker {}", self.worker)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::WorkerName, &self.worker)?;
        at_least_one(Subject::ListOfHandlers, self.handlers.len())?;
        at_most(Subject::ListOfHandlers, self.handlers.len(), NAMES_MAX, " names")?;
        at_most(Subject::ListOfLabels, self.labels.len(), LABELS_MAX, " labels")?;
        self.handlers.iter().try_for_each(|handler| name(Subject::HandlerName, handler))?;
        self.labels.keys().try_for_each(|label| name(Subject::Label, label))
    }

    fn weight_bytes(&self) -> usize {
        self.handlers.iter().chain(self.labels.keys()).chain([&self.worker]).map(|name| 4 + name.len()).sum()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        let before = jobs.workers.table.get(&self.worker);
        if before.is_none() && jobs.workers.table.len() >= WORKERS_MAX {
            return Err(WorkerRefusal::TooManyWorkers(WORKERS_MAX + 1));
        }
        // Re-registering keeps a worker quiet, unless it has stopped and is now starting again.
        let quiet = before.is_some_and(|before| before.quiet && !before.stopping);
        let seen_ms = jobs.skipped.to_steady(at.now);
        // New handlers are only charged to the worker's user if that user has a quota ("share").
        let payer = user_of_worker(&self.worker).filter(|user| jobs.ledger.shares.get(*user).is_some()).map(Name::from);
        add_handlers(&mut jobs.workers.handlers, &self.handlers, seen_ms, payer.as_ref(), &mut jobs.ledger)?;
        let Register { worker, handlers, labels, stopping } = self.clone();
        jobs.workers.insert(worker, Worker { handlers, labels, quiet, stopping, seen_ms }, &mut jobs.ledger);
        Ok(quiet)
    }
}

impl Register {
    /// Returns whether this registration needs more memory than the one that it replaces.
    pub(crate) fn grows(&self, jobs: &Jobs) -> bool {
        let Some(before) = jobs.workers.table.get(&self.worker) else { return true };
        list_bytes(&self.handlers, &self.labels) > list_bytes(&before.handlers, &before.labels)
    }
}

/// Records a worker's handlers. If the table is full, first evicts handlers that have had no worker for a long time.
fn add_handlers(
    known: &mut Tracked<HandlerTable>,
    names: &[Name],
    now: SteadyTime,
    payer: Option<&Name>,
    ledger: &mut Ledger,
) -> Result<(), WorkerRefusal> {
    let size =
        |known: &Tracked<HandlerTable>| known.len() + names.iter().filter(|name| known.get(*name).is_none()).count();
    if size(known) > HANDLERS_MAX {
        let old = known.iter().filter(|(_, seen_ms)| now - **seen_ms > HANDLER_TTL_MS);
        for name in Vec::from_iter(old.map(|(name, _)| name.clone())) {
            known.remove(&name);
            ledger.refund(ResourceKind::RegisteredHandlers, &name);
        }
    }
    if size(known) > HANDLERS_MAX {
        return Err(WorkerRefusal::TooManyHandlers(size(known)));
    }
    for name in names {
        if known.get(name).is_none() {
            ledger.charge(payer, ResourceKind::RegisteredHandlers, name, name.len());
        }
        known.insert(name.clone(), now);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::tests::*;

    fn register(log: &mut TestLog, worker: &str, gpus: u32) -> Reply {
        let labels = [("gpu".into(), gpus)].into();
        log.apply(Op::Register(Register { worker: worker.into(), handlers: vec!["h".into()], labels, stopping: false }))
    }

    #[test]
    fn a_worker_gets_jobs_that_need_a_label_up_to_its_capacity() {
        let mut log = TestLog::new();
        for _ in 0..3 {
            log.submit_with(job(), vec![JobOption::Needs("gpu".into())]).unwrap();
        }
        assert_eq!(log.claim_from(&[], &["h"], 9), []);
        register(&mut log, "w1", 2);
        log.submit(job());
        let claimed = log.claim_from(&[], &["h"], 9);
        assert_eq!(claimed.iter().map(|job| job.id.0).collect::<Vec<_>>(), [1, 2, 4]);
        log.ack(Lease { job: claimed[0].id, token: claimed[0].token }, "").unwrap();
        assert_eq!(log.claim().job, JobId(3));
    }

    #[test]
    fn silent_workers_make_room_for_new_ones() {
        let mut log = TestLog::new();
        (0..WORKERS_MAX).for_each(|number| drop(register(&mut log, &format!("w{number}"), 0)));
        let refusal = register(&mut log, "new", 0).refusal();
        assert_eq!(refusal.unwrap(), "number of workers would be 10001, the limit is 10000");
        log.wait(WORKER_TTL_MS.0).tick();
        assert_eq!(register(&mut log, "new", 0), Reply::Worker(Ok(false)));
        assert_eq!(log.jobs().workers().count(), 1);
    }
}

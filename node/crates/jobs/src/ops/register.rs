//! Register: a worker announces its handlers, tasks and labels. It renews the registration periodically while it runs.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_state_machine::At;
use raftdeck_types::{
    Name, SteadyTime, Subject,
    validation::{Invalid, at_least_one, at_most, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    limits::{
        HANDLER_TTL_MS, HANDLERS_MAX, LABELS_MAX, NAMES_MAX, TASK_BYTES_MAX, TASKS_MAX, WORKER_TASKS_BYTES_MAX,
        WORKERS_MAX,
    },
    state::{
        Jobs,
        ledger::ResourceKind,
        tasks::Task,
        workers::{Worker, list_bytes},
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
    /// The codec encodes these as a separate field.
    #[serde(skip)]
    pub tasks: Vec<Task>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WorkerRefusal {
    #[error("there is no registered worker {0:?}")]
    Unknown(Name),
    #[error("number of workers would be {0}, the limit is {WORKERS_MAX}")]
    TooManyWorkers(usize),
    #[error("number of handlers would be {0}, the limit is {HANDLERS_MAX}")]
    TooManyHandlers(usize),
    #[error("number of declared tasks would be {0}, the limit is {TASKS_MAX}; `raftdeck forget` deletes old ones")]
    TooManyTasks(usize),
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
        self.labels.keys().try_for_each(|label| name(Subject::Label, label))?;
        self.validate_tasks()
    }

    fn weight_bytes(&self) -> usize {
        let names = self.handlers.iter().chain(self.labels.keys()).chain([&self.worker]);
        names.map(|name| 4 + name.len()).sum::<usize>() + self.task_bytes()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        let before = jobs.workers.table.get(&self.worker);
        if before.is_none() && jobs.workers.table.len() >= WORKERS_MAX {
            return Err(WorkerRefusal::TooManyWorkers(WORKERS_MAX + 1));
        }
        // Re-registering keeps a worker quiet, unless it has stopped and is now starting again.
        let quiet = before.is_some_and(|before| before.quiet && !before.stopping);
        let has_just_started = before.is_none_or(|before| before.stopping);
        let seen_ms = jobs.skipped.to_steady(at.now);
        self.make_room(jobs, seen_ms)?;

        let Register { worker, handlers, labels, stopping, tasks } = self;
        let payer = jobs.payer_of_registration(worker);
        for name in handlers {
            if !jobs.has_handler(name) {
                jobs.ledger.charge(payer.as_ref(), ResourceKind::RegisteredHandlers, name, name.len());
            }
            jobs.workers.handlers.insert(name.clone(), seen_ms);
        }
        if !stopping {
            tasks.iter().for_each(|task| jobs.declare(task, worker, has_just_started, at));
            self.record_queues(jobs);
        }
        let row = Worker { handlers: handlers.clone(), labels: labels.clone(), quiet, stopping: *stopping, seen_ms };
        jobs.workers.insert(worker.clone(), row, &mut jobs.ledger);
        Ok(quiet)
    }
}

impl Register {
    /// Returns whether this registration needs more memory than the one that it replaces.
    pub(crate) fn grows(&self, jobs: &Jobs) -> bool {
        let Some(before) = jobs.workers.table.get(&self.worker) else { return true };
        list_bytes(&self.handlers, &self.labels) > list_bytes(&before.handlers, &before.labels)
            || self.new_tasks(jobs) > 0
    }

    fn validate_tasks(&self) -> Result<(), Invalid> {
        let mut undeclared = BTreeSet::from_iter(&self.handlers);
        for task in &self.tasks {
            let invalid = |limit: String| Invalid { what: Subject::Task, value: format!("{:?}", task.handler), limit };
            if !undeclared.remove(&task.handler) {
                return Err(invalid("expected one of the worker's handlers, and each only once".into()));
            }
            if task.bytes() > TASK_BYTES_MAX {
                return Err(invalid(format!("which has {} bytes; the limit is {TASK_BYTES_MAX}", task.bytes())));
            }
        }
        at_most(Subject::SumOfTasks, self.task_bytes(), WORKER_TASKS_BYTES_MAX, " bytes")
    }

    fn task_bytes(&self) -> usize {
        self.tasks.iter().map(Task::bytes).sum()
    }

    fn new_tasks(&self, jobs: &Jobs) -> usize {
        self.tasks.iter().filter(|task| jobs.tasks.get(&task.key()).is_none()).count()
    }

    /// If a table would be full, evicts the handlers and tasks that have had no worker for a long time.
    fn make_room(&self, jobs: &mut Jobs, now: SteadyTime) -> Result<(), WorkerRefusal> {
        if self.check_room(jobs).is_ok() {
            return Ok(());
        }
        let old = jobs.workers.handlers.iter().filter(|(_, seen_ms)| now - **seen_ms > HANDLER_TTL_MS);
        for name in Vec::from_iter(old.map(|(name, _)| name.clone())) {
            jobs.forget_handler(&name);
        }
        self.check_room(jobs)
    }

    fn check_room(&self, jobs: &Jobs) -> Result<(), WorkerRefusal> {
        let handlers =
            jobs.workers.handlers.len() + self.handlers.iter().filter(|name| !jobs.has_handler(name)).count();
        if handlers > HANDLERS_MAX {
            return Err(WorkerRefusal::TooManyHandlers(handlers));
        }
        let tasks = jobs.tasks.len() + self.new_tasks(jobs);
        if tasks > TASKS_MAX {
            return Err(WorkerRefusal::TooManyTasks(tasks));
        }
        Ok(())
    }

    fn record_queues(&self, jobs: &mut Jobs) {
        let queues = BTreeMap::from_iter(self.tasks.iter().map(|task| (task.handler.clone(), task.queue.clone())));
        let table = &mut jobs.workers.task_queues;
        if queues.is_empty() {
            table.remove(&self.worker);
        } else if table.get(&self.worker) != Some(&queues) {
            table.insert(self.worker.clone(), queues);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::*;

    fn register(log: &mut TestLog, worker: &str, gpus: u32) -> Reply {
        let labels = [("gpu".into(), gpus)].into();
        log.apply(Op::Register(Register {
            worker: worker.into(),
            handlers: vec!["h".into()],
            labels,
            ..Register::default()
        }))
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

//! The part of the reference model that covers workers and their reports.

use super::{
    model::{Model, ModelJob},
    *,
};

impl ModelJob {
    pub(super) fn progress(&self) -> Progress {
        if let Some(JobOption::Progress(progress)) = self.options.last() {
            (**progress).clone()
        } else {
            Progress::default()
        }
    }

    fn lease_holder(&self, lease: Lease) -> Option<&Name> {
        self.lease.as_ref().filter(|live| (self.id, live.token) == (lease.job, lease.token)).map(|live| &live.worker)
    }
}

impl Model {
    pub(super) fn register(&mut self, new: &Register) -> bool {
        let quiet = self.workers.iter().any(|(old, quiet, _)| old.worker == new.worker && *quiet && !old.stopping);
        self.workers.retain(|(old, _, _)| old.worker != new.worker);
        self.workers.push((new.clone(), quiet, self.now_ms + WORKER_TTL_MS.0));
        if !new.stopping {
            self.tasks.extend(new.tasks.iter().map(|task| (task.handler.clone(), task.queue.clone())));
        }
        quiet
    }

    pub(super) fn forget_task(&mut self, ForgetTask { handler, queue }: &ForgetTask) -> bool {
        self.tasks.remove(&(handler.clone(), queue.clone()))
    }

    pub(super) fn is_of_declared_queue(&self, claim: &Claim, row: &ModelJob) -> bool {
        let registrations = self.workers.iter().filter(|(known, _, _)| known.worker == claim.worker);
        let declared =
            registrations.flat_map(|(known, _, _)| &known.tasks).find(|task| task.handler == row.new.handler);
        let names_queues = !claim.queues.is_empty() && !claim.terms.as_declared;
        names_queues || declared.is_none_or(|task| task.queue == row.new.queue)
    }

    pub(super) fn quiet(&mut self, Quiet { worker, quiet }: &Quiet) -> Result<bool, WorkerRefusal> {
        let known = self.workers.iter_mut().find(|(known, _, _)| known.worker == worker && !known.stopping);
        known.ok_or(WorkerRefusal::Unknown(worker.clone()))?.1 = *quiet;
        Ok(*quiet)
    }

    pub(super) fn any_holder_is_quiet(&self, leases: &[Lease]) -> bool {
        let mut workers = leases.iter().filter_map(|lease| self.jobs.iter().find_map(|row| row.lease_holder(*lease)));
        workers.any(|worker| self.workers.iter().any(|(known, quiet, _)| known.worker == worker && *quiet))
    }

    pub(super) fn can_run(&self, worker: &str, row: &ModelJob) -> bool {
        let (known, quiet, _) =
            self.workers.iter().find(|(known, _, _)| known.worker == worker).cloned().unwrap_or_default();
        let is_met = |option: &JobOption| {
            let JobOption::Needs(label) = option else { return true };
            let running = self.jobs.iter().filter(|row| row.lease.as_ref().is_some_and(|lease| lease.worker == worker));
            let used = running.filter(|row| row.options.contains(option)).count();
            known.labels.get(label).is_some_and(|capacity| *capacity == 0 || used < *capacity as usize)
        };
        !quiet && !known.stopping && row.options.iter().all(is_met)
    }

    pub(super) fn report(&mut self, Report { lease, progress: new }: &Report) -> Result<(), ReportRefusal> {
        let Some(row) = self.jobs.iter_mut().find(|row| row.lease_holder(*lease).is_some()) else {
            return Err(self.refusal(lease.job, lease.token).into());
        };
        let mut progress = row.progress();
        progress.steps.extend(new.steps.clone());
        row.options.retain(|option| !matches!(option, JobOption::Progress(_)));
        row.options.push(JobOption::Progress(Box::new(progress)));
        Ok(())
    }
}

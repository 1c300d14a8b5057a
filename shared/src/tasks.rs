//! Fills in the options that a submit leaves out, from the tasks that workers have declared.
//!
//! A node does this before it proposes a job. Whoever must know a job's group in advance does the same with a copy.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_types::{Name, partitions};

use crate::{
    plain::shown,
    wire::{NewJob, Task, call::Request},
};

pub const DEFAULT_QUEUE: &str = "default";

/// The delay of a job whose arguments do not fit, for a cluster that is too old to choose one.
pub const MISFIT_DELAY_MS: u64 = 5_000;

/// The fields of [`NewJob`] that a task can declare, besides its queue.
pub const OPTIONS: [&str; 14] = [
    "priority",
    "delay_ms",
    "max_attempts",
    "timeout_ms",
    "retry_delay_ms",
    "unique",
    "after",
    "events",
    "key",
    "weight",
    "expires_ms",
    "needs",
    "batch",
    "suspended",
];

/// The declared tasks, by name. Each has its queue spelled out.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Declarations(BTreeMap<String, Vec<Declared>>);

#[derive(Clone, Debug, PartialEq)]
struct Declared {
    job: NewJob,
    /// A user who is limited to some queues must not draw the jobs of all others into them.
    is_of_limited_user: bool,
}

impl FromIterator<Task> for Declarations {
    fn from_iter<I: IntoIterator<Item = Task>>(tasks: I) -> Declarations {
        let mut by_name: BTreeMap<String, Vec<Declared>> = BTreeMap::new();
        for task in tasks {
            let job = task.job.unwrap_or_default();
            by_name
                .entry(job.handler.clone())
                .or_default()
                .push(Declared { job, is_of_limited_user: task.needs_queue });
        }
        Declarations(by_name)
    }
}

impl Declarations {
    #[must_use]
    pub fn has(&self, handler: &str) -> bool {
        self.0.contains_key(handler)
    }

    /// Fills in what a job leaves out. `own_queues` are those to which its submitter is limited.
    ///
    /// # Errors
    /// The job does not say which of several tasks it is meant for.
    pub fn fill(&self, job: &mut NewJob, own_queues: Option<&BTreeSet<Name>>) -> Result<(), String> {
        if let Some(declared) = self.find(job, own_queues)? {
            fill_from(job, declared);
        }
        Ok(())
    }

    /// Returns the request as a node will propose it, unless the node refuses it.
    #[must_use]
    pub fn filled(&self, mut request: Request) -> Request {
        for job in new_jobs(&mut request) {
            // The node will give the same reason.
            let _ = self.fill(job, None);
        }
        request
    }

    fn find(&self, job: &NewJob, own_queues: Option<&BTreeSet<Name>>) -> Result<Option<&NewJob>, String> {
        let Some(named) = self.0.get(&job.handler) else { return Ok(None) };
        if let Some(of_queue) = named.iter().find(|declared| declared.job.queue == job.queue) {
            return Ok(Some(&of_queue.job));
        }
        let is_visible = |declared: &&Declared| own_queues.is_none_or(|own| own.contains(declared.job.queue.as_str()));
        let is_trusted = |declared: &&Declared| own_queues.is_some() || !declared.is_of_limited_user;
        let visible = Vec::from_iter(named.iter().filter(is_visible));
        let trusted = Vec::from_iter(visible.iter().copied().filter(is_trusted));
        let refusal = |tasks: &[&Declared], remedy: &str| {
            let queues = Vec::from_iter(tasks.iter().map(|declared| declared.job.queue.as_str())).join(" and for ");
            Err(format!("the task \"{}\" is declared for the queue {queues}{remedy}", shown(&job.handler)))
        };
        if job.queue.is_empty() {
            return match (&visible[..], &trusted[..]) {
                ([], _) => Ok(None),
                ([_], [only]) => Ok(Some(&only.job)),
                ([_], _) => refusal(&visible, ", by a user who is limited to some queues; name the queue"),
                _ => refusal(&visible, "; name the queue, or `raftdeck forget` a declaration that is out of date"),
            };
        }
        match trusted[..] {
            // The task's own worker may not have started yet, so the declarations may all be of other programs.
            _ if job.is_task || job.allow_unknown_handler => Ok(None),
            [] => Ok(None),
            [only] => Ok(Some(&only.job)),
            _ => refusal(&trusted, "; name one of these, or give all options and allow an unknown handler"),
        }
    }
}

fn fill_from(job: &mut NewJob, declared: &NewJob) {
    let unset = std::mem::take(&mut job.unset);
    let filler = Filler { unset: &unset };
    filler.fill("queue", &mut job.queue, &declared.queue);
    filler.fill("priority", &mut job.priority, &declared.priority);
    filler.fill("max_attempts", &mut job.max_attempts, &declared.max_attempts);
    filler.fill("timeout_ms", &mut job.timeout_ms, &declared.timeout_ms);
    filler.fill("retry_delay_ms", &mut job.retry_delay_ms, &declared.retry_delay_ms);
    filler.fill("expires_ms", &mut job.expires_ms, &declared.expires_ms);
    filler.fill("unique", &mut job.unique, &declared.unique);
    filler.fill("after", &mut job.after, &declared.after);
    filler.fill("events", &mut job.events, &declared.events);
    filler.fill("key", &mut job.key, &declared.key);
    filler.fill("needs", &mut job.needs, &declared.needs);
    filler.fill("batch", &mut job.batch, &declared.batch);
    filler.fill("suspended", &mut job.suspended, &declared.suspended);
    if job.run_at_ms.is_none() {
        filler.fill("delay_ms", &mut job.delay_ms, &declared.delay_ms);
    }
    if !job.key.is_empty() {
        filler.fill("weight", &mut job.weight, &declared.weight);
    }
    job.unset = unset;
}

struct Filler<'a> {
    unset: &'a [String],
}

impl Filler<'_> {
    fn fill<T: Clone + Default + PartialEq>(&self, name: &str, given: &mut T, declared: &T) {
        if *given == T::default() && !self.unset.iter().any(|unset| unset == name) {
            given.clone_from(declared);
        }
    }
}

/// Returns the jobs that a request submits, now or on a schedule.
pub fn new_jobs(request: &mut Request) -> &mut [NewJob] {
    match request {
        Request::Submit(submit) => submit.job.as_mut_slice(),
        Request::SubmitBulk(bulk) => &mut bulk.jobs,
        Request::ImportJobs(import) => &mut import.jobs,
        Request::SetSchedule(set) => set.schedule.as_mut().map_or(&mut [], |schedule| schedule.job.as_mut_slice()),
        _ => &mut [],
    }
}

/// Returns whether a declaration could put one of these jobs into another group, by giving it a queue or a key.
#[must_use]
pub fn may_move(jobs: &[NewJob]) -> bool {
    jobs.iter().any(|job| job.queue.is_empty() || partitions(&job.queue).1 > 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{After, Unique};

    fn job(queue: &str) -> NewJob {
        NewJob { handler: "charge".into(), queue: queue.into(), ..NewJob::default() }
    }

    fn with_all_options() -> NewJob {
        NewJob {
            priority: Some(1),
            delay_ms: 2,
            max_attempts: Some(3),
            timeout_ms: Some(4),
            retry_delay_ms: Some(5),
            unique: Some(Unique { key: "u".into(), ..Unique::default() }),
            after: vec![After { batch: "a".into(), ..After::default() }],
            events: vec!["e".into()],
            key: "k".into(),
            weight: Some(6),
            expires_ms: Some(7),
            needs: vec!["gpu".into()],
            batch: "b".into(),
            suspended: true,
            ..job("pay")
        }
    }

    fn filled(mut job: NewJob) -> NewJob {
        let declarations = Declarations::from_iter([Task { job: Some(with_all_options()), ..Task::default() }]);
        declarations.fill(&mut job, None).unwrap();
        job
    }

    #[test]
    fn a_job_gets_each_option_that_it_leaves_out() {
        assert_eq!(filled(job("")), with_all_options());
    }

    #[test]
    fn an_explicit_option_wins_even_if_it_is_empty() {
        let explicit = filled(NewJob { priority: Some(0), run_at_ms: Some(9), ..job("urgent") });
        assert_eq!((&*explicit.queue, explicit.priority, explicit.delay_ms), ("urgent", Some(0), 0));
        assert_eq!(explicit.max_attempts, Some(3));

        let without_options = NewJob { unset: OPTIONS.map(String::from).into(), ..job("pay") };
        assert_eq!(filled(without_options.clone()), without_options);
    }

    #[test]
    fn a_job_gets_only_the_task_that_it_is_meant_for() {
        const REFUSED: Option<(&str, Option<u32>)> = None;
        let task = |(queue, attempts, needs_queue): (&str, u32, bool)| Task {
            job: Some(NewJob { max_attempts: Some(attempts), ..job(queue) }),
            needs_queue,
            ..Task::default()
        };
        let two = [("shop", 1, false), ("billing", 2, false)];
        let of_tenants = [("shop", 1, true), ("billing", 2, true)];
        for (declared, submitted, own_queue, expected) in [
            (&two[..], job(""), None, REFUSED),
            (&two, job("billing"), None, Some(("billing", Some(2)))),
            (&two, job("other"), None, REFUSED),
            (&two[..1], NewJob { is_task: true, ..job("other") }, None, Some(("other", None))),
            (&of_tenants, job(""), Some("billing"), Some(("billing", Some(2)))),
            (&of_tenants, job(""), Some("default"), Some(("", None))),
            (&of_tenants[..1], job(""), None, REFUSED),
            (&of_tenants[..1], job("shop"), None, Some(("shop", Some(1)))),
            (&of_tenants, job("other"), None, Some(("other", None))),
        ] {
            let own_queues = own_queue.map(|queue| BTreeSet::from([Name::from(queue)]));
            let mut job = submitted.clone();
            let outcome =
                Declarations::from_iter(declared.iter().copied().map(task)).fill(&mut job, own_queues.as_ref());
            let got = outcome.ok().map(|()| (job.queue.as_str(), job.max_attempts));
            assert_eq!(got, expected, "{declared:?}, queue {:?}, {own_queue:?}", submitted.queue);
        }
    }
}

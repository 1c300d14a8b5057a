//! Refuses requests that are within all limits, but cannot do what their sender meant.

use std::ops::Range;

use raftdeck_jobs::{IfExists, Invalid, JobOption, NewJob, Op, Purge, Register, Submit, Unique};
use raftdeck_shared::{
    cluster::{BUILT_IN_HANDLERS, ClusterFile},
    moment::rfc3339,
};
use raftdeck_types::{LogTime, Millis, Subject};

/// Numbers such as 20270301, and unix seconds. As milliseconds they are in the 1970s, so the job would run at once.
const NOT_MILLISECONDS: Range<u64> = 10_000_000..300_000_000_000;

/// The property that our Celery transport adds to each message.
const CELERY_PROPERTY: &[u8] = br#""raftdeck_sent":{"#;

pub(super) fn check(op: &Op, now: LogTime) -> Result<(), Invalid> {
    match op {
        Op::Submit(submit) => {
            submit.jobs.iter().try_for_each(|(job, options)| check_times(job, options, Millis::ZERO, now))?;
            check_unique_keys(submit)
        }
        Op::SetSchedule(set) => {
            check_times(&set.schedule.job, &set.schedule.extras.options, set.schedule.jitter_ms, now)
        }
        Op::Register(register) => check_handlers(register),
        Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO }) => Err(Invalid {
            what: Subject::FilterOfPurge,
            value: "empty".into(),
            limit: "expected a queue, a state or an age".into(),
        }),
        _ => Ok(()),
    }
}

fn check_times(job: &NewJob, options: &[JobOption], jitter_ms: Millis, now: LogTime) -> Result<(), Invalid> {
    if let Some(run_at_ms) = job.run_at_ms.filter(|ms| NOT_MILLISECONDS.contains(&ms.0)) {
        let value = format!("{run_at_ms} ms, or {}", rfc3339(run_at_ms.0));
        let limit = "expected unix milliseconds, not seconds or a date".into();
        return Err(Invalid { what: Subject::RunAtTime, value, limit });
    }
    let wait_ms = job.run_at_ms.map_or(job.delay_ms + jitter_ms, |run_at_ms| run_at_ms - now);
    options.iter().try_for_each(|option| match option {
        JobOption::Expires { after_ms } if *after_ms <= wait_ms => Err(Invalid {
            what: Subject::Expiry,
            value: format!("{after_ms} ms from the submit"),
            limit: format!("but the job may only be due in {wait_ms} ms, and could never run then"),
        }),
        _ => Ok(()),
    })
}

/// Refuses a bulk of which only the first payload would be kept. Repeating a key within a bulk is fine otherwise.
fn check_unique_keys(submit: &Submit) -> Result<(), Invalid> {
    let [(first, options), others @ ..] = &submit.jobs[..] else { return Ok(()) };
    let Some(unique) = unique_of(options).filter(|unique| unique.if_exists == IfExists::Return) else { return Ok(()) };
    let share_key = others.iter().all(|(job, options)| {
        (&job.queue, &job.handler) == (&first.queue, &first.handler) && unique_of(options) == Some(unique)
    });
    if !share_key || others.iter().all(|(job, _)| job.payload == first.payload) {
        return Ok(());
    }
    Err(Invalid {
        what: Subject::UniqueKey,
        value: format!("{:?} for all {} jobs of the bulk", unique.key, submit.jobs.len()),
        limit: "so only the first would be stored; give each job its own".into(),
    })
}

fn unique_of(options: &[JobOption]) -> Option<&Unique> {
    options.iter().find_map(|option| if let JobOption::Unique(unique) = option { Some(unique) } else { None })
}

/// The nodes would take the jobs of a worker's own `sleep`. An executor differs in that it offers all built-in handlers.
fn check_handlers(register: &Register) -> Result<(), Invalid> {
    let is_offered = |name: &&str| register.handlers.iter().any(|handler| handler == name);
    match BUILT_IN_HANDLERS.into_iter().find(is_offered) {
        Some(name) if !BUILT_IN_HANDLERS.iter().all(is_offered) => Err(Invalid {
            what: Subject::HandlerName,
            value: format!("{name:?}"),
            limit: "which is built in, so the nodes would take its jobs; choose another name".into(),
        }),
        _ => Ok(()),
    }
}

/// Refuses a Celery task that is named after a handler of the nodes, which would run it instead of a Celery worker.
pub(super) fn check_celery_tasks(op: &Op, file: &ClusterFile) -> Result<(), Invalid> {
    let Op::Submit(submit) = op else { return Ok(()) };
    let is_task_for_nodes = |(job, options): &&(NewJob, Vec<JobOption>)| {
        options.contains(&JobOption::UnknownHandler)
            && file.handlers.get(job.handler.as_str()).is_some_and(|handler| !handler.external)
            && job.payload.to_bytes().windows(CELERY_PROPERTY.len()).any(|part| part == CELERY_PROPERTY)
    };
    let Some((job, _)) = submit.jobs.iter().find(is_task_for_nodes) else { return Ok(()) };
    Err(Invalid {
        what: Subject::HandlerName,
        value: format!("{:?} for a Celery task", job.handler),
        limit: "but the nodes run a handler of that name; rename one of the two".into(),
    })
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{JobState, Until};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn refused(op: &Op) -> Option<Subject> {
        check(op, LogTime(NOW_MS)).err().map(|invalid| invalid.what)
    }

    #[test]
    fn a_job_must_be_able_to_run_at_its_time() {
        for (run_at_ms, delay_ms, expires_ms, expected) in [
            (Some(20_270_301), 0, 1, Some(Subject::RunAtTime)),
            (Some(NOW_MS / 1000), 0, 1, Some(Subject::RunAtTime)),
            (Some(0), 0, 1, None),
            (Some(NOW_MS + 500), 0, 500, Some(Subject::Expiry)),
            (Some(NOW_MS + 500), 0, 501, None),
            (None, 500, 500, Some(Subject::Expiry)),
            (None, 500, 501, None),
        ] {
            let job = NewJob { run_at_ms: run_at_ms.map(LogTime), delay_ms: Millis(delay_ms), ..NewJob::default() };
            let op = Op::Submit(Submit::with_options(vec![(
                job,
                vec![JobOption::Expires { after_ms: Millis(expires_ms) }],
            )]));
            assert_eq!(refused(&op), expected, "{op:?}");
        }
    }

    #[test]
    fn a_bulk_may_repeat_a_unique_key_unless_that_drops_all_its_other_payloads() {
        let bulk = |jobs: &[(&str, &'static str)], if_exists| {
            let job = |(key, payload): &(&str, &'static str)| {
                let unique = JobOption::Unique(Unique { key: (*key).into(), until: Until::Finished, if_exists });
                (NewJob { payload: (*payload).into(), ..NewJob::default() }, vec![unique])
            };
            refused(&Op::Submit(Submit::with_options(jobs.iter().map(job).collect())))
        };
        assert_eq!(bulk(&[("k", "a"), ("k", "b")], IfExists::Return), Some(Subject::UniqueKey));
        assert_eq!(bulk(&[("k", "a"), ("k", "b")], IfExists::Debounce), None);
        assert_eq!(bulk(&[("k", "a"), ("k", "a")], IfExists::Return), None);
        assert_eq!(bulk(&[("k", "a"), ("k", "b"), ("l", "c")], IfExists::Return), None);
    }

    #[test]
    fn only_an_executor_registers_built_in_handlers() {
        let register = |handlers: &[&str]| {
            let handlers = handlers.iter().map(|name| (*name).into()).collect();
            refused(&Op::Register(Register { handlers, ..Register::default() }))
        };
        assert_eq!(register(&["mail", "sleep"]), Some(Subject::HandlerName));
        assert_eq!([register(&["mail"]), register(&["echo", "fail", "mail", "sleep"])], [None, None]);
    }

    #[test]
    fn a_celery_task_may_not_have_the_name_of_a_handler_that_the_nodes_run() {
        let handlers = "[handlers.mail]\ncommand = ['cat']\n[handlers.theirs]\nexternal = true";
        let file = ClusterFile::from_toml_unchecked(&format!("cluster_id = 'c'\nnodes = []\n{handlers}")).unwrap();
        let is_refused = |handler: &str, payload: &'static str| {
            let job = NewJob { handler: handler.into(), payload: payload.into(), ..NewJob::default() };
            let op = Op::Submit(Submit::with_options(vec![(job, vec![JobOption::UnknownHandler])]));
            check_celery_tasks(&op, &file).is_err()
        };
        let task = r#"{"properties":{"raftdeck_sent":{"nonce":"1"}}}"#;
        assert!(is_refused("mail", task));
        assert!(!is_refused("mail", "{}") && !is_refused("theirs", task) && !is_refused("shop.add", task));
    }

    #[test]
    fn a_purge_needs_a_filter() {
        let purge = |state| refused(&Op::Purge(Purge { queue: None, state, older_than_ms: Millis::ZERO }));
        assert_eq!([purge(None), purge(Some(JobState::Completed))], [Some(Subject::FilterOfPurge), None]);
    }
}

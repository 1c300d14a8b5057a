//! Retries of jobs that depend on others, and the results of parents.

use std::collections::BTreeMap;

use raftdeck_types::Uptime;

use super::{tables::Tables, *};
use crate::{
    ANY_HANDLER, Condition, FinishedParent, Message, OutboxBatch, OutboxSender, Parents, Resume,
    state::outbox::MessageKind,
};

const LONG_BYTES: usize = 60_000;

pub(super) fn after(job: JobId) -> JobOption {
    JobOption::After { job, if_failed: IfFailed::Cancel }
}

fn completed(id: JobId, result: &'static str) -> FinishedParent {
    FinishedParent {
        id,
        state: Some(JobState::Completed),
        result: Some(result.into()),
        is_result_missing: false,
        is_optional: false,
        absent: None,
    }
}

impl TestLog {
    pub(super) fn read(&self, parents: impl IntoIterator<Item = JobId>) -> Parents {
        Parents::from_iter(&Vec::from_iter(parents.into_iter().map(|id| self.jobs().look_up_parent(id, 0))))
    }

    pub(super) fn resume(&mut self, id: JobId, force: bool) -> Result<RetryOutcome, RetryRefusal> {
        let lookup = self.jobs().look_up(id, self.machine.applied());
        let Retry { record: Some(requeue), .. } = (if force { lookup.forced_retry() } else { lookup.retry() }) else {
            panic!("job {id} has not failed")
        };
        let parents = self.read(requeue.job.options.parents());
        let Reply::Retried(reply) =
            self.apply(Op::Retry(Retry { resume: Some(Resume { parents, force }), ..requeue.into() }))
        else {
            panic!("no retry")
        };
        reply
    }

    fn submit_checked(&mut self, parent: JobId, parents: Parents) -> Result<Vec<Submitted>, SubmitRefusal> {
        let submit = Submit::with_options(vec![(job(), vec![after(parent)])]);
        let Reply::Submitted(reply) =
            self.apply(Op::Submit(Submit { read: Some(Readings { parents, ..Readings::default() }), ..submit }))
        else {
            panic!("no submit")
        };
        reply
    }

    /// Returns a discarded parent, and the child that was cancelled as a result.
    fn failed_pipeline(&mut self, options: &[JobOption]) -> (JobId, JobId) {
        let parent = self.running(job());
        let child = self.submit_with(job(), [&[after(parent.job)], options].concat()).unwrap().id;
        self.fail_with(parent, None, true).unwrap();
        (parent.job, child)
    }

    fn complete_next(&mut self, result: &'static str) {
        let lease = self.claim();
        self.ack(lease, result).unwrap();
    }

    /// Completes a running job with a long result, which it returns.
    fn complete_with_long_result(&mut self, Lease { job, token }: Lease) -> Bytes {
        let result = Bytes::from(vec![job.0 as u8; LONG_BYTES]);
        self.apply(Op::Ack(Acks { acks: vec![Ack::new(job, token, result.clone())] }));
        result
    }

    /// Writes all changes, and evicts what exceeds `warm_bytes`.
    fn write_to(&mut self, tables: &mut Tables, warm_bytes: u64) {
        let changes = self.machine.take_changes();
        tables.write(&changes);
        self.machine.persisted(&changes);
        self.machine.evict(&changes, warm_bytes);
    }
}

#[test]
fn a_retried_child_waits_for_its_parent_again_and_gets_its_result() {
    let mut log = TestLog::new();
    let (parent, child) = log.failed_pipeline(&[]);
    assert_eq!(log.job(child).cancelled_by(), Some(Condition::Finished(parent)));
    let refusal = RetryRefusal::ParentFailed { job: child, parent, state: Some(JobState::Discarded) };
    assert_eq!(log.resume(child, false), Err(refusal));
    assert_eq!(
        [log.resume(parent, false), log.resume(child, false)],
        [Ok(RetryOutcome::Available), Ok(RetryOutcome::Blocked)]
    );
    log.complete_next("rows");
    assert_eq!(log.claim_from(&[], &["h"], 9)[0].parents, [completed(parent, "rows")]);
}

#[test]
fn a_child_of_a_parent_that_has_already_failed_ends_as_if_it_had_waited() {
    let mut log = TestLog::new();
    let (parent, early) = log.failed_pipeline(&[]);
    let late = log.submit_with(job(), vec![after(parent)]).unwrap().id;
    let grandchild = log.submit_with(job(), vec![after(late)]).unwrap();
    assert_eq!(grandchild.state, JobState::Cancelled);
    assert_eq!((&log.job(late).options, log.history_of(late)), (&log.job(early).options, log.history_of(early)));

    log.resume(parent, false).unwrap();
    assert_eq!(log.resume(late, false), Ok(RetryOutcome::Blocked));
    log.complete_next("rows");
    assert_eq!(log.claim_from(&[], &["h"], 9)[0].parents, [completed(parent, "rows")]);
}

#[test]
fn dependents_follow_a_cancellation_that_the_job_has_outrun() {
    for (format, expected) in [(LogFormat(8), JobState::Available), (LogFormat::NEWEST, JobState::Cancelled)] {
        let mut log = TestLog::of_format(format);
        log.submit_with(job(), vec![JobOption::Batch("b".into())]).unwrap();
        let parent = log.claim();
        let after_batch = JobOption::AfterBatch { batch: "b".into(), if_failed: IfFailed::Cancel };
        let children = [after(parent.job), after_batch].map(|option| log.submit_with(job(), vec![option]).unwrap().id);
        log.cancel(parent.job).unwrap();
        assert_eq!(log.ack(parent, "rows"), settled(JobState::Completed, false));
        assert_eq!(log.ack(parent, "rows"), settled(JobState::Completed, REPEATED));
        assert_eq!(children.map(|child| log.state(child)), [expected; 2]);
    }
}

#[test]
fn a_retry_lets_a_child_run_on_the_result_of_a_parent_that_has_outrun_its_cancellation() {
    let mut log = TestLog::new();
    let parent = log.running(job());
    let child = log.submit_with(job(), vec![after(parent.job)]).unwrap().id;
    log.cancel(parent.job).unwrap();
    log.ack(parent, "rows").unwrap();
    assert_eq!(log.resume(child, false), Ok(RetryOutcome::Available));
    assert_eq!(log.claim_from(&[], &["h"], 9)[0].parents, [completed(parent.job, "rows")]);
}

#[test]
fn before_format_10_children_start_although_their_parent_has_no_result() {
    let mut log = TestLog::of_format(LogFormat(9));
    let Lease { job: parent, token } = log.running(job());
    log.submit_with(job(), vec![after(parent)]).unwrap();
    log.apply(Op::Ack(Acks { acks: vec![Ack { lacks_result: true, ..Ack::new(parent, token, "too large".into()) }] }));
    assert_eq!((log.state(parent), log.job(parent).result()), (JobState::Completed, None));
    assert_eq!(log.job(parent).end.error.as_deref(), Some("too large"));

    log.submit_checked(parent, log.read([parent])).unwrap();
    let missing = FinishedParent { result: None, is_result_missing: true, ..completed(parent, "") };
    let children = log.claim_from(&[], &["h"], 9);
    assert_eq!(Vec::from_iter(children.iter().flat_map(|child| &child.parents)), [&missing, &missing]);
}

#[test]
fn before_format_6_the_cause_of_a_cancellation_is_read_from_the_history() {
    let mut log = TestLog::of_format(LogFormat(5));
    let (parent, child) = log.failed_pipeline(&[]);
    assert_eq!(log.job(child).cancelled_by(), Some(Condition::Finished(parent)));
    assert!(log.job(child).options.iter().eq(&[after(parent)]), "the record has no cause");

    // The history cuts off a name of this length.
    let batch = Name::from("b".repeat(NAME_BYTES_MAX));
    let part = log.submit_with(job(), vec![JobOption::Batch(batch.clone())]).unwrap().id;
    let total = log.submit_with(job(), vec![JobOption::AfterBatch { batch, if_failed: IfFailed::Cancel }]).unwrap().id;
    log.cancel(part).unwrap();
    assert!(matches!((log.job(total).cancelled_by(), log.job(part).cancelled_by()), (Some(Condition::Batch(_)), None)));
}

#[test]
fn a_retry_says_when_it_overrides_a_dependency() {
    let mut log = TestLog::new();
    let (parent, child) = log.failed_pipeline(&[]);
    assert_eq!(log.resume(child, true), Ok(RetryOutcome::Overrode));
    log.resume(parent, false).unwrap();
    let blocked = log.submit_with(job(), vec![after(parent), JobOption::WithoutResult(parent)]).unwrap().id;
    assert_eq!(log.retry(blocked), Ok(RetryOutcome::Overrode));
}

#[test]
fn before_format_4_a_retry_overrides_a_dependency_without_saying_so() {
    let mut log = TestLog::of_format(LogFormat(0));
    let blocked = log.submit_with(job(), vec![JobOption::Event("approved".into())]).unwrap().id;
    assert_eq!((log.retry(blocked), log.state(blocked)), (Ok(RetryOutcome::Available), JobState::Available));
}

#[test]
fn a_retried_child_still_waits_for_its_event() {
    let mut log = TestLog::new();
    let (parent, child) = log.failed_pipeline(&[JobOption::Event("approved".into())]);
    log.resume(parent, false).unwrap();
    log.complete_next("");
    assert_eq!(log.resume(child, false), Ok(RetryOutcome::Blocked));
    assert_eq!(Vec::from_iter(log.job(child).conditions()), [Condition::Event("approved".into())]);
}

#[test]
fn a_retried_job_waits_for_its_batch_again() {
    let (mut log, batch) = (TestLog::new(), Name::from("b".repeat(NAME_BYTES_MAX)));
    let part = log.submit_with(job(), vec![JobOption::Batch(batch.clone())]).unwrap().id;
    let total = log.submit_with(job(), vec![JobOption::AfterBatch { batch, if_failed: IfFailed::Cancel }]).unwrap().id;
    log.cancel(part).unwrap();
    assert!(matches!((log.job(total).cancelled_by(), log.job(part).cancelled_by()), (Some(Condition::Batch(_)), None)));
    assert_eq!(log.resume(total, false), Err(RetryRefusal::BatchFailed { job: total }));
    log.resume(part, false).unwrap();
    assert_eq!(log.resume(total, false), Ok(RetryOutcome::Blocked));
    log.complete_next("");
    assert_eq!(log.state(total), JobState::Available);
}

#[test]
fn a_retry_respects_a_unique_key() {
    let mut log = TestLog::new();
    let unique =
        vec![JobOption::Unique(Unique { key: "k".into(), until: Until::Finished, if_exists: IfExists::default() })];
    let dead = log.submit_with(job(), unique.clone()).unwrap().id;
    log.cancel(dead).unwrap();
    let holder = log.submit_with(job(), unique).unwrap().id;
    assert_eq!(log.resume(dead, false), Err(RetryRefusal::NotUnique { job: dead, holder }));
    log.complete_next("");
    assert_eq!(log.resume(dead, false), Ok(RetryOutcome::Available));
}

#[test]
fn a_result_is_kept_until_the_last_child_has_finished_although_the_parent_is_deleted() {
    let mut log = TestLog::new();
    let parent = log.running(job());
    (0..2).for_each(|_| drop(log.submit_with(job(), vec![after(parent.job)])));
    log.ack(parent, "rows").unwrap();
    log.apply(Op::Delete(Delete { jobs: vec![parent.job] }));
    log.write_all();
    for _ in 0..2 {
        let child = log.claim_from(&["default"], &[ANY_HANDLER], 1).remove(0);
        assert_eq!(child.parents, [completed(parent.job, "rows")]);
        log.ack(Lease { job: child.id, token: child.token }, "").unwrap();
    }
    log.write_all();
    assert_eq!((log.jobs().kept_results().count(), log.jobs().live_bytes()), (0, 0));
}

#[test]
fn a_parent_that_completes_after_it_was_read_is_read_again() {
    let mut log = TestLog::new();
    let parent = log.running(job());
    let early = log.read([parent.job]);
    log.ack(parent, "rows").unwrap();
    assert_eq!(log.submit_checked(parent.job, early), Err(SubmitRefusal::Outdated { job: parent.job }));
    log.submit_checked(parent.job, log.read([parent.job])).unwrap();
    assert_eq!(log.claim_from(&[], &["h"], 1)[0].parents, [completed(parent.job, "rows")]);
}

#[test]
fn entries_of_an_earlier_format_leave_no_parents_in_a_record() {
    let mut log = TestLog::of_format(LogFormat(0));
    let parent = log.running(job());
    let child = log.submit_with(job(), vec![after(parent.job)]).unwrap().id;
    log.ack(parent, "rows").unwrap();
    assert!(log.job(child).options.is_empty() && log.jobs().kept_results().next().is_none());
}

#[test]
fn a_retry_of_dependents_leaves_a_blocked_job_waiting() {
    let mut log = TestLog::new();
    let parent = log.submit(job()).id;
    let child = log.submit_with(job(), vec![after(parent)]).unwrap().id;
    let Retry { record: Some(requeue), .. } = log.jobs().look_up(child, 0).retry_unless_blocked() else {
        panic!("it would run now")
    };
    log.apply(Op::Retry(Retry {
        resume: Some(Resume { parents: log.read([parent]), force: false }),
        ..requeue.into()
    }));
    assert_eq!(log.state(child), JobState::Blocked);
}

#[test]
fn a_job_gets_no_result_that_its_sender_may_not_read() {
    let mut log = TestLog::new();
    let [open, secret] = [(); 2].map(|()| log.submit(job()).id);
    let mut submit = Submit::with_options(vec![(job(), vec![after(open), after(secret)])]);
    submit.withhold(&[secret].into());
    log.apply(Op::Submit(Submit {
        read: Some(Readings { parents: log.read([open, secret]), ..Readings::default() }),
        ..submit
    }));
    log.complete_next("open");
    log.complete_next("secret");
    let withheld = FinishedParent { result: None, is_optional: true, ..completed(secret, "") };
    assert_eq!(log.claim_from(&[], &["h"], 9)[0].parents, [completed(open, "open"), withheld]);
}

/// Returns group 2 with a running job, and a watch for that job from group 3.
fn watched_parent() -> (TestLog, Lease, OutboxBatch) {
    let mut log = TestLog::start(Machine::with_id_offset(2 * JobId::PER_GROUP), LogFormat::NEWEST);
    let lease = log.running(job());
    let watch =
        Message { kind: MessageKind::Watch, parent: lease.job, child: JobId(3 * JobId::PER_GROUP + 1), state: None };
    (log, lease, OutboxBatch::Commands(vec![watch]))
}

#[test]
fn a_parent_that_completes_while_its_watch_arrives_sends_its_result() {
    let (mut log, parent, watch) = watched_parent();
    let (op, again) = log.jobs().arrival(watch, 0).op();
    log.ack(parent, "rows").unwrap();
    log.apply(op.unwrap());
    assert!(log.jobs().is_outbox_empty(), "an answer would lack the result");
    let (op, again) = log.jobs().arrival(again.unwrap(), 0).op();
    log.apply(op.unwrap());
    assert_eq!((log.jobs().results.get(parent.job).unwrap().in_memory(), again), (Some("rows".into()), None));
    assert_eq!(Vec::from_iter(log.jobs().outbox(3).map(|answer| answer.state)), [Some(JobState::Completed)]);
}

#[test]
fn the_retry_of_a_parent_takes_back_the_news_of_its_failure() {
    let (mut log, parent, watch) = watched_parent();
    log.apply(log.jobs().arrival(watch, 0).op().0.unwrap());
    log.fail_with(parent, None, true).unwrap();
    log.resume(parent.job, false).unwrap();
    assert!(log.jobs().is_outbox_empty());
    log.complete_next("rows");
    assert_eq!(Vec::from_iter(log.jobs().outbox(3).map(|answer| answer.state)), [Some(JobState::Completed)]);
}

#[test]
fn a_job_that_saw_its_parent_fail_gets_no_result_of_the_retry() {
    for (format, result) in [(LogFormat(8), Some("rows".into())), (LogFormat::NEWEST, None)] {
        let mut log = TestLog::of_format(format);
        let parent = log.running(job());
        let cleanup = NewJob { handler: "cleanup".into(), ..job() };
        log.submit_with(cleanup, vec![JobOption::After { job: parent.job, if_failed: IfFailed::Only }]).unwrap();
        log.fail_with(parent, None, true).unwrap();
        log.resume(parent.job, false).unwrap();
        log.submit_with(job(), vec![after(parent.job)]).unwrap();
        log.complete_next("rows");
        let failed = FinishedParent {
            is_optional: true,
            id: parent.job,
            state: Some(JobState::Discarded),
            result,
            is_result_missing: false,
            absent: None,
        };
        assert_eq!(log.claim_from(&[], &["cleanup"], 1)[0].parents, [failed], "{format:?}");
        assert_eq!(log.claim_from(&[], &["h"], 1)[0].parents, [completed(parent.job, "rows")]);
    }
}

#[test]
fn long_results_leave_memory_and_claims_get_the_same_jobs_and_results() {
    for format in [LogFormat(8), LogFormat::NEWEST] {
        let mut warm = TestLog::of_format(format);
        let parents = Vec::from_iter((0..100).map(|_| warm.running(job())));
        for parent in parents {
            warm.submit_with(job(), vec![after(parent.job)]).unwrap();
            warm.complete_with_long_result(parent);
        }
        let mut tables = Tables::of_format(format);
        let mut cold = TestLog { machine: warm.machine.clone(), ..warm };
        cold.write_to(&mut tables, 0);
        let restarted = TestLog { machine: tables.restore().unwrap(), ..warm };
        let hash = warm.machine.state_hash();
        let expected = warm.claim_from(&[], &["h"], 100);
        assert_eq!(expected.len(), CLAIM_BYTES_MAX / LONG_BYTES);
        for mut log in [cold, restarted] {
            assert_eq!(log.machine.state_hash(), hash);
            assert!(log.jobs().live_bytes() < 2 * LONG_BYTES as u64, "{}", log.jobs().live_bytes());
            let mut claimed = log.claim_from(&[], &["h"], 100);
            for job in &mut claimed {
                job.take_results(&job.absent_results().map(|parent| (parent, "another".into())).collect());
                assert!(!job.is_complete());
            }
            let stored = tables.results();
            claimed.iter_mut().for_each(|job| job.take_results(&stored));
            assert!(claimed == expected, "{format:?}");
        }
    }
}

#[test]
fn a_result_stays_in_memory_until_it_is_written_and_while_there_is_room() {
    let mut log = TestLog::new();
    let parents = [(); 3].map(|()| log.running(job()));
    for parent in parents {
        log.submit_with(job(), vec![after(parent.job)]).unwrap();
    }
    log.complete_with_long_result(parents[0]);
    log.write_to(&mut Tables::default(), 4 * LONG_BYTES as u64);
    log.complete_with_long_result(parents[1]);
    let changes = log.machine.take_changes();
    log.complete_with_long_result(parents[2]);
    log.machine.evict(&changes, 0);
    let claimed = log.claim_from(&[], &["h"], 3);
    assert_eq!(Vec::from_iter(claimed.iter().flat_map(ClaimedJob::absent_results)), [parents[1].job]);
}

#[test]
fn the_lookup_of_a_deleted_parent_reads_its_evicted_result() {
    let mut log = TestLog::new();
    let mut tables = Tables::default();
    let parent = log.running(job());
    log.submit_with(job(), vec![after(parent.job)]).unwrap();
    let result = log.complete_with_long_result(parent);
    log.write_to(&mut tables, 0);
    let mut lookup = log.jobs().look_up_parent(parent.job, 0);
    lookup.complete(|_| Ok::<_, ()>(None), |id| Ok(tables.results().remove(&id))).unwrap();
    assert!(Parents::from_iter([&lookup]).results == [(parent.job, result)].into());
}

#[test]
fn an_answer_leaves_only_with_its_evicted_result() {
    let (mut log, parent, watch) = watched_parent();
    let mut tables = Tables::default();
    log.apply(log.jobs().arrival(watch, 0).op().0.unwrap());
    let result = log.complete_with_long_result(parent);
    log.write_to(&mut tables, 0);
    let (_, departure) = OutboxSender::default().take(log.jobs(), 3, Uptime::ZERO).remove(0);
    assert!(departure.absent_results().eq([parent.job]));
    assert_eq!(departure.clone().into_batch(&BTreeMap::new()), None);
    let batch = OutboxBatch::Results(log.jobs().outbox(3).collect(), [(parent.job, result)].into());
    assert!(departure.into_batch(&tables.results()) == Some(batch));
}

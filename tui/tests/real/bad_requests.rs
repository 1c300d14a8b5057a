//! Requests beyond their limits, sent to a real node. The file in `snapshots/` records each error.

use raftdeck_shared::{
    client::{Client, ClientError},
    operations::OperationRequest,
    wire::*,
};
use raftdeck_test_support::cluster::Cluster;
use tonic::Code;

use super::TIMEOUT;

const YEAR_MS: u64 = 365 * 86_400_000;

/// Applies each mistake to a copy of `valid`, sends it, and returns one error per line.
async fn refusals<T: Clone, R: OperationRequest>(
    client: &Client,
    valid: T,
    request: fn(T) -> R,
    mistakes: &[fn(&mut T)],
) -> String {
    let mut lines = String::new();
    for mistake in mistakes {
        let mut value = valid.clone();
        mistake(&mut value);
        match client.call(request(value), TIMEOUT).await.err() {
            Some(ClientError::Refused { code: Code::InvalidArgument, message }) => lines += &(message + "\n"),
            other => panic!("expected a refusal, got {other:?} after:\n{lines}"),
        }
    }
    lines
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn unique(job: &mut NewJob) -> &mut Unique {
    job.unique.insert(Unique { key: "k".into(), ..Unique::default() })
}

#[tokio::test]
#[rustfmt::skip]
async fn each_answer_names_the_field_the_value_and_the_limit() {
    let cluster = Cluster::start(1, "");
    let (client, job) = (&cluster.client(None), NewJob { handler: "echo".into(), ..NewJob::default() });
    let mut all = refusals(client, job.clone(), |job| SubmitRequest { job: Some(job), session: None }, &[
        |job| job.handler.clear(),
        |job| job.handler = "ecko".into(),
        |job| job.queue = "a b".into(),
        |job| job.queue = "q".repeat(129),
        |job| job.payload = vec![0; (1 << 20) + 1].into(),
        |job| job.priority = Some(10),
        |job| job.delay_ms = 11 * YEAR_MS,
        |job| job.run_at_ms = Some(u64::MAX),
        |job| (job.run_at_ms, job.delay_ms) = (Some(1), 1),
        |job| job.max_attempts = Some(0),
        |job| job.timeout_ms = Some(0),
        |job| job.retry_delay_ms = Some(YEAR_MS),
        |job| job.idempotency_key = "k".repeat(257),
        |job| job.idempotency_key = "a\nb".into(),
        |job| unique(job).key = "k".repeat(129),
        |job| unique(job).until = "noon".into(),
        |job| unique(job).period_ms = YEAR_MS,
        |job| unique(job).if_exists = "merge".into(),
        |job| job.after = vec![After { job: 1, if_failed: "skip".into(), ..After::default() }],
        |job| job.events = names(101),
        |job| job.events = vec!["a/b".into()],
        |job| job.key = "k".repeat(129),
        |job| job.weight = Some(2),
        |job| (job.key, job.weight) = ("k".into(), Some(0)),
        |job| job.expires_ms = Some(0),
        |job| job.needs = names(17),
        |job| job.needs = vec!["gpu=1".into()],
        |job| job.batch = "a b".into(),
        |job| (job.batch, job.after) = ("b".into(), vec![After { batch: "b".into(), ..After::default() }]),
        |job| (job.suspended, job.events) = (true, names(1)),
        |job| job.fence = Some(Box::default()),
    ]).await;
    all += &refusals(client, vec![job.clone(); 5], |jobs| SubmitBulkRequest { jobs, session: None }, &[
        |jobs| *jobs = vec![jobs[0].clone(); 1001],
        |jobs| jobs[3].max_attempts = Some(1001),
        |jobs| jobs.iter_mut().for_each(|job| job.payload = vec![0; 850_000].into()),
    ]).await;
    let claim = ClaimRequest { worker: "w".into(), handlers: names(1), max_jobs: 1, lease_ms: 1000, ..Default::default() };
    all += &refusals(client, claim, |claim| claim, &[
        |claim| claim.worker = "alice/w".into(),
        |claim| claim.handlers.clear(),
        |claim| claim.queues = names(257),
        |claim| claim.max_jobs = 1001,
        |claim| claim.lease_ms = 999,
    ]).await;
    let report = |progress| ReportRequest { lease: Some(LeaseRef::default()), progress: Some(progress), session: None };
    all += &refusals(client, Progress::default(), report, &[
        |progress| (progress.done, progress.total) = (11, 10),
        |progress| progress.log = names(21),
        |progress| progress.log = vec!["x".repeat(257)],
        |progress| progress.steps = vec![Step::default()],
        |progress| progress.steps = vec![Step { name: "s".into(), value: vec![0; 1 << 16].into() }],
    ]).await;
    let schedule = Schedule { name: "s".into(), cron: "* * * * *".into(), job: Some(job), ..Schedule::default() };
    all += &refusals(client, schedule, |schedule| SetScheduleRequest { schedule: Some(schedule), ..Default::default() }, &[
        |schedule| schedule.cron = "* * *".into(),
        |schedule| schedule.cron = "61 * * * *".into(),
        |schedule| schedule.time_zone = "Mars/Olympus".into(),
        |schedule| schedule.overlap = "maybe".into(),
        |schedule| schedule.jitter_ms = YEAR_MS,
    ]).await;
    let limits = QueueLimits { queue: "q".into(), ..QueueLimits::default() };
    all += &refusals(client, limits, |limits| SetLimitsRequest { limits: Some(limits), replace: true, session: None }, &[
        |limits| limits.running = Some(0),
        |limits| limits.rate = Some(Rate { jobs: 1, period_ms: 10 }),
    ]).await;
    all += &refusals(client, ReleaseRequest::default(), |release| release, &[|release| release.delay_ms = YEAR_MS]).await;
    all += &refusals(client, ChangeJobRequest::default(), |change| change, &[|change| change.change = "kill".into()]).await;
    insta::assert_snapshot!(all);
    assert_eq!(cluster.run("submit echo"), "1\n", "no request has made a job");
}

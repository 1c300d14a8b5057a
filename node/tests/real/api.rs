//! The API of a node that runs in this process.

mod lossy;
mod stalled;

use std::{net::SocketAddr, time::Duration};

use raftdeck_node::process::node::{self, NodeError, Options};
use raftdeck_shared::{
    client::{Channel, Client, ClientError, channel},
    cluster::{ClusterFile, ExecutorSettings, Timing},
    ids::{JobId, LeaseToken},
    wire::{self, JobState, ObserveEvent, admin_client::AdminClient, fault_spec, observe_event::Event},
};
use raftdeck_test_support::{
    directory::TestDirectory,
    ports::Ports,
    wait::{wait_for, wanted},
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};
use tonic::{Code, Streaming};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A node that is the only member of its cluster.
struct Node {
    api: SocketAddr,
    stop: watch::Sender<bool>,
    task: JoinHandle<Result<(), NodeError>>,
    _data: TestDirectory,
    _ports: Ports,
}

impl Node {
    /// Starts a node and waits until it answers.
    async fn start(concurrency: u32) -> Node {
        let (data, ports) = (TestDirectory::in_memory(), Ports::reserve());
        let node = ports.node(1);
        let cluster = ClusterFile {
            cluster_id: "test".into(),
            timing: Timing { election_min_ms: 150, election_max_ms: 200, ..Timing::default() },
            executor: ExecutorSettings { concurrency, ..ExecutorSettings::default() },
            nodes: vec![node.clone()],
            ..ClusterFile::default()
        };
        let (stop, stops) = watch::channel(false);
        let options = Options { source: Default::default(), cluster, node, data: data.path().to_owned() };
        let task = tokio::spawn(node::run(options, stops));
        let node = Node { api: ports.api(1), stop, task, _data: data, _ports: ports };
        wait_for("an answer", TIMEOUT, async || {
            assert!(!node.task.is_finished(), "the node ended");
            Ok(node.admin().status(wire::StatusRequest::default()).await?)
        })
        .await;
        node
    }

    fn client(&self) -> Client {
        Client::new([self.api.to_string()]).unwrap()
    }

    fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(channel(&self.api.to_string()).unwrap())
    }

    async fn stop(self) {
        self.stop.send_replace(true);
        timeout(TIMEOUT, self.task).await.unwrap().unwrap().unwrap();
    }
}

fn job(handler: &str, payload: &str) -> wire::NewJob {
    wire::NewJob { handler: handler.into(), payload: payload.to_owned().into(), ..Default::default() }
}

async fn next(events: &mut Streaming<ObserveEvent>) -> Event {
    timeout(TIMEOUT, events.message()).await.unwrap().unwrap().unwrap().event.unwrap()
}

async fn next_observations(events: &mut Streaming<ObserveEvent>) -> Vec<wire::Observation> {
    loop {
        match next(events).await {
            Event::Observations(wire::Observations { list, .. }) => return list,
            Event::Status(_) | Event::StillHere(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_is_submitted_claimed_failed_and_completed() {
    let node = Node::start(0).await;
    let client = node.client();
    let submitted = client.submit(job("echo", "x"), TIMEOUT).await.unwrap();
    let keyed = wire::NewJob { idempotency_key: "k".into(), delay_ms: 60_000, ..job("echo", "y") };
    let first = client.submit(keyed.clone(), TIMEOUT).await.unwrap();
    let again = client.submit(keyed.clone(), TIMEOUT).await.unwrap();
    assert_eq!((again.id, again.index, again.duplicate), (first.id, first.index, true));
    let other = client.submit(wire::NewJob { payload: "z".into(), ..keyed }, TIMEOUT).await.unwrap_err();
    assert!(matches!(other, ClientError::Refused { code: Code::AlreadyExists, .. }), "{other}");

    let claim = wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["echo".into()],
        max_jobs: 10,
        lease_ms: 60_000,
        ..Default::default()
    };
    let claimed = client.claim(claim.clone()).await.unwrap().jobs;
    assert_eq!(claimed.iter().map(|j| j.id).collect::<Vec<_>>(), [submitted.id], "the delayed job is not due");
    let (id, token) = (JobId(claimed[0].id), LeaseToken(claimed[0].token));
    assert!(client.claim(claim).await.unwrap().jobs.is_empty(), "it is leased");

    let stale = client.ack(id, LeaseToken(token.0 + 1), "r".into(), TIMEOUT).await.unwrap();
    assert!(stale.refused.starts_with("stale lease: job 1 is leased under token"), "{}", stale.refused);
    let failure = wire::Failure {
        lease: Some(wire::LeaseRef { job: id.0, token: token.0 }),
        error: "not yet".into(),
        retry_after_ms: Some(0),
        non_retryable: false,
    };
    assert_eq!(client.fail(failure, TIMEOUT).await.unwrap().state(), JobState::Retryable);
    // This claim waits until the job is due for its second attempt.
    let claim = wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["echo".into()],
        max_jobs: 1,
        lease_ms: 60_000,
        wait_ms: 5_000,
        ..Default::default()
    };
    let claimed = client.claim(claim).await.unwrap().jobs;
    assert_eq!((claimed[0].id, claimed[0].attempt), (id.0, 2));
    let second = LeaseToken(claimed[0].token);
    assert!(second > token);
    let leases = vec![wire::LeaseRef { job: id.0, token: token.0 }, wire::LeaseRef { job: id.0, token: second.0 }];
    let heartbeat = wire::HeartbeatLeasesRequest { leases, lease_ms: 60_000, session: None };
    let renewed = client.heartbeat(heartbeat, TIMEOUT).await.unwrap();
    assert!(matches!(renewed.renewals[0].outcome, Some(wire::lease_renewal::Outcome::Refused(_))));
    assert!(matches!(renewed.renewals[1].outcome, Some(wire::lease_renewal::Outcome::DeadlineMs(_))));

    assert_eq!(client.ack(id, second, "done".into(), TIMEOUT).await.unwrap().state(), JobState::Completed);
    let repeated = client.ack(id, second, "done".into(), TIMEOUT).await.unwrap();
    assert_eq!((repeated.state(), repeated.repeated_call), (JobState::Completed, true));
    let late = client.ack(id, token, "late".into(), TIMEOUT).await.unwrap();
    assert!(!late.refused.is_empty());

    let read = client.get(id, submitted.index, TIMEOUT).await.unwrap();
    let read_job = read.job.unwrap();
    assert_eq!((read_job.result.as_ref(), read_job.completed_token), (&b"done"[..], Some(second.0)));
    assert!(read.applied >= submitted.index);
    assert_eq!(client.cancel(JobId(first.id), TIMEOUT).await.unwrap().state(), JobState::Cancelled);
    let list = client.list(wire::ListRequest { limit: 1, ..Default::default() }, TIMEOUT).await.unwrap();
    assert_eq!((list.jobs[0].id, list.jobs.len(), list.more), (first.id, 1, true));
    let states = vec![JobState::Completed.into()];
    let list = client.list(wire::ListRequest { states, ..Default::default() }, TIMEOUT).await.unwrap();
    assert_eq!(list.jobs.iter().map(|j| j.id).collect::<Vec<_>>(), [id.0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_the_limit_and_the_value() {
    let node = Node::start(0).await;
    let client = node.client();
    let refused = |error: ClientError| match error {
        ClientError::Refused { message, .. } => message,
        other => panic!("{other}"),
    };
    let large = wire::NewJob { payload: vec![0; (1 << 20) + 1].into(), ..job("echo", "") };
    let message = refused(client.submit(large, TIMEOUT).await.unwrap_err());
    assert_eq!(message, "payload is 1048577 bytes, the limit is 1048576");
    let message = refused(client.submit(job("nope", ""), TIMEOUT).await.unwrap_err());
    assert_eq!(message, "there is no handler \"nope\"; the cluster file and the workers have echo, fail, sleep");
    let message = refused(client.submit_bulk(vec![job("echo", ""); 1001], TIMEOUT).await.unwrap_err());
    assert_eq!(message, "bulk is 1001 jobs, the limit is 1000");
    let message =
        refused(client.list(wire::ListRequest { limit: 1001, ..Default::default() }, TIMEOUT).await.unwrap_err());
    assert_eq!(message, "1001 jobs were asked for, the limit is 1000");
    for number in [99, 0, -1] {
        let unknown = wire::ListRequest { states: vec![JobState::Completed.into(), number], ..Default::default() };
        let message = refused(client.list(unknown, TIMEOUT).await.unwrap_err());
        assert_eq!(message, format!("job state is {number}, the limits are 1 to 9"));
    }
    let spec = Some(wire::FaultSpec { fault: Some(fault_spec::Fault::Kill(wire::KillFault {})) });
    let kill = wire::InjectFaultRequest { spec, ttl_ms: 0, label: String::new() };
    let status = node.admin().inject_fault(kill).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_of_the_benchmark_need_no_handler_in_the_cluster_file() {
    let node = Node::start(1).await;
    let client = node.client();
    let submitted = client.submit(job("bench", "x"), TIMEOUT).await.unwrap();
    // The executor of the node leaves them to the workers of the benchmark.
    client.submit(job("echo", ""), TIMEOUT).await.unwrap();
    let completed = wire::ListRequest { states: vec![JobState::Completed.into()], ..Default::default() };
    wait_for("a completed job", TIMEOUT, async || {
        wanted(client.list(completed.clone(), TIMEOUT).await.unwrap().jobs, |jobs| !jobs.is_empty())
    })
    .await;
    let claim = wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["bench".into()],
        max_jobs: 1,
        lease_ms: 60_000,
        ..Default::default()
    };
    let claimed = client.claim(claim).await.unwrap().jobs;
    assert_eq!(claimed.iter().map(|job| job.id).collect::<Vec<_>>(), [submitted.id]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observations_have_no_gap_and_can_be_resumed() {
    let node = Node::start(4).await;
    let client = node.client();
    client.submit(job("echo", "before"), TIMEOUT).await.unwrap();
    let mut admin = node.admin();
    let mut events = admin.observe(wire::ObserveRequest::default()).await.unwrap().into_inner();
    let Event::Snapshot(snapshot) = next(&mut events).await else { panic!("no snapshot first") };
    assert_eq!((snapshot.role(), snapshot.leader), (wire::Role::Leader, 1));
    for n in 0..20 {
        client.submit(job("echo", &n.to_string()), TIMEOUT).await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.len() < 40 {
        seen.extend(next_observations(&mut events).await);
    }
    assert!(seen.windows(2).all(|pair| pair[1].seq == pair[0].seq + 1), "an index is missing");
    assert!(seen.iter().all(|o| o.boot_id == snapshot.boot_id));

    let resume =
        wire::ObserveRequest { from_seq: Some(seen[10].seq), boot_id: snapshot.boot_id.clone(), ..Default::default() };
    let mut resumed = admin.observe(resume).await.unwrap().into_inner();
    assert!(matches!(next(&mut resumed).await, Event::Snapshot(_)));
    let mut again = Vec::new();
    while again.len() < 10 {
        again.extend(next_observations(&mut resumed).await);
    }
    assert_eq!(again[..10], seen[10..20]);
    // A client whose position is from an earlier run of the node gets all observations of the current run.
    let other_run =
        wire::ObserveRequest { from_seq: Some(seen[10].seq), boot_id: "other".into(), ..Default::default() };
    let mut from_start = admin.observe(other_run).await.unwrap().into_inner();
    assert!(matches!(next(&mut from_start).await, Event::Snapshot(_)));
    assert_eq!(next_observations(&mut from_start).await[0].seq, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn past_observations_are_sent_at_once_on_an_idle_node() {
    let node = Node::start(0).await;
    node.client().submit(job("echo", "x"), TIMEOUT).await.unwrap();
    let mut admin = node.admin();
    let newest = admin.status(wire::StatusRequest::default()).await.unwrap().into_inner();
    let observe = |from_seq| {
        let request =
            wire::ObserveRequest { from_seq: Some(from_seq), boot_id: newest.boot_id.clone(), ..Default::default() };
        let mut admin = admin.clone();
        async move {
            let mut events = admin.observe(request).await.unwrap().into_inner();
            assert!(matches!(next(&mut events).await, Event::Snapshot(_)));
            events
        }
    };
    // All observations come before any status, and none is reported as dropped.
    for from_seq in [0, 1] {
        let mut events = observe(from_seq).await;
        let mut seq = 0;
        while seq < newest.observation_seq {
            match next(&mut events).await {
                Event::Observations(wire::Observations { list, .. }) => {
                    assert!(list.iter().map(|observation| observation.seq).eq(seq + 1..=seq + list.len() as u64));
                    seq += list.len() as u64;
                }
                other => panic!("{other:?}"),
            }
        }
    }
    // Starting beyond the newest observation returns only new ones.
    let mut events = observe(u64::MAX).await;
    node.client().submit(job("echo", "y"), TIMEOUT).await.unwrap();
    assert!(next_observations(&mut events).await[0].seq > newest.observation_seq);
    // A status covers all observations before it. On an idle node a keepalive follows.
    let (mut seen, mut is_alive) = (0, false);
    while !is_alive {
        match next(&mut events).await {
            Event::Observations(wire::Observations { list, .. }) => seen = list[list.len() - 1].seq,
            Event::Status(status) => assert!(status.observation_seq >= seen, "{} {seen}", status.observation_seq),
            Event::StillHere(at_ms) => is_alive = at_ms > 0,
            other => panic!("{other:?}"),
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_observers_is_limited() {
    let node = Node::start(0).await;
    let mut admin = node.admin();
    let mut observers = Vec::new();
    let refusal = loop {
        match admin.observe(wire::ObserveRequest::default()).await {
            Ok(events) => observers.push(events),
            Err(status) => break status,
        }
    };
    assert_eq!((observers.len(), refusal.code()), (256, Code::ResourceExhausted));
    assert_eq!(refusal.message(), "this node has 256 observers, the limit");
    node.client().submit(job("echo", "x"), TIMEOUT).await.expect("others are served");
    let other = node.admin().observe(wire::ObserveRequest::default()).await;
    let _other = other.expect("another connection gets a place of the first");
    let mut newest = observers.pop().unwrap().into_inner();
    let ended = loop {
        if let Err(status) = tokio::time::timeout(TIMEOUT, newest.message()).await.expect("an event") {
            break status;
        }
    };
    assert_eq!(ended.code(), Code::ResourceExhausted);
    drop(observers);
    wait_for("a free place", TIMEOUT, async || Ok(admin.observe(wire::ObserveRequest::default()).await?)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_of_the_log_has_the_sizes_of_payloads_but_not_their_bytes() {
    use prost::Message as _;
    let node = Node::start(0).await;
    let mut admin = node.admin();
    let large = wire::NewJob { payload: raftdeck_test_support::noise(1 << 20).into(), ..job("echo", "") };
    let from = node.client().submit_bulk(vec![large; 4], TIMEOUT).await.unwrap()[0].index;
    let reply =
        admin.log_range(wire::LogRangeRequest { from, limit: 1000, with_payload: true }).await.unwrap().into_inner();
    assert!(reply.rows[0].payload_bytes > 4 << 20 && reply.encoded_len() < 10_000, "{reply:?}");
    let beyond = wire::LogRangeRequest { from: u64::MAX, limit: 1000, with_payload: true };
    assert!(admin.log_range(beyond).await.unwrap().into_inner().rows.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_and_reflection_are_served() {
    use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let node = Node::start(0).await;
    let open = channel(&node.api.to_string()).unwrap();
    let mut health = HealthClient::new(open.clone());
    wait_for("the node to serve", TIMEOUT, async || {
        let reply = health.check(HealthCheckRequest { service: "raftdeck.v1.Jobs".into() }).await?;
        wanted(reply.into_inner().status(), |status| *status == ServingStatus::Serving)
    })
    .await;
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut reflection = ServerReflectionClient::new(open);
    let mut answers = reflection.server_reflection_info(tokio_stream::once(request)).await.unwrap().into_inner();
    let answer = answers.message().await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::ListServicesResponse(list) = answer else { panic!("{answer:?}") };
    let names: Vec<String> = list.service.into_iter().map(|s| s.name).collect();
    for name in ["raftdeck.v1.Jobs", "raftdeck.v1.Admin"] {
        assert!(names.iter().any(|n| n == name), "{names:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_retries_jobs_and_pauses_queues() {
    let node = Node::start(0).await;
    let client = node.client();
    let in_mail = |delay_ms| wire::NewJob {
        queue: "mail".into(),
        delay_ms,
        timeout_ms: Some(60_000),
        retry_delay_ms: Some(5_000),
        ..job("echo", "x")
    };
    let later = client.submit(in_mail(3_600_000), TIMEOUT).await.unwrap();
    let claim = |wait_ms| wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["echo".into()],
        max_jobs: 1,
        lease_ms: 60_000,
        wait_ms,
        ..Default::default()
    };

    let paused = client.pause_queue("mail", TIMEOUT).await.unwrap();
    assert!(paused.changed && paused.index > later.index);
    assert!(!client.pause_queue("mail", TIMEOUT).await.unwrap().changed);
    assert!(client.pause_queue("empty", TIMEOUT).await.unwrap().changed, "a queue that never had a job");
    let retried = client.retry(JobId(later.id), TIMEOUT).await.unwrap();
    assert_eq!((retried.state(), retried.changed, retried.refused.as_str()), (JobState::Available, true, ""));
    let again = client.retry(JobId(later.id), TIMEOUT).await.unwrap();
    assert_eq!((again.state(), again.changed, again.refused.as_str()), (JobState::Available, false, ""));
    assert_eq!(client.claim(claim(0)).await.unwrap().jobs, [], "its queue is paused");
    let status = node.admin().status(wire::StatusRequest::default()).await.unwrap().into_inner();
    let queues: Vec<_> = status.queues.iter().map(|q| (q.name.as_str(), q.paused, q.available)).collect();
    assert_eq!(queues, [("empty", true, 0), ("mail", true, 1)]);

    // The resume wakes up the claim that waits.
    let (claimed, resumed) = tokio::join!(client.claim(claim(10_000)), async {
        client.submit(wire::NewJob { delay_ms: 3_600_000, ..job("echo", "") }, TIMEOUT).await.unwrap();
        client.resume_queue("mail", TIMEOUT).await.unwrap()
    });
    assert!(resumed.changed);
    let claimed = claimed.unwrap().jobs;
    assert_eq!(claimed.iter().map(|job| job.id).collect::<Vec<_>>(), [later.id]);
    let running = client.retry(JobId(later.id), TIMEOUT).await.unwrap();
    let refusal = format!("job {} is already running (token {})", later.id, claimed[0].token);
    assert_eq!((running.state(), running.refused), (JobState::Running, refusal));
    let read = client.get(JobId(later.id), 0, TIMEOUT).await.unwrap().job.unwrap();
    assert_eq!((read.timeout_ms, read.retry_delay_ms), (Some(60_000), Some(5_000)), "all settings of the job");
    assert!(read.history.iter().any(|event| event.what == "retried"));

    client.ack(JobId(later.id), LeaseToken(claimed[0].token), "".into(), TIMEOUT).await.unwrap();
    let finished = client.retry(JobId(later.id), TIMEOUT).await.unwrap();
    assert_eq!(finished.refused, format!("job {} is completed", later.id));
    assert_eq!(finished.state(), JobState::Completed);
    let unknown = client.retry(JobId(99), TIMEOUT).await.unwrap_err();
    assert!(matches!(&unknown, ClientError::Refused { code: Code::NotFound, .. }), "{unknown}");
    let wrong = client.pause_queue("a b", TIMEOUT).await.unwrap_err();
    assert_eq!(wrong.to_string(), "queue name is \"a b\", only a-z A-Z 0-9 . _ - : are allowed");
    node.stop().await;
}

/// Queue names may be ids of orders, so a cluster can have very many queues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_lists_the_busiest_queues_and_pages_list_all() {
    let node = Node::start(0).await;
    let order = |order: usize| wire::NewJob { queue: format!("order-{order:03}"), ..job("echo", "") };
    node.client().submit_bulk((0..500).chain([321, 321]).map(order).collect(), TIMEOUT).await.unwrap();
    let status = node.admin().status(wire::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.queues.len(), status.other_queue_count), (200, 300));
    assert_eq!(status.other_queues.unwrap().available, 300);
    assert!(status.queues.iter().any(|queue| (queue.name.as_str(), queue.available) == ("order-321", 3)));
    let mut names = vec![String::new()];
    loop {
        let request = wire::StatusRequest { queues_after: names.last().cloned() };
        let page = node.admin().status(request).await.unwrap().into_inner().queues;
        if page.is_empty() {
            break;
        }
        names.extend(page.into_iter().map(|queue| queue.name));
    }
    assert_eq!(names.len(), 501);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_behind_thousands_of_others_is_listed() {
    let node = Node::start(0).await;
    let client = node.client();
    let first = client.submit(wire::NewJob { delay_ms: 3_600_000, ..job("echo", "") }, TIMEOUT).await.unwrap();
    for _ in 0..6 {
        client.submit_bulk(vec![job("echo", ""); 1000], TIMEOUT).await.unwrap();
    }
    let states = vec![JobState::Scheduled.into()];
    let list = client.list(wire::ListRequest { states, ..Default::default() }, TIMEOUT).await.unwrap();
    assert_eq!(list.jobs.iter().map(|job| job.id).collect::<Vec<_>>(), [first.id]);
    let (limit, before_id) = (1000, 5500);
    let list = client.list(wire::ListRequest { limit, before_id, ..Default::default() }, TIMEOUT).await.unwrap();
    assert_eq!((list.jobs.len(), list.jobs[0].id, list.jobs[999].id, list.more), (1000, 5499, 4500, true));
    node.stop().await;
}

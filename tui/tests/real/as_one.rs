//! Tests that several groups behave as one, for callers that name no group and for features that span groups.

use std::collections::BTreeSet;

use futures_util::{FutureExt as _, future::join_all};
use raftdeck_shared::{
    certificate::AUTHORITIES,
    client::{Channel, Client, ClientError, Credentials, jobs},
    groups::group_of_job,
    ids::{GroupId, JobId},
    wire::{self, JobState, NewJob, SessionCall, answer::Outcome, call, jobs_client::JobsClient},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9},
    wait::{wait_for, wanted},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, transport::Endpoint};

use super::{
    TIMEOUT,
    routing::{in_group, job, queue, start, until},
    users::add_user,
};

/// Waits until every group has a leader.
async fn ready(cluster: &Cluster) {
    cluster.client(None).limits(TIMEOUT).await.unwrap();
}

async fn open(plain: &mut JobsClient<Channel>) -> impl FnMut() -> Option<SessionCall> + use<> {
    let (id, mut seq) = (plain.open_session(wire::OpenSessionRequest {}).await.unwrap().into_inner().session, 0);
    move || {
        seq += 1;
        Some(SessionCall { id, seq })
    }
}

fn claim(wait_ms: u64, session: Option<SessionCall>) -> wire::ClaimRequest {
    let (worker, handlers) = ("w".into(), vec!["own".into()]);
    wire::ClaimRequest { worker, handlers, max_jobs: 1, lease_ms: 60_000, wait_ms, session, ..Default::default() }
}

fn after(parent: u64, if_failed: &str, job: NewJob) -> NewJob {
    NewJob { after: vec![wire::After { job: parent, if_failed: if_failed.into(), ..Default::default() }], ..job }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_for_one_group_works_through_any_node() {
    let cluster = start(3, 1);
    ready(&cluster).await;
    let (mut one, mut two) = (cluster.jobs("n1"), cluster.jobs("n2"));
    let mut next = open(&mut one).await;
    let register = wire::RegisterRequest {
        worker: "w".into(),
        handlers: vec!["new".into()],
        session: next(),
        ..Default::default()
    };
    one.register(register).await.unwrap();
    assert_eq!(two.workers(wire::WorkersRequest::default()).await.unwrap().into_inner().workers.len(), 1);

    let lost =
        NewJob { after: vec![wire::After { job: 2 * JobId::PER_GROUP + 99, ..Default::default() }], ..job("own", 4) };
    for (bad, code) in [(job("typo", 4), Code::InvalidArgument), (lost, Code::NotFound)] {
        let refused =
            one.submit_bulk(wire::SubmitBulkRequest { jobs: vec![job("own", 2), bad], session: next() }).await;
        assert_eq!(refused.unwrap_err().code(), code);
    }
    let bulk = wire::SubmitBulkRequest { jobs: [4, 2, 3, 2].map(|group| job("own", group)).to_vec(), session: next() };
    let made = one.submit_bulk(bulk.clone()).await.unwrap().into_inner().jobs;
    assert_eq!(Vec::from_iter(made.iter().map(|job| group_of_job(job.id).0)), [4, 2, 3, 2]);
    assert_eq!(two.submit_bulk(bulk).await.unwrap().into_inner().jobs, made, "a call runs once");

    let (mut listed, mut request) =
        (BTreeSet::new(), wire::ListRequest { limit: 3, min_index: 9_999, ..Default::default() });
    for node in [&mut one, &mut two] {
        let page = node.list(request.clone()).await.unwrap().into_inner();
        listed.extend(page.jobs.iter().map(|job| job.id));
        request.before_id = page.next_before;
    }
    assert_eq!(listed, made.iter().map(|job| job.id).collect(), "a refused bulk makes no job");
    let counted = two.list(wire::ListRequest { summary: true, ..Default::default() }).await.unwrap().into_inner();
    assert_eq!((counted.summary.unwrap().jobs, counted.more), (4, false));

    let mut leases = Vec::new();
    for _ in &made {
        let claim = claim(0, next());
        let jobs = one.claim(claim.clone()).await.unwrap().into_inner().jobs;
        let mut repeated = two.claim(claim).await.unwrap().into_inner().jobs;
        // Deadlines are in log time, so they shift when log time catches up with the wall clock, even by a millisecond.
        assert!(repeated[0].deadline_ms >= jobs[0].deadline_ms);
        repeated[0].deadline_ms = jobs[0].deadline_ms;
        assert_eq!(repeated, jobs, "a repeated claim gets the same jobs");
        leases.push(wire::LeaseRef { job: jobs[0].id, token: jobs[0].token });
    }
    leases.insert(1, wire::LeaseRef { job: made[0].id, token: 1 });
    let heartbeat = wire::HeartbeatLeasesRequest { leases: leases.clone(), lease_ms: 60_000, session: next() };
    let renewals = two.heartbeat(heartbeat).await.unwrap().into_inner().renewals;
    let is_stale =
        |renewal: &wire::LeaseRenewal| matches!(renewal.outcome, Some(wire::lease_renewal::Outcome::Refused(_)));
    assert_eq!(Vec::from_iter(renewals.iter().map(is_stale)), [false, true, false, false, false]);

    // On the stream, without a group.
    let acks = leases.into_iter().map(|lease| wire::Ack { lease: Some(lease), ..Default::default() }).collect();
    let ack = call::Request::Ack(wire::AckRequest { acks, session: next() });
    let wait = call::Request::Claim(claim(20_000, (open(&mut two).await)()));
    let calls = [(1, wait), (2, ack)].map(|(number, request)| wire::Call { number, group: 0, request: Some(request) });
    let mut answers = one
        .calls(tokio_stream::iter([wire::CallFrame { calls: calls.to_vec(), ..Default::default() }]))
        .await
        .unwrap()
        .into_inner();
    let mut answer = async || answers.message().await.unwrap().unwrap().answers.remove(0).outcome.unwrap();
    let Outcome::Ack(acked) = answer().await else { panic!("expected the ack") };
    assert_eq!(acked.settled.iter().filter(|settled| settled.state() == JobState::Completed).count(), 4);
    let late = two
        .submit(wire::SubmitRequest { job: Some(job("own", 3)), session: None })
        .await
        .unwrap()
        .into_inner()
        .job
        .unwrap();
    let Outcome::Claim(claimed) = answer().await else { panic!("expected the claim") };
    assert_eq!(claimed.jobs[0].id, late.id);
    for made in made {
        let read = one.get(wire::GetRequest { id: made.id, ..Default::default() }).await.unwrap().into_inner();
        assert_eq!(read.job.unwrap().state(), JobState::Completed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_claims_that_wait_hold_up_no_other_call_and_end_with_their_callers() {
    let cluster = start(3, 1);
    ready(&cluster).await;
    let statuses = cluster.all_statuses().await;
    let other = statuses.iter().find(|status| status.groups[1].voters != [status.node]).unwrap();
    let mut plain = cluster.jobs(&other.name);
    let claim = |wait_ms| wire::ClaimRequest { queues: vec![queue(2)], ..claim(wait_ms, None) };
    let submit = wire::SubmitRequest { job: Some(job("own", 2)), session: None };

    // Send more claims than one stream has room for, followed by a submit. One of the claims takes that job.
    let mut streams = Vec::new();
    for _ in 0..2 {
        let requests =
            (0..520).map(|_| call::Request::Claim(claim(50_000))).chain([call::Request::Submit(submit.clone())]);
        let calls =
            (1..).zip(requests).map(|(number, request)| wire::Call { number, group: 0, request: Some(request) });
        let frame = wire::CallFrame { calls: calls.collect(), ..Default::default() };
        let mut answers = plain.calls(tokio_stream::iter([frame])).await.unwrap().into_inner();
        let is_submit = |answer: &wire::Answer| matches!(answer.outcome, Some(Outcome::Submit(_)));
        let submitted = async { while !answers.message().await.unwrap().unwrap().answers.iter().any(is_submit) {} };
        tokio::time::timeout(TIMEOUT, submitted).await.expect("the submit waits behind the claims");
        streams.push(answers);
    }

    drop(streams);
    let mut taken = 0;
    wait_for("a job that no claim takes whose caller has gone", TIMEOUT, async || {
        plain.submit(submit.clone()).await?;
        let jobs = plain.claim(claim(0)).await?.into_inner().jobs;
        taken += usize::from(jobs.is_empty());
        wanted(jobs, |jobs| !jobs.is_empty())
    })
    .await;
    assert!(taken < 100, "{taken} jobs went to the claims on the streams, long after their callers had gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_claim_is_served_behind_more_idle_ones_than_a_connection_has_streams() {
    claim_behind_idle_ones(vec![queue(2)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_over_several_groups_is_served_behind_many_idle_ones() {
    claim_behind_idle_ones(vec![queue(2), queue(3)]).await;
}

async fn claim_behind_idle_ones(queues: Vec<String>) {
    let cluster = start(3, 1);
    ready(&cluster).await;
    let statuses = cluster.all_statuses().await;
    let other = statuses.iter().find(|status| status.groups[1].voters != [status.node]).unwrap();
    let claim = wire::ClaimRequest { queues, ..claim(50_000, None) };
    let idle = wire::ClaimRequest { handlers: vec!["idle".into()], ..claim.clone() };
    // The delay makes the claim wait for the job.
    let submit = wire::SubmitRequest { job: Some(NewJob { delay_ms: 1_000, ..job("own", 2) }), session: None };
    let mut streams = Vec::new();
    for _ in 0..3 {
        let mut requests = vec![call::Request::Claim(idle.clone()); 600];
        requests.extend([call::Request::Submit(submit.clone()), call::Request::Claim(claim.clone())]);
        let calls =
            (1..).zip(requests).map(|(number, request)| wire::Call { number, group: 0, request: Some(request) });
        let frame = wire::CallFrame { calls: calls.collect(), ..Default::default() };
        let mut answers = cluster.jobs(&other.name).calls(tokio_stream::iter([frame])).await.unwrap().into_inner();
        // The idle claims must still be waiting, so only the submit and the last claim have answers.
        let mut answered = Vec::new();
        while answered.len() < 2 {
            answered.extend(answers.message().await.unwrap().unwrap().answers);
        }
        answered.sort_by_key(|answer| answer.number);
        assert_eq!(Vec::from_iter(answered.iter().map(|answer| answer.number)), [601, 602]);
        assert!(matches!(&answered[1].outcome, Some(Outcome::Claim(reply)) if reply.jobs.len() == 1), "{answered:?}");
        streams.push(answers);
    }
    assert!(streams[0].message().now_or_never().is_none(), "the last claim was served only when idle ones had ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_no_answers_keeps_no_other_worker_waiting() {
    let cluster = start(1, 1);
    ready(&cluster).await;
    let claim = wire::ClaimRequest { queues: vec![queue(2), queue(3)], ..claim(50_000, None) };
    let idle = call::Request::Claim(wire::ClaimRequest { handlers: vec!["idle".into()], ..claim.clone() });
    let submit = |delay_ms| wire::SubmitRequest { job: Some(NewJob { delay_ms, ..job("own", 2) }), session: None };

    // The flow control window is so small that a few unread answers block the node's side of the stream.
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.file.nodes[0].api)).unwrap();
    let mut stalled = JobsClient::new(endpoint.initial_stream_window_size(64).connect().await.unwrap());
    let frame = |numbers: std::ops::Range<u64>, request: call::Request| {
        let calls = numbers.map(|number| wire::Call { number, group: 0, request: Some(request.clone()) });
        wire::CallFrame { calls: calls.collect(), ..Default::default() }
    };
    let (frames, sent) = tokio::sync::mpsc::channel(100);
    frames.send(frame(1..300, idle)).await.unwrap();
    let _unread = stalled.calls(ReceiverStream::new(sent)).await.unwrap();

    // Each submit wakes all idle claims, so the stream blocks while some of them are looking for a job.
    let mut other = cluster.jobs("n1");
    for number in 300..320 {
        frames.send(frame(number..number + 1, call::Request::Submit(submit(3_600_000)))).await.unwrap();
        other.submit(submit(100)).await.unwrap();
        assert_eq!(other.claim(claim.clone()).await.unwrap().into_inner().jobs.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_stop_of_a_leader_leaves_no_forwarded_call_undecided() {
    let cluster = std::sync::Arc::new(start(3, 3));
    ready(&cluster).await;
    let leader = super::groups::settled(&cluster, |_| true).await[1].leader.unwrap();
    let other = cluster.file.nodes.iter().find(|node| node.id != leader).unwrap();
    let plain = cluster.jobs(&other.name);
    let restart = format!("restart {leader}");
    let restarted = tokio::task::spawn_blocking({
        let cluster = std::sync::Arc::clone(&cluster);
        move || cluster.run(&restart)
    });
    let work = async || {
        let (mut worker, mut submitter, mut jobs) = (plain.clone(), plain.clone(), 0);
        while !restarted.is_finished() {
            let claim = wire::ClaimRequest { queues: vec![queue(2)], ..claim(1_000, None) };
            let submit = wire::SubmitRequest { job: Some(job("own", 2)), session: None };
            let (claimed, submitted) = tokio::join!(worker.claim(claim), submitter.submit(submit));
            for status in [claimed.as_ref().err(), submitted.as_ref().err()].into_iter().flatten() {
                assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
            }
            jobs += claimed.map_or(0, |claimed| claimed.into_inner().jobs.len());
        }
        jobs
    };
    assert!(join_all((0..8).map(|_| work())).await.iter().sum::<usize>() > 0);
    restarted.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_call_keeps_its_user_role_and_queues() {
    let cluster = Cluster::with_options("--tls --nodes 3 --groups 4 --replicas 1");
    let (own, other) = ([queue(2), queue(3), queue(4)], "other");
    let connect = |token: &str, place: usize| {
        let credentials = Credentials::with_token(&cluster.path("certs").join(AUTHORITIES), token).unwrap();
        credentials.channel(&cluster.file.nodes[place].api.to_string()).unwrap()
    };
    let alice = add_user(&cluster, "alice", "operator", &own.each_ref().map(String::as_str));
    let bob = add_user(&cluster, "bob", "worker", &[]);
    let nodes = cluster.file.nodes.iter().map(|node| node.api.to_string());
    let client = Client::with_credentials(cluster.credentials(), nodes).unwrap();
    client.limits(TIMEOUT).await.unwrap();
    let hidden = client.submit(NewJob { queue: other.into(), ..job("bench", 2) }, TIMEOUT).await.unwrap().id;
    let claim = wire::ClaimRequest { handlers: vec!["bench".into()], ..claim(0, None) };
    for place in 0..3 {
        let (mut alice, mut bob) = (jobs(connect(&alice, place)), jobs(connect(&bob, place)));
        wait_for("the users", TIMEOUT, async || Ok(bob.open_session(wire::OpenSessionRequest {}).await?)).await;
        let mut next = open(&mut alice).await;
        let bulk =
            wire::SubmitBulkRequest { jobs: [2, 3, 4].map(|group| job("bench", group)).to_vec(), session: next() };
        assert_eq!(bob.submit_bulk(bulk.clone()).await.unwrap_err().code(), Code::PermissionDenied);
        alice.submit_bulk(bulk).await.unwrap();
        assert_eq!(
            bob.claim(wire::ClaimRequest { session: next(), ..claim.clone() }).await.unwrap_err().code(),
            Code::PermissionDenied
        );
        for _ in 0..3 {
            let leased = alice.claim(claim.clone()).await.unwrap().into_inner().jobs.remove(0);
            let lease = Some(wire::LeaseRef { job: leased.id, token: leased.token });
            let ack = wire::AckRequest { acks: vec![wire::Ack { lease, ..Default::default() }], session: None };
            assert_eq!(bob.ack(ack.clone()).await.unwrap_err().code(), Code::PermissionDenied);
            assert_eq!(alice.ack(ack).await.unwrap().into_inner().settled[0].state(), JobState::Completed);
        }
        assert_eq!(alice.claim(claim.clone()).await.unwrap().into_inner().jobs, []);
        assert_eq!(
            alice.get(wire::GetRequest { id: hidden, ..Default::default() }).await.unwrap_err().code(),
            Code::NotFound
        );
        assert_eq!(
            alice.cancel(wire::CancelRequest { id: hidden, session: None }).await.unwrap_err().code(),
            Code::NotFound
        );
        let listed = alice.list(wire::ListRequest::default()).await.unwrap().into_inner().jobs;
        assert!(!listed.is_empty() && listed.iter().all(|job| job.id != hidden), "{listed:?}");
    }
    let forward =
        wire::groups_client::GroupsClient::new(connect(&bob, 0)).forward(wire::ForwardRequest::default()).await;
    assert_eq!(forward.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn parents_schedules_and_locks_of_other_groups_count() {
    let cluster = start(1, 1);
    let client = cluster.client(None);
    let submit = async |job| client.submit(job, TIMEOUT).await;
    let parent = submit(NewJob { events: vec!["go".into()], ..job("own", 2) }).await.unwrap().id;
    let child = submit(after(parent, "", job("own", 3))).await.unwrap().id;
    let last = submit(after(child, "", job("own", 4))).await.unwrap().id;
    let read = async |id| client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap();
    assert_eq!(read(parent).await.dependents, [child]);
    let tree = Vec::from_iter(read(last).await.dependencies.iter().map(|line| (line.depth, line.state())));
    assert_eq!(tree, [(0, JobState::Blocked), (1, JobState::Blocked), (2, JobState::Unspecified)]);
    client.cancel(JobId(parent), TIMEOUT).await.unwrap();
    let late_child = submit(after(parent, "", job("own", 3))).await.unwrap().id;
    wait_for("the cancellation of the late child", TIMEOUT, async || {
        wanted(read(late_child).await.state(), |state| *state == JobState::Cancelled)
    })
    .await;
    let refused = submit(after(parent + 9, "run", job("own", 3))).await;
    assert!(matches!(refused, Err(ClientError::Refused { code: Code::NotFound, .. })), "{refused:?}");

    for name in ["a", "b", "c"] {
        let set = async |group| {
            let schedule = wire::Schedule {
                name: name.into(),
                cron: "0 0 1 1 *".into(),
                job: Some(job("own", group)),
                ..Default::default()
            };
            let request = wire::SetScheduleRequest { schedule: Some(schedule), ..Default::default() };
            cluster
                .jobs("n1")
                .set_schedule(in_group(Some(group), request))
                .await
                .map(drop)
                .map_err(|status| status.code())
        };
        let mut outcomes = join_all([2, 3, 4].map(set)).await;
        outcomes.sort_by_key(Result::is_err);
        assert_eq!(outcomes, [Ok(()), Err(Code::AlreadyExists), Err(Code::AlreadyExists)]);
    }
    let remove = wire::ChangeScheduleRequest {
        name: "a".into(),
        change: Some(wire::change_schedule_request::Change::Remove(true)),
        ..Default::default()
    };
    let with_run = wire::ChangeScheduleRequest { run: true, ..remove.clone() };
    assert_eq!(cluster.jobs("n1").change_schedule(with_run).await.unwrap_err().code(), Code::InvalidArgument);
    assert!(cluster.jobs("n1").change_schedule(remove).await.unwrap().into_inner().changed);
    for group in [None, Some(2)] {
        let unknown = cluster
            .jobs("n1")
            .schedules(in_group(group, wire::SchedulesRequest { name: "a\0\x1b[2J".into(), min_index: 0 }))
            .await;
        assert_eq!(unknown.unwrap_err().message(), r"there is no schedule a\u{0}\u{1b}[2J");
    }

    let submit = cluster.command(&["submit", "own"]);
    let words = [submit.get_program()].into_iter().chain(submit.get_args());
    let script = r#""$@" --fence nightly:$FENCE_TOKEN >&2 && echo $FENCE_TOKEN"#;
    let held = CallOutput::of(
        &cluster.command(&["lock", "nightly"]).args(["--", "sh", "-c", script, "sh"]).args(words).output().unwrap(),
    );
    assert_eq!(held.code, 0, "{held:?}");
    let lost = cluster.call(&["submit", "own", "--fence", &format!("nightly:{}", held.out.trim())]);
    assert!(lost.code == 1 && lost.err.contains("does not hold the lock"), "{lost:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_down_gets_an_event_later_and_stops_no_worker() {
    let cluster = start(4, 1);
    let client = cluster.client(None);
    let submit = async |group| {
        client.submit(NewJob { events: vec!["go".into()], ..job("own", group) }, TIMEOUT).await.unwrap().id
    };
    let (down, up) = (submit(2).await, submit(3).await);
    let statuses = cluster.all_statuses().await;
    let (lost, other): (Vec<_>, Vec<_>) = statuses.iter().partition(|status| status.groups[1].voters == [status.node]);
    kill_9([lost[0].pid]);
    cluster.run("event go");
    let mut plain = cluster.jobs(&other[0].name);
    let mut next = open(&mut plain).await;
    let claimed = plain.claim(claim(5_000, next())).await.unwrap().into_inner().jobs.remove(0);
    assert_eq!(claimed.id, up);
    let leases = [down, up].map(|job| wire::LeaseRef { job, token: claimed.token }).to_vec();
    let request = wire::HeartbeatLeasesRequest { leases, lease_ms: 60_000, session: None };
    let renewals = plain.heartbeat(request).await.unwrap().into_inner().renewals;
    let outcomes = Vec::from_iter(renewals.into_iter().map(|renewal| renewal.outcome));
    assert!(matches!(outcomes[..], [None, Some(wire::lease_renewal::Outcome::DeadlineMs(_))]), "{outcomes:?}");
    cluster.up();
    let later = submit(2).await;
    until(&client, down, JobState::Available).await;
    until(&client, later, JobState::Blocked).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_finished_counts_for_the_cluster() {
    let cluster = Cluster::start(
        1,
        "[groups]\ncount = 4\nreplicas = 1\n[jobs]\nkeep_finished = 4\n[jobs.queues.audit]\nkeep_finished = 9\n",
    );
    let client = cluster.client(None);
    let mut ids = Vec::new();
    for queue in ["audit".into()].into_iter().chain([2, 2, 2, 3, 4, 3, 4, 3].map(queue)) {
        ids.push(client.submit(NewJob { queue, delay_ms: 600_000, ..job("echo", 2) }, TIMEOUT).await.unwrap().id);
        client.cancel(JobId(ids[ids.len() - 1]), TIMEOUT).await.unwrap();
        // On a busy machine, a group's log time may be a little ahead. The next job must finish later than this one.
        let finished_ms = client.get(JobId(ids[ids.len() - 1]), 0, TIMEOUT).await.unwrap().job.unwrap().finished_at_ms;
        let has_passed = async || wanted(raftdeck_text::now_ms(), |now_ms| *now_ms > finished_ms.unwrap() + 2);
        wait_for("the clock to pass the job's end", TIMEOUT, has_passed).await;
    }
    ids.drain(1..5);
    let listed = async || {
        let jobs = client.list(wire::ListRequest::default(), TIMEOUT).await?.jobs;
        wanted(Vec::from_iter(jobs.iter().rev().map(|job| job.id)), |listed| *listed == ids)
    };
    wait_for("the newest jobs alone", TIMEOUT, listed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_counts_for_as_long_as_it_exists() {
    let cluster = start(1, 1);
    let client = cluster.client(None);
    let mut parents = Vec::new();
    for _ in 0..2 {
        parents.push(client.submit(job("echo", 2), TIMEOUT).await.unwrap().id);
        until(&client, parents[parents.len() - 1], JobState::Completed).await;
    }
    // These jobs expire at once, and push the parents out of the 10,000 most recently finished jobs.
    let many = vec![NewJob { expires_ms: Some(1), ..job("own", 2) }; 1000];
    let mut last = 0;
    for _ in 0..11 {
        last = client.submit_bulk(many.clone(), TIMEOUT).await.unwrap()[999].id;
    }
    until(&client, last, JobState::Discarded).await;
    client
        .in_group(GroupId(2))
        .call(wire::DeleteRequest { ids: vec![parents[1]], session: None }, TIMEOUT)
        .await
        .unwrap();
    for group in [2, 3] {
        let child = client.submit(after(parents[0], "", job("own", group)), TIMEOUT).await.unwrap();
        assert_eq!(child.state(), JobState::Available);
        let refused = client.submit(after(parents[1], "", job("own", group)), TIMEOUT).await;
        assert!(matches!(refused, Err(ClientError::Refused { code: Code::OutOfRange, .. })), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_list_each_job_once_after_the_clocks_were_set_back() {
    let cluster = start(1, 1);
    ready(&cluster).await;
    let client = cluster.client(None);
    let mut made = Vec::new();
    let mut submit = async |group| {
        let id = client.submit(job("own", group), TIMEOUT).await.unwrap().id;
        made.push(id);
        client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap().submitted_at_ms
    };
    let false_future_ms = submit(2).await + 240_000;
    for (command, is_ahead) in [(&["clock", "n1", "--offset", "5m"][..], true), (&["heal"], false)] {
        assert_eq!(cluster.call(command).code, 0);
        for group in [2, 3, 2, 4] {
            let follows = async || wanted(submit(group).await, |at_ms| (*at_ms > false_future_ms) == is_ahead);
            wait_for("the group's time to follow the clock", TIMEOUT, follows).await;
        }
    }

    let mut listed = Vec::new();
    let mut request = wire::ListRequest { limit: 2, ..Default::default() };
    while listed.len() <= made.len() {
        let page = cluster.jobs("n1").list(request.clone()).await.unwrap().into_inner();
        listed.extend(page.jobs.iter().map(|job| job.id));
        if !page.more {
            break;
        }
        (request.before_id, request.before_ms) = (page.next_before, page.next_before_ms);
    }
    assert_eq!(listed.first(), made.last(), "the newest job comes first");
    listed.sort_unstable();
    made.sort_unstable();
    assert_eq!(listed, made);
}

//! Jobs in a cluster with several groups.

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use raftdeck_shared::{
    client::{Client, ClientError},
    groups::{GROUP_HEADER, GROUPS_HEADER, group_of_job, group_of_queue},
    ids::{GroupId, JobId},
    wire::{self, JobState, NewJob},
    worker::{Options, Worker},
};
use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};
use tokio::sync::Mutex;
use tonic::{Code, Request};

use super::TIMEOUT;

pub(super) fn start(nodes: u16, replicas: usize) -> Cluster {
    Cluster::start(nodes, &format!("[groups]\ncount = 4\nreplicas = {replicas}\n[handlers.own]\nexternal = true\n"))
}

pub(super) fn queue(group: u64) -> String {
    (0..100).map(|number| format!("q{number}")).find(|queue| group_of_queue(queue, 4).0 == group).unwrap()
}

pub(super) fn job(handler: &str, group: u64) -> NewJob {
    NewJob { handler: handler.into(), queue: queue(group), ..NewJob::default() }
}

pub(super) fn in_group<T>(group: Option<u64>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(group) = group {
        request.metadata_mut().insert(GROUP_HEADER, group.into());
    }
    request
}

pub(super) async fn until(client: &Client, id: u64, state: JobState) {
    let has_state = async || {
        wanted(client.get(JobId(id), 0, TIMEOUT).await.unwrap().job.ok_or("no job")?, |job| job.state() == state)
    };
    wait_for(&format!("job {id} to be {state:?}"), TIMEOUT, has_state).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_routed_split_and_merged() {
    let cluster = start(1, 1);
    let (client, mut plain) = (cluster.client(None), cluster.jobs("n1"));
    let mut ids = BTreeSet::new();
    for group in [4, 2, 3, 2, 4, 3, 3] {
        let id = client.submit(job("own", group), TIMEOUT).await.unwrap().id;
        assert_eq!(group_of_job(id), GroupId(group));
        ids.insert(id);
    }
    let bulk = client.submit_bulk(vec![job("own", 2), job("own", 3)], TIMEOUT).await;
    assert!(matches!(bulk, Err(ClientError::Refused { code: Code::InvalidArgument, .. })), "{bulk:?}");

    let submit = |group, session| in_group(group, wire::SubmitRequest { job: Some(job("own", 3)), session });
    ids.insert(plain.submit(submit(None, None)).await.unwrap().into_inner().job.unwrap().id);
    let wrong = plain.submit(submit(Some(2), None)).await.unwrap_err();
    assert_eq!(wrong.message(), "the call names group 2, but belongs to group 3");
    assert_eq!(wrong.metadata().get(GROUPS_HEADER).unwrap(), "4");
    let id = plain.open_session(in_group(Some(2), wire::OpenSessionRequest {})).await.unwrap().into_inner().session;
    for (group, code) in [(None, Code::InvalidArgument), (Some(3), Code::PermissionDenied)] {
        assert_eq!(plain.submit(submit(group, Some(wire::SessionCall { id, seq: 1 }))).await.unwrap_err().code(), code);
    }

    let all = client.list(wire::ListRequest::default(), TIMEOUT).await.unwrap().jobs;
    assert_eq!(BTreeSet::from_iter(all.iter().map(|job| job.id)), ids);
    assert!(all.is_sorted_by(|a, b| a.submitted_at_ms >= b.submitted_at_ms));
    let mut request = wire::ListRequest { limit: 3, ..Default::default() };
    for expected in all.chunks(3) {
        let page = client.list(request.clone(), TIMEOUT).await.unwrap();
        assert_eq!((&page.jobs[..], page.more), (expected, expected.len() == 3));
        assert_eq!(cluster.client(None).list(request.clone(), TIMEOUT).await.unwrap(), page, "also for a new client");
        request.before_id = page.next_before;
    }
    assert_eq!(cluster.client(None).summarize(Default::default(), TIMEOUT).await.unwrap().jobs, 8);

    let (worker, handlers) = ("w".into(), vec!["own".into()]);
    let claim = wire::ClaimRequest { worker, handlers, max_jobs: 1, lease_ms: 60_000, ..Default::default() };
    let mut acks = Vec::new();
    for _ in &ids {
        let [job] = &client.claim(claim.clone()).await.unwrap().jobs[..] else { panic!("expected one job") };
        acks.push(wire::Ack { lease: Some(wire::LeaseRef { job: job.id, token: job.token }), ..Default::default() });
    }
    acks.insert(0, wire::Ack { lease: ids.last().map(|&job| wire::LeaseRef { job, token: 1 }), ..Default::default() });
    let settled = client.ack_all(acks, TIMEOUT).await.unwrap();
    assert_eq!(Vec::from_iter((0..9).filter(|place| !settled[*place].refused.is_empty())), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_keep_keys_together_and_share_the_labels_of_a_worker() {
    let cluster = start(1, 1);
    let client = cluster.client(None);
    cluster.run("pause hot@3");
    let (mut ids, hot) = (Vec::new(), NewJob { queue: "hot@3".into(), needs: vec!["gpu".into()], ..job("own", 2) });
    for (key, groups) in [("", 3), ("k", 1)] {
        let mut used = BTreeSet::new();
        for _ in 0..3 {
            let job = NewJob { key: key.into(), max_attempts: Some(1), ..hot.clone() };
            let id = client.submit(job, TIMEOUT).await.unwrap().id;
            used.insert(group_of_job(id));
            ids.push(id);
        }
        assert_eq!(used.len(), groups);
    }
    let queues = cluster.call(&["queues", "--json"]).json();
    assert_eq!((&queues["queues"][0]["available"], &queues["queues"][0]["paused"]), (&6.into(), &true.into()));
    let (gpu, options) =
        (Arc::new(Mutex::new(())), Options { labels: [("gpu".into(), 1)].into(), ..Options::default() });
    let worker = Worker::new("w", cluster.client(None), options).handle("own", move |_| {
        let gpu = Arc::clone(&gpu).try_lock_owned();
        async {
            let _gpu = gpu.expect("one job at a time");
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok("".into())
        }
    });
    tokio::spawn(worker.run(pending::<()>()));
    cluster.run("resume hot@3");
    for id in ids {
        until(&client, id, JobState::Completed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_waits_for_one_of_a_group_that_is_down_while_others_run() {
    let cluster = start(4, 1);
    let client = cluster.client(None);
    let parent = client.submit(NewJob { events: vec!["go".into()], ..job("echo", 2) }, TIMEOUT).await.unwrap().id;
    let statuses = cluster.all_statuses().await;
    let kill = |group: usize| kill_9(statuses.iter().filter(|s| s.groups[group - 1].voters == [s.node]).map(|s| s.pid));
    kill(2);
    let after = vec![wire::After { job: parent, ..Default::default() }];
    let child = client.submit(NewJob { after, ..job("echo", 3) }, TIMEOUT).await.unwrap();
    assert_eq!(child.state(), JobState::Blocked);
    kill(3);
    until(&client, client.submit(job("echo", 4), TIMEOUT).await.unwrap().id, JobState::Completed).await;
    cluster.up();
    until(&client, child.id, JobState::Blocked).await;
    cluster.run("event go");
    until(&client, child.id, JobState::Completed).await;
}

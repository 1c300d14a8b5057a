//! The memory budget of a node.

use std::time::Duration;

use raftdeck_shared::{
    client::{Client, ClientError, channel},
    etcd::etcdserverpb::{
        DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, kv_client::KvClient, request_op::Request,
    },
    wire::{Ack, After, CancelRequest, ClaimRequest, ClaimedJob, LeaseRef, NewJob},
};
use raftdeck_test_support::{cluster::Cluster, wait::wait_for};
use tonic::Code;

use super::TIMEOUT;

/// Nodes with these budgets, of which the first serves keys. A budget of 64 MB leaves 17.5 MB for jobs and keys.
async fn with_budgets(budgets: &[u32]) -> (Cluster, KvClient<raftdeck_shared::client::Channel>) {
    let mut cluster = Cluster::of_file(|ports| {
        let node = |id| format!("[[nodes]]\nid = {id}\napi = '{}'\npeer = '{}'\n", ports.api(id), ports.peer(id));
        let others: String = (2..=budgets.len() as u16).map(node).collect();
        format!("cluster_id = 'test'\n{}etcd = '127.0.0.1:{}'\n{others}", node(1), ports.etcd())
    });
    for (place, budget) in budgets.iter().enumerate() {
        let mut command = cluster.node_command(place);
        cluster.spawn_as(place, command.env("RAFTDECK_MEMORY_BUDGET_MB", budget.to_string()));
    }
    cluster.wait_for_leader().await;
    let keys = KvClient::new(channel(&format!("127.0.0.1:{}", cluster.ports.etcd())).unwrap());
    (cluster, keys)
}

/// Builds a put whose value stays in memory, because it looks like a shared lock's. Other values would be evicted.
fn put(key: impl std::fmt::Display, bytes: usize) -> PutRequest {
    let value = "v".repeat(bytes.saturating_sub(8)) + " limit=2";
    PutRequest { key: key.to_string().into(), value: value.into(), ..PutRequest::default() }
}

/// Submits jobs that take 1 MB of memory. We use event names for that, because payloads would be evicted to disk.
async fn submit_to(queue: &str, client: &Client, timeout: Duration) -> Result<Vec<u64>, ClientError> {
    let events = (0..100).map(|number| format!("{number:0128}")).collect();
    let job = NewJob { handler: "bench".into(), queue: queue.into(), events, ..NewJob::default() };
    Ok(client.submit_bulk(vec![job; 27], timeout).await?.iter().map(|job| job.id).collect())
}

async fn submit(client: &Client, timeout: Duration) -> Result<Vec<u64>, ClientError> {
    submit_to("default", client, timeout).await
}

#[tokio::test]
async fn jobs_and_keys_share_the_budget_of_the_smallest_member() {
    let (cluster, mut keys) = with_budgets(&[4000, 4000, 64]).await;
    if cluster.wait_for_leader().await.node != 1 {
        cluster.run("transfer n1");
    }
    for key in 0..10 {
        keys.put(put(key, 1_000_000)).await.unwrap();
    }
    let (client, mut accepted) = (cluster.client(None), Vec::new());
    let refusal = loop {
        match submit(&client, Duration::from_secs(3)).await {
            Ok(id) if accepted.len() < 20 => accepted.push(id),
            other => break other.unwrap_err(),
        }
    };
    assert_eq!(accepted.len(), 8, "{refusal}");
    assert!(matches!(refusal, ClientError::Refused { code: Code::ResourceExhausted, .. }), "{refusal:?}");
    assert!(
        refusal
            .to_string()
            .ends_with("the limit by the memory budget of n3 is 17.5 MB; keys and their history hold 10.0 MB"),
        "{refusal}"
    );
    assert_eq!(keys.put(put("more", 1)).await.unwrap_err().code(), Code::ResourceExhausted);
    cluster.until("status", "n3: jobs and keys take 18.").await;
    for id in &accepted[0] {
        client.call(CancelRequest { id: *id, session: None }, TIMEOUT).await.unwrap();
    }
    submit(&client, TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn requests_in_flight_count_towards_the_limit() {
    let (_cluster, keys) = with_budgets(&[64, 64, 64]).await;
    let puts = (0..40).map(async |number| {
        tokio::time::sleep(Duration::from_millis(10 * number)).await;
        keys.clone().put(put(number, 1_000_000)).await.map(drop).map_err(|refusal| refusal.code())
    });
    let (accepted, refused): (Vec<_>, Vec<_>) =
        futures_util::future::join_all(puts).await.into_iter().partition(Result::is_ok);
    assert!((1..=18).contains(&accepted.len()), "{} MB were accepted", accepted.len());
    assert!(refused.contains(&Err(Code::ResourceExhausted)), "{refused:?}");
    // A put that has timed out may be stored too, so the store says how much is left.
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), count_only: true, ..RangeRequest::default() };
    for number in accepted.len()..17 {
        wait_for("the rest of the memory is used", TIMEOUT, async || {
            if keys.clone().range(all.clone()).await?.get_ref().count < 17 {
                keys.clone().put(put(40 + number, 1_000_000)).await?;
            }
            Ok(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_queue_gets_the_memory_that_other_groups_leave() {
    let cluster = Cluster::start(1, "[memory]\nbudget_mb = 64\n[groups]\ncount = 8\nreplicas = 1\n");
    let (client, mut accepted) = (cluster.client(None), 0);
    while accepted < 20 && submit_to("full", &client, Duration::from_secs(3)).await.is_ok() {
        accepted += 1;
    }
    // Seven groups share 13.1 MB. Each reserves a quarter of its 1.9 MB, and the queue can use the rest.
    assert_eq!(accepted, 11);
    cluster.run("submit bench x --queue a"); // This queue is in another group.
}

#[tokio::test]
async fn a_stalled_pipeline_keeps_more_results_than_fit_into_memory() {
    const PAIRS: usize = 350;
    let result_of = |parent: u64| format!("{parent:020}").repeat(3_000);
    let job = |queue: &str| NewJob { handler: "bench".into(), queue: queue.into(), ..NewJob::default() };
    for groups in [1, 8] {
        let settings = format!("[memory]\nbudget_mb = 64\n[groups]\ncount = {groups}\nreplicas = 1\n");
        let cluster = Cluster::start(1, &format!("{settings}[executor]\nconcurrency = 0\n"));
        let client = cluster.client(None);
        let parents = client.submit_bulk(vec![job("full"); PAIRS], TIMEOUT).await.unwrap();
        // With several groups, the two queues are in different ones.
        let child_of = |parent| NewJob { after: vec![After { job: parent, ..After::default() }], ..job("a") };
        client.submit_bulk(parents.iter().map(|parent| child_of(parent.id)).collect(), TIMEOUT).await.unwrap();
        let ack =
            |job: &ClaimedJob| Ack::of(Some(LeaseRef { job: job.id, token: job.token }), result_of(job.id).into());
        for jobs in claim(&client, "full", PAIRS).await.chunks(50) {
            client.ack_all(jobs.iter().map(ack).collect(), TIMEOUT).await.unwrap();
        }
        cluster.run("purge --state completed");
        cluster.run("down");
        cluster.up();

        wait_for("a submit finds memory", TIMEOUT, async || Ok(client.submit(job("full"), TIMEOUT).await?)).await;
        for child in claim(&client, "a", PAIRS).await {
            let parent = &child.parents[0];
            assert!(parent.result == Some(result_of(parent.id).into()), "job {} of {groups} groups", child.id);
        }
    }
}

/// Claims this many jobs from a queue.
async fn claim(client: &Client, queue: &str, count: usize) -> Vec<ClaimedJob> {
    let request = ClaimRequest {
        worker: "w".into(),
        queues: vec![queue.into()],
        handlers: vec!["bench".into()],
        max_jobs: count as u32,
        lease_ms: 600_000,
        wait_ms: 30_000,
        ..ClaimRequest::default()
    };
    let mut jobs = Vec::new();
    while jobs.len() < count {
        let claimed = client.claim(request.clone()).await.unwrap().jobs;
        assert!(!claimed.is_empty(), "only {} of {count} jobs of queue {queue} were claimed", jobs.len());
        jobs.extend(claimed);
    }
    jobs
}

#[tokio::test]
async fn a_transaction_that_reads_keys_many_times_stays_within_the_budget() {
    let (_cluster, mut keys) = with_budgets(&[64]).await;
    let txn = |requests: Vec<Request>| TxnRequest {
        success: requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect(),
        ..TxnRequest::default()
    };
    for first in (0..1_000).step_by(100) {
        keys.txn(txn((first..first + 100).map(|key| Request::RequestPut(put(key, 1))).collect())).await.unwrap();
    }
    let all = Request::RequestRange(RangeRequest { key: "0".into(), range_end: "a".into(), ..RangeRequest::default() });
    assert_eq!(keys.txn(txn(vec![all.clone(); 10])).await.unwrap().into_inner().responses.len(), 10);
    let refusal = keys.txn(txn(vec![all; 128])).await.unwrap_err();
    assert_eq!(refusal.message(), "the reply has more than 87500 keys, the limit by the memory budget");
}

#[tokio::test]
async fn a_full_queue_stops_no_lock() {
    let (cluster, _) = with_budgets(&[64]).await;
    let client = cluster.client(None);
    for _ in 0..18 {
        submit(&client, TIMEOUT).await.unwrap();
    }
    submit(&client, Duration::from_millis(500)).await.unwrap_err();
    let locked =
        Cluster::call_elsewhere(&["--connect", &cluster.file.nodes[0].api.to_string(), "lock", "l", "--", "true"]);
    assert_eq!(locked.code, 0, "{locked:?}");
}

#[tokio::test]
async fn overwritten_and_deleted_keys_make_room_by_themselves() {
    let (_cluster, keys) = with_budgets(&[64]).await;
    let put_when_there_is_room = async |key: &str| {
        wait_for("room for a key", TIMEOUT, async || Ok(keys.clone().put(put(key, 1_000_000)).await?)).await;
    };
    for _ in 0..25 {
        put_when_there_is_room("same").await;
    }
    for key in 0..16 {
        put_when_there_is_room(&format!("k{key}")).await;
    }
    let mut count = 0;
    while keys.clone().put(put(format!("k-more{count}"), 1_000_000)).await.is_ok() {
        count += 1;
        assert!(count < 5, "the store has no limit");
    }
    let all = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..DeleteRangeRequest::default() };
    keys.clone().delete_range(all).await.unwrap();
    for key in 0..10 {
        put_when_there_is_room(&format!("new{key}")).await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_backup_holds_no_second_copy_of_the_state() {
    let (cluster, mut keys) = with_budgets(&[400]).await;
    let leader = cluster.wait_for_leader().await;
    for key in 0..80 {
        keys.put(put(key, 1_000_000)).await.unwrap();
        if key % 10 == 9 {
            cluster.node_until(1, "a written state", |status| status.remembered == status.applied).await;
        }
    }
    let peak_mb = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", leader.pid)).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1000
    };
    let before = peak_mb();
    cluster.run(&format!("backup {}", cluster.path("backup").display()));
    assert!(peak_mb() < before + 40, "{before} MB before the backup, {} MB during it", peak_mb());
}

//! Queries and bulk actions on real nodes. Random queries are compared with a plain filter over the same jobs.

use std::{cmp::Reverse, ops::ControlFlow};

use futures_util::future::join_all;
use raftdeck_admin::jobs::text::job_state;
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    ids::JobId,
    wire::{BulkRequest, ClaimRequest, Failure, Job, LeaseRef, ListRequest, NewJob},
};
use raftdeck_test_support::cluster::{Cluster, kill_9};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{TIMEOUT, routing};

const QUEUES: [&str; 5] = ["mail", "mail.eu", "images", "q1", "wide@3"];
const WORDS: [&str; 5] = ["Order 1042", "order 77", "MÜLLER", "timeout", "say \"hi\""];

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

/// Leaves jobs in most states, with short and long payloads. None changes by itself afterwards.
async fn fill(client: &Client, rng: &mut StdRng) -> Vec<u64> {
    let mut ids = Vec::new();
    for _ in 0..15 {
        let queue = pick(rng, &QUEUES);
        let job = |_| NewJob {
            handler: "own".into(),
            queue: queue.into(),
            payload: (" ".repeat(pick(rng, &[0, 0, 600, 3000])) + pick(rng, &WORDS)).into(),
            priority: Some(rng.random_range(0..10)),
            delay_ms: pick(rng, &[0, 0, 7_200_000]),
            suspended: rng.random_bool(0.1),
            ..NewJob::default()
        };
        ids.extend(client.submit_bulk((0..10).map(job).collect(), TIMEOUT).await.unwrap().iter().map(|job| job.id));
        let (queues, handlers) = (vec![queue.into()], vec!["own".into()]);
        let claim = ClaimRequest {
            worker: "w".into(),
            queues,
            handlers,
            max_jobs: 4,
            lease_ms: 3_600_000,
            ..Default::default()
        };
        for (place, job) in client.claim(claim).await.unwrap().jobs.iter().enumerate().skip(1) {
            let lease = Some(LeaseRef { job: job.id, token: job.token });
            let error = WORDS[job.id as usize % WORDS.len()].into();
            let failure = Failure { lease, error, retry_after_ms: Some(7_200_000), non_retryable: place == 2 };
            match place {
                1 => drop(
                    client
                        .ack_all(vec![raftdeck_shared::wire::Ack { lease, ..Default::default() }], TIMEOUT)
                        .await
                        .unwrap(),
                ),
                _ => drop(client.fail(failure, TIMEOUT).await.unwrap()),
            }
        }
        client.cancel(JobId(pick(rng, &ids)), TIMEOUT).await.unwrap();
    }
    ids
}

/// Reads the jobs one by one, in the order of a list.
async fn read_all(client: &Client, ids: &[u64]) -> Vec<Job> {
    let replies = join_all(ids.iter().map(|id| client.get(JobId(*id), 0, TIMEOUT))).await;
    let existing = replies.into_iter().filter(|reply| !matches!(reply, Err(ClientError::Refused { .. })));
    let mut jobs = Vec::from_iter(existing.map(|reply| reply.unwrap().job.unwrap()));
    jobs.sort_by_key(|job| Reverse((job.submitted_at_ms, job.id)));
    jobs
}

type Filter = Box<dyn Fn(&Job) -> bool>;

/// A condition as text, and as a plain function.
fn condition(rng: &mut StdRng, ids: &[u64]) -> (String, Filter) {
    let word = pick(rng, &["order", "ORDER 1042", "müller", "timeout", "\"hi\"", "mail"]);
    let has = move |text: &[u8]| String::from_utf8_lossy(text).to_lowercase().contains(&word.to_lowercase());
    let states = [(); 2].map(|()| job_state(rng.random_range(1..=9)));
    let queue = pick(rng, &QUEUES);
    let id = pick(rng, ids);
    let priority = rng.random_range(0..10);
    let (text, holds): (String, Filter) = match rng.random_range(0..13) {
        0 => (format!("state:{}", states.join(",")), Box::new(move |job| states.contains(&job_state(job.state)))),
        1 => (
            "state:waiting,failed".into(),
            Box::new(|job| !matches!(job_state(job.state), "running" | "completed" | "cancelled")),
        ),
        2 => (format!("queue:{queue}"), Box::new(move |job| job.queue == queue)),
        3 => ("queue:ma*,q1".into(), Box::new(|job| job.queue.starts_with("ma") || job.queue == "q1")),
        4 => (format!("payload:{word:?}"), Box::new(move |job| has(&job.payload))),
        5 => (format!("error:{word:?}"), Box::new(move |job| has(job.error.as_bytes()))),
        6 => (
            format!("{word:?}"),
            Box::new(move |job| has(&job.payload) || has(job.error.as_bytes()) || has(job.queue.as_bytes())),
        ),
        7 => (format!("id<{id}"), Box::new(move |job| job.id < id)),
        8 => (format!("prio>={priority}"), Box::new(move |job| job.priority >= priority)),
        9 => ("attempt:1".into(), Box::new(|job| job.attempt == 1)),
        10 => ("due>1h".into(), Box::new(|job| matches!(job_state(job.state), "scheduled" | "retryable"))),
        11 => ("ran<1h".into(), Box::new(|job| job.attempt > 0)),
        _ => ("age<1h".into(), Box::new(|_| true)),
    };
    if rng.random_bool(0.35) { (format!("!{text}"), Box::new(move |job| !holds(job))) } else { (text, holds) }
}

/// Pages by positions, or by the id alone as released clients do.
async fn list_all(client: &Client, query: &str, limit: u32, by_position: bool) -> Vec<u64> {
    let mut request =
        ListRequest { query: query.into(), limit, before_ms: by_position.then_some(0), ..Default::default() };
    let mut ids = Vec::new();
    loop {
        let page = client.list(request.clone(), TIMEOUT).await.unwrap();
        ids.extend(page.jobs.iter().map(|job| job.id));
        if !page.more {
            return ids;
        }
        request.before_id = page.next_before;
        request.before_ms = request.before_ms.and(page.next_before_ms);
    }
}

async fn count(client: &Client, query: &str) -> u64 {
    let request = ListRequest { query: query.into(), summary: true, ..Default::default() };
    client.search(request, TIMEOUT, |_| ControlFlow::Continue(())).await.unwrap().summary.unwrap().jobs
}

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_find_what_a_plain_filter_finds() {
    for groups in [1, 4] {
        let cluster =
            Cluster::start(1, &format!("[groups]\ncount = {groups}\nreplicas = 1\n[handlers.own]\nexternal = true\n"));
        let client = cluster.client(None);
        let rng = &mut StdRng::seed_from_u64(groups);
        // After a restart, only the first megabyte of jobs is warm. This job takes it, so the others of its group are cold.
        let ballast = NewJob { suspended: true, payload: vec![b'.'; 500].into(), ..routing::job("own", 2) };
        for _ in 0..2 {
            client
                .submit_bulk(vec![NewJob { queue: "{mail}.ballast".into(), ..ballast.clone() }; 800], TIMEOUT)
                .await
                .unwrap();
        }
        let mut ids = fill(&client, rng).await;
        cluster.run("restart n1");
        for action in [BulkAction::Cancel, BulkAction::Purge] {
            let request = action.on(&"queue:*ballast".parse().unwrap());
            assert_eq!(client.bulk(request, TIMEOUT, |_| ()).await.unwrap().done, 1600);
        }
        ids.extend(fill(&client, rng).await);
        let mut jobs = read_all(&client, &ids).await;
        for round in 1..=60 {
            let conditions = Vec::from_iter((0..rng.random_range(1..4)).map(|_| condition(rng, &ids)));
            let query = Vec::from_iter(conditions.iter().map(|(text, _)| text.as_str())).join(" ");
            let matching = Vec::from_iter(jobs.iter().filter(|job| conditions.iter().all(|(_, holds)| holds(job))));
            let listed = list_all(&client, &query, pick(rng, &[23, 60, 1000]), rng.random()).await;
            assert_eq!(listed, Vec::from_iter(matching.iter().map(|job| job.id)), "{query}, {groups} groups");
            assert_eq!(count(&client, &query).await, matching.len() as u64, "{query}, {groups} groups");
            if round > 50 && round % 3 == 0 {
                let gone = Vec::from_iter(matching.iter().filter(|job| job.finished_at_ms.is_some()).map(|job| job.id));
                // A bulk action refuses the word `waiting`.
                let query = query.replace("waiting", "available,scheduled,retryable,blocked,suspended");
                let request = BulkAction::Purge.on(&format!("state:finished {query}").parse().unwrap());
                assert_eq!(client.bulk(request, TIMEOUT, |_| ()).await.unwrap().done, gone.len() as u64, "{query}");
                jobs.retain(|job| !gone.contains(&job.id));
                assert!(
                    read_all(&client, &ids).await.iter().map(|job| job.id).eq(jobs.iter().map(|job| job.id)),
                    "{query}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_and_an_action_of_many_steps_miss_no_job() {
    let cluster = routing::start(1, 1);
    let client = cluster.client(None);
    for round in 0..10 {
        let job = |n| NewJob {
            payload: format!("n{round}-{n}.").into(),
            ..routing::job("own", if round % 5 == 4 { 3 } else { 2 })
        };
        client.submit_bulk((0..1000).map(job).collect(), TIMEOUT).await.unwrap();
    }
    for action in [BulkAction::Suspend, BulkAction::Unsuspend, BulkAction::Terminate, BulkAction::Purge] {
        assert_eq!(list_all(&client, "payload:-7.", 3, true).await.len(), 10, "before {action}");
        let reply = client.bulk(action.on(&"handler:own".parse().unwrap()), TIMEOUT, |_| ()).await.unwrap();
        assert_eq!((reply.done, reply.skipped), (10_000, 0), "{action}");
    }
    assert_eq!(count(&client, "").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_stops_when_its_caller_leaves_and_the_audit_log_says_so() {
    let cluster = routing::start(1, 1);
    let client = cluster.client(None);
    client.submit_bulk(vec![NewJob { delay_ms: 3_600_000, ..routing::job("own", 2) }; 1000], TIMEOUT).await.unwrap();
    let request = BulkRequest { rate: 5, ..BulkAction::Retry.on(&"state:scheduled".parse().unwrap()) };
    let (progress, mut seen) = tokio::sync::watch::channel(0);
    tokio::select! {
        reply = client.bulk(request, TIMEOUT, |reply| _ = progress.send_replace(reply.done)) => panic!("{reply:?}"),
        _ = seen.wait_for(|done| *done > 0) => {}
    }
    cluster.until("audit", "retry the jobs that match state:scheduled: interrupted after").await;
    assert!(count(&client, "state:scheduled").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_down_is_named_and_a_bound_action_leaves_it_alone() {
    let cluster = routing::start(3, 1);
    let client = cluster.client(None);
    for group in 2..=4 {
        client.submit(routing::job("own", group), TIMEOUT).await.unwrap();
    }
    kill_9([cluster.status(1).await.unwrap().pid]);
    let request = ListRequest { query: "handler:own".into(), skip_unavailable: true, ..Default::default() };
    let page = client.search(request.clone(), TIMEOUT, |_| ControlFlow::Continue(())).await.unwrap();
    assert_eq!((page.jobs.len(), page.unavailable_groups.len()), (2, 1));
    let summary = client.summarize(request, TIMEOUT).await.unwrap();
    assert_eq!((summary.jobs, summary.incomplete), (2, true));
    cluster.up();
    let bound = BulkRequest { as_of: summary.as_of, ..BulkAction::Cancel.on(&"handler:own".parse().unwrap()) };
    assert_eq!(client.bulk(bound, TIMEOUT, |_| ()).await.unwrap().done, 2);
    assert_eq!(count(&client, "state:waiting").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_may_delete_each_page_before_it_asks_for_the_next() {
    let cluster = routing::start(1, 1);
    let client = cluster.client(None);
    for group in [2, 3, 4, 2, 3, 4] {
        let job = client.submit(routing::job("own", group), TIMEOUT).await.unwrap();
        client.cancel(JobId(job.id), TIMEOUT).await.unwrap();
    }
    let mut request = ListRequest { limit: 2, ..Default::default() };
    for _ in 0..3 {
        let page = client.list(request.clone(), TIMEOUT).await.unwrap();
        cluster.run(&format!("purge {} {}", page.jobs[0].id, page.jobs[1].id));
        request.before_id = page.next_before;
    }
    assert_eq!(count(&client, "").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancel_does_not_start_a_matching_child_in_another_group() {
    let cluster = routing::start(1, 1);
    let client = cluster.client(None);
    for _ in 0..4 {
        client.submit_bulk(vec![routing::job("own", 2); 1000], TIMEOUT).await.unwrap();
    }
    let parent = client.submit(routing::job("own", 2), TIMEOUT).await.unwrap().id;
    let after = vec![raftdeck_shared::wire::After { job: parent, if_failed: "run".into(), ..Default::default() }];
    client.submit(NewJob { after, ..routing::job("echo", 4) }, TIMEOUT).await.unwrap();
    assert_eq!(cluster.call(&["cancel", "--state", "unfinished", "--json"]).json()["cancelled"], 4002);
    assert_eq!(count(&client, "attempt>0").await, 0);
}

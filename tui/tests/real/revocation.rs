//! Users lose their rights while some nodes cannot learn of it. They then try every RPC and every route on each kind of node.

use std::{process::Command, time::Duration};

use futures_util::future::join_all;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value};
use raftdeck_shared::{
    certificate::{AUTHORITIES, Files},
    client::{Channel, Credentials, admin},
    wire,
};
use raftdeck_test_support::{
    cluster::Cluster,
    report::lacks,
    wait::{TIMEOUT, block_for, wait_for, wanted},
};
use serde_json::json;
use tonic::{Request, Status, client::Grpc};
use tonic_prost::ProstCodec;

use super::{
    http::{JSON, send},
    users::add_user,
};

/// How long a call may stay unanswered before it counts as not served. A node that is cut off waits 3 s for a leader
/// before it answers some calls itself, so a shorter time would miss those answers.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The calls that a node answers from its own state, so that it can be inspected and repaired while it is cut off. They
/// are listed in `docs/operations/security.md`.
const OF_ONE_NODE: &[&str] = &[
    "Admin.Status",
    "Admin.Observe",
    "Admin.LogRange",
    "Admin.InjectFault",
    "Admin.HealFaults",
    "Admin.SetClock",
    "Admin.DropMessage",
    "Admin.ProcessLog",
    "Admin.Reload",
    "Admin.Snapshot",
    "Groups.Recover",
    "Journal.ReadJournal",
    "Admin.SearchAudit",
    "Admin.Backup",
    "Admin.RecordBackup",
    "Admin.SummarizeKeys",
    "Admin.FindKeys",
    "Watch.Watch",
    "Cluster.MemberList",
    "Maintenance.Status",
    "Maintenance.Defragment",
    "Maintenance.Hash",
    "Maintenance.HashKV",
    "Maintenance.Snapshot",
];

/// The calls still open to the narrowed user. They involve no queue or only its own leases, or filter their replies.
const OF_ANY_QUEUE: &[&str] = &[
    "Admin.Status",
    "Admin.Members",
    "Jobs.OpenSession",
    "Jobs.Heartbeat",
    "Jobs.Ack",
    "Jobs.Fail",
    "Jobs.Release",
    "Jobs.Register",
    "Jobs.Limits",
    "Jobs.Imports",
    "Jobs.Tasks",
    "BulkActions.RetryDependents",
    "BulkActions.CountDependents",
    "Watch.Watch",
    "Lease.LeaseGrant",
    "Lease.LeaseKeepAlive",
    "Lease.LeaseTimeToLive",
    "Cluster.MemberList",
    "Maintenance.Status",
];

/// A request about the queue `mail`, its job, or a key.
fn sample(descriptor: &MessageDescriptor, job: u64) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let text = |text: &str| Value::String(text.into());
        let value = match (field.name(), field.kind()) {
            ("queue" | "queues", Kind::String) => text("mail"),
            ("handler" | "handlers", Kind::String) => text("bench"),
            ("worker" | "name" | "user" | "event", Kind::String) => text("late"),
            ("action", Kind::String) => text("cancel"),
            ("cron", Kind::String) => text("* * * * *"),
            ("query", Kind::String) => text("queue:mail"),
            ("key" | "name", Kind::Bytes) => Value::Bytes("late".into()),
            ("id" | "ids" | "job" | "jobs" | "parents", Kind::Uint64) => Value::U64(job),
            ("lease_ms", Kind::Uint64) => Value::U64(60_000),
            ("max_jobs" | "limit" | "count", Kind::Uint32) => Value::U32(1),
            ("paused", Kind::Bool) => Value::Bool(true),
            ("change", Kind::Enum(_)) => Value::EnumNumber(1),
            (
                "job" | "jobs" | "claim" | "lease" | "leases" | "acks" | "fails" | "failures" | "schedule" | "limits"
                | "success" | "request_put" | "create_request" | "calls" | "submit",
                Kind::Message(inner),
            ) if !field.is_map() => Value::Message(sample(&inner, job)),
            _ => continue,
        };
        message.set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
    }
    message
}

/// Returns whether the call was answered without an error. A node that is cut off may also keep silent.
async fn is_served(channel: Channel, method: &MethodDescriptor, job: u64) -> bool {
    match method.name() {
        "Calls" => reply::<wire::AnswerFrame>(channel, method, job).await.is_some_and(|frame| {
            frame.answers.iter().any(|answer| !matches!(answer.outcome, Some(wire::answer::Outcome::Failure(_))))
        }),
        "CheckJobs" => {
            reply::<wire::CheckJobsReply>(channel, method, job).await.is_some_and(|reply| reply.position.is_none())
        }
        "AwaitJobs" => reply::<wire::AwaitJobsReply>(channel, method, job).await.is_some_and(|reply| reply.available),
        _ => reply::<()>(channel, method, job).await.is_some(),
    }
}

async fn reply<R: prost::Message + Default + 'static>(
    channel: Channel,
    method: &MethodDescriptor,
    job: u64,
) -> Option<R> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name()).parse().unwrap();
    let request = Request::new(sample(&method.input(), job));
    let call = async {
        let mut grpc = Grpc::new(channel);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut replies = grpc.server_streaming(request, path, ProstCodec::<_, R>::default()).await?.into_inner();
        let first = replies.message().await?;
        // The first replies of an action only report its progress.
        while method.parent_service().name() == "BulkActions" && replies.message().await?.is_some() {}
        Ok::<_, Status>(first)
    };
    tokio::time::timeout(SILENCE_MAX, call).await.ok()?.ok()?
}

/// The RPCs that a node serves to a token. It tries all but those in `allowed`.
async fn served_rpcs(cluster: &Cluster, place: usize, token: &str, job: u64, allowed: &[&str]) -> Vec<String> {
    let credentials = Credentials::with_token(&cluster.path("certs").join(AUTHORITIES), token).unwrap();
    let channel = credentials.channel(&cluster.file.nodes[place].api.to_string()).unwrap();
    let pool = DescriptorPool::decode(wire::DESCRIPTORS.as_slice()).unwrap();
    let name = |method: &MethodDescriptor| format!("{}.{}", method.parent_service().name(), method.name());
    let mut methods = Vec::from_iter(pool.services().flat_map(|service| Vec::from_iter(service.methods())));
    methods.retain(|method| !allowed.contains(&name(method).as_str()));
    assert!(methods.len() > 60, "{}", methods.len());
    let outcomes = join_all(methods.iter().map(|method| is_served(channel.clone(), method, job))).await;
    methods.iter().zip(outcomes).filter(|(_, is_served)| *is_served).map(|(method, _)| name(method)).collect()
}

/// The routes that change anything, or that show the queue `mail`, for a token.
fn served_routes(cluster: &Cluster, place: usize, token: &str, job: u64) -> Vec<String> {
    let (_, document) = send(cluster, 0, "GET /openapi.json", &[], "");
    let mut lines = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.replace("{id}", &job.to_string()).replace("{queue}", "mail").replace("{name}", "mail");
        lines.extend(methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    assert!(lines.len() > 10, "{lines:?}");
    let authorization = format!("Authorization: Bearer {token}");
    let is_served = |line: &String| {
        let body = match line.as_str() {
            "POST /v1/jobs" => json!({ "handler": "bench", "queue": "mail" }).to_string(),
            "POST /v1/bulks" => json!({ "jobs": [{ "handler": "bench", "queue": "mail" }] }).to_string(),
            "POST /v1/claims" => json!({ "worker": "late", "handlers": ["bench"], "queues": ["mail"] }).to_string(),
            "PUT /v1/workers/mail" => json!({ "handlers": ["bench"], "queues": ["mail"] }).to_string(),
            "PUT /v1/schedules/mail" => {
                json!({ "cron": "* * * * *", "job": { "handler": "bench", "queue": "mail" } }).to_string()
            }
            "POST /v1/jobs/cancel" | "POST /v1/jobs/retry" | "POST /v1/jobs/purge" => {
                json!({ "query": "queue:mail" }).to_string()
            }
            _ if ["ack", "fail", "heartbeat", "release", "progress"].iter().any(|verb| line.ends_with(verb)) => {
                json!({ "token": 1 }).to_string()
            }
            _ => String::new(),
        };
        let (method, path) = line.split_once(' ').unwrap();
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--fail",
            "--noproxy",
            "*",
            "--max-time",
            &SILENCE_MAX.as_secs().to_string(),
            "-X",
            method,
            "-H",
            JSON,
            "-H",
            &authorization,
            "-d",
            &body,
        ]);
        curl.arg(format!("https://{}{path}", cluster.file.nodes[place].http.as_ref().unwrap()));
        let output = curl.env("CURL_CA_BUNDLE", cluster.path("certs/ca.crt")).output().unwrap();
        output.status.success() && (method != "GET" || String::from_utf8_lossy(&output.stdout).contains("mail"))
    };
    std::thread::scope(|scope| {
        let calls = Vec::from_iter(lines.iter().map(|line| scope.spawn(move || is_served(line).then(|| line.clone()))));
        calls.into_iter().filter_map(|call| call.join().unwrap()).collect()
    })
}

async fn walk(groups: usize) {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http(&format!("--tls --nodes 4 --groups {groups} --enable-faults"));
    let revoked = add_user(&cluster, "revoked", "admin", &[]);
    let narrowed = add_user(&cluster, "narrowed", "admin", &[]);
    cluster.run("cert client revoked --role admin");
    // Connect by address instead of by directory, so that the removed node's process keeps running.
    let api = cluster.file.nodes[0].api.to_string();
    let certificate = cluster.path("certs/client.admin.crt");
    let removal =
        Cluster::call_elsewhere(&["remove", "n4", "--connect", &api, "--cert", certificate.to_str().unwrap()]);
    assert_eq!(removal.code, 0, "{removal:?}");
    block_for("n4 to learn of its removal", TIMEOUT, || {
        wanted(std::fs::read_to_string(cluster.path("n4/node.log"))?, |log| log.contains("was removed"))
    });
    cluster.run("cut n3 / n1 --for 10m");
    cluster.run("cut n3 / n2 --for 10m");
    block_for("a leader without n3", TIMEOUT, || {
        wanted(cluster.call(&["user", "disable", "revoked"]), |output| output.code == 0)
    });
    cluster.run("user set narrowed --role operator --queue other");
    let job = cluster.call(&["submit", "bench", "x", "--queue", "mail", "--json"]).json()["id"].as_u64().unwrap();

    // One of the first two nodes is a follower.
    let mut served = Vec::new();
    for (place, of_node) in [(0, &[][..]), (1, &[]), (2, OF_ONE_NODE), (3, &["Admin.Status", "Admin.Observe"])] {
        for (user, token, of_user) in [("revoked", &revoked, &[][..]), ("narrowed", &narrowed, OF_ANY_QUEUE)] {
            let mut calls = served_rpcs(&cluster, place, token, job, &[of_node, of_user].concat()).await;
            calls.extend(served_routes(&cluster, place, token, job));
            served.extend((!calls.is_empty()).then(|| format!("{user} through n{}: {}", place + 1, calls.join(" "))));
        }
    }
    let credentials = Credentials::load(&Files::of_client(&cluster.path("certs"), "revoked"));
    let mut removed = admin(credentials.channel(&cluster.file.nodes[3].api.to_string()).unwrap());
    assert_eq!(
        removed.backup(wire::BackupRequest::default()).await.err().map(|status| status.code()),
        Some(tonic::Code::FailedPrecondition)
    );
    assert!(served.is_empty(), "{}", served.join("\n"));
    let jobs = cluster.call(&["jobs", "--json"]).json();
    let jobs =
        Vec::from_iter(jobs["jobs"].as_array().unwrap().iter().map(|job| (job["id"].clone(), job["state"].clone())));
    assert_eq!(jobs, [(json!(job), json!("available"))]);
    cluster.run("keys put later seen");
    let keys = cluster.run("keys get late --prefix");
    assert_eq!(keys.matches("late").count(), 1, "{keys}");

    // The same requests do work for a user that has the right.
    let valid = add_user(&cluster, "valid", "operator", &["mail"]);
    block_for("a submit", TIMEOUT, || {
        wanted(served_routes(&cluster, 0, &valid, job), |lines| lines.contains(&"POST /v1/jobs".into()))
    });
    wait_for("a bulk action", TIMEOUT, async || {
        let served =
            [served_rpcs(&cluster, 0, &valid, job, &[]).await, served_rpcs(&cluster, 1, &valid, job, &[]).await];
        wanted(served.concat(), |calls| calls.contains(&"BulkActions.Act".into()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_rights_are_lost_through_every_node() {
    walk(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_rights_are_lost_through_every_node_with_groups() {
    walk(3).await;
}

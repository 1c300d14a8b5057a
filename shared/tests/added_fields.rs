//! Tests that a client never sends a field to a node that would ignore it.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::{Client, ClientError},
    operations::OperationRequest as _,
    wire::{self, NodeStatus, answer::Outcome, call},
};
use raftdeck_test_support::fake::{Answers, FakeNode};
use tonic::{Code, Status};

const TIMEOUT: Duration = Duration::from_secs(10);

/// A fake node that counts the status requests and operations that it receives.
#[derive(Default)]
struct Node {
    status: Mutex<NodeStatus>,
    questions: AtomicUsize,
    calls: AtomicUsize,
}

#[tonic::async_trait]
impl Answers for Node {
    async fn status(&self, _: wire::StatusRequest) -> Result<NodeStatus, Status> {
        self.questions.fetch_add(1, Relaxed);
        Ok(self.status.lock().unwrap().clone())
    }

    async fn call(&self, _: call::Request) -> Result<Outcome, Status> {
        self.calls.fetch_add(1, Relaxed);
        Ok(Outcome::SetLimits(wire::SetLimitsReply::default()))
    }
}

fn leader(release: &str) -> NodeStatus {
    NodeStatus {
        role: wire::Role::Leader.into(),
        version: release.replace("0.2.0", "0.1.0"),
        disk_space: (release != "0.1.0").then(wire::DiskSpace::default),
        ..Default::default()
    }
}

fn start(status: NodeStatus) -> (FakeNode<Node>, Client) {
    let node = FakeNode::in_memory(Node { status: status.into(), ..Node::default() });
    let client = Client::new([node.api.to_string()]).unwrap();
    (node, client)
}

fn set_limits(max_wait_ms: Option<u64>) -> call::Request {
    let limits = wire::QueueLimits { queue: "mail".into(), max_wait_ms, ..Default::default() };
    wire::SetLimitsRequest { limits: Some(limits), session: None }.into_call()
}

#[tokio::test(start_paused = true)]
async fn a_field_is_refused_until_its_node_is_upgraded() {
    let job = wire::NewJob { suspended: true, ..Default::default() };
    for (request, old, new) in [
        (wire::SubmitRequest { job: Some(job), session: None }.into_call(), "0.1.0", "0.2.0"),
        (wire::RetryRequest { keep_waiting: true, ..Default::default() }.into_call(), "0.2.0", "0.3.0"),
        (set_limits(Some(0)), "0.4.0", "0.10.0 (1a2b3c4)"),
    ] {
        let (node, client) = start(leader(old));
        let error = client.call(request.clone(), TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::Refused { code: Code::Unimplemented, .. }), "{error:?}");
        assert!(error.to_string().contains(&format!("older release, {old}")), "{error}");
        assert_eq!(node.calls.load(Relaxed), 0);
        *node.status.lock().unwrap() = leader(new);
        client.call(request.clone(), TIMEOUT).await.unwrap();
        client.call(request, TIMEOUT).await.unwrap();
        assert_eq!(node.questions.load(Relaxed), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_without_an_added_field_costs_no_question() {
    let (node, client) = start(leader("0.4.0"));
    client.call(set_limits(None), TIMEOUT).await.unwrap();
    assert_eq!(node.questions.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn an_older_follower_leads_the_client_to_its_leader() {
    let (upgraded, _) = start(leader("0.5.0"));
    let known = vec![wire::MemberAddress { node: 2, api: upgraded.api.to_string(), ..Default::default() }];
    let (follower, client) =
        start(NodeStatus { role: wire::Role::Follower.into(), leader: 2, known, ..leader("0.4.0") });
    client.call(set_limits(Some(1)), TIMEOUT).await.unwrap();
    assert_eq!((follower.calls.load(Relaxed), upgraded.calls.load(Relaxed)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_forwards_no_field_that_the_leader_would_drop() {
    let (_node, client) = start(leader("0.4.0"));
    let outcome = client.for_node(1).forward_call(&set_limits(Some(1)), (TIMEOUT, TIMEOUT), |_| false).await;
    assert!(outcome.unwrap().unwrap_err().message().contains("`max_wait` needs 0.5.0"));
}

#[tokio::test(start_paused = true)]
async fn filters_and_grants_are_checked_too() {
    let (_node, client) = start(leader("0.2.0"));
    let list = wire::ListRequest { batch: "b".into(), ..Default::default() };
    assert!(client.list(list, TIMEOUT).await.unwrap_err().to_string().contains("`batch` needs 0.3.0"));
    let grant = wire::Grant { role: "worker".into(), key_prefixes: vec!["a/".into()], ..Default::default() };
    let request =
        wire::ChangeUserRequest { change: Some(wire::change_user_request::Change::Set(grant)), ..Default::default() };
    assert!(client.change_user(request, TIMEOUT).await.unwrap_err().to_string().contains("`key_prefixes` needs 0.4.0"));
}

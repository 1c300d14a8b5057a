//! Membership changes and transfers of leadership, with nodes that run in this process.

use std::time::Duration;

use raftdeck_node::process::node::{self, NodeError, Options};
use raftdeck_shared::{
    client::{Channel, Client, LEADER_HEADER, MEMBERS_HEADER, channel},
    cluster::{ClusterFile, ExecutorSettings, NodeEntry},
    ids::JobId,
    wire::{self, MemberRole, admin_client::AdminClient, fault_spec, jobs_client::JobsClient},
};
use raftdeck_test_support::{
    directory::TestDirectory,
    ports::Ports,
    wait::{self, Seen, wait_for, wanted},
};
use tokio::{sync::watch, task::JoinHandle};
use tonic::{Code, Status};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Node {
    entry: NodeEntry,
    stop: watch::Sender<bool>,
    task: JoinHandle<Result<(), NodeError>>,
    _data: TestDirectory,
}

/// The first node of a cluster, and one that joins it.
fn first_and_new(ports: &Ports) -> (NodeEntry, NodeEntry) {
    (ports.node(1), NodeEntry { joins: true, ..ports.node(2) })
}

impl Node {
    /// Starts a node with these nodes in its cluster file, and waits until it answers.
    async fn start(entry: &NodeEntry, file: &[NodeEntry]) -> Node {
        let cluster = ClusterFile {
            cluster_id: "test".into(),
            enable_faults: true,
            // A leadership transfer must finish within one election timeout, even on a busy machine.
            timing: raftdeck_test_support::cluster::timing(),
            executor: ExecutorSettings { concurrency: 0, ..ExecutorSettings::default() },
            nodes: file.to_vec(),
            ..ClusterFile::default()
        };
        let data = TestDirectory::in_memory();
        let (stop, stops) = watch::channel(false);
        let options =
            Options { source: Default::default(), cluster, node: entry.clone(), data: data.path().to_owned() };
        let task = tokio::spawn(node::run(options, stops));
        let node = Node { entry: entry.clone(), stop, task, _data: data };
        wait_for("an answer", wait::TIMEOUT, async || {
            assert!(!node.task.is_finished(), "the node ended");
            Ok(node.admin().status(wire::StatusRequest::default()).await?)
        })
        .await;
        node
    }

    fn api(&self) -> String {
        self.entry.api.to_string()
    }

    fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(channel(&self.api()).unwrap())
    }

    fn client(&self) -> Client {
        Client::new([self.api()]).unwrap()
    }

    async fn members(&self) -> Result<wire::MembersReply, Status> {
        self.admin().members(wire::MembersRequest {}).await.map(tonic::Response::into_inner)
    }

    async fn add(&self, node: &NodeEntry, learner_only: bool) -> Result<wire::ChangeReply, Status> {
        let (peer, api) = (node.peer.to_string(), node.api.to_string());
        let request = wire::AddMemberRequest {
            node: node.id.0,
            name: node.name.clone(),
            peer,
            api,
            learner_only,
            ..Default::default()
        };
        self.retry(async |mut admin| admin.add_member(request.clone()).await).await
    }

    async fn remove(&self, node: u64) -> Result<wire::ChangeReply, Status> {
        self.retry(async |mut admin| admin.remove_member(wire::RemoveMemberRequest { node, force: false }).await).await
    }

    async fn transfer(&self, node: u64) -> Result<wire::TransferLeadershipReply, Status> {
        let request = wire::TransferLeadershipRequest { node };
        self.retry(async |mut admin| admin.transfer_leadership(request).await).await
    }

    /// Repeats a request while it is refused with `FailedPrecondition`.
    async fn retry<T>(
        &self,
        ask: impl AsyncFn(AdminClient<Channel>) -> Result<tonic::Response<T>, Status>,
    ) -> Result<T, Status> {
        wait_for("an answer", wait::TIMEOUT, async || match ask(self.admin()).await {
            Err(status) if status.code() == Code::FailedPrecondition => Err(status.into()),
            answer => Ok(answer.map(tonic::Response::into_inner)),
        })
        .await
    }

    /// Waits until a node is a voter and no change is pending.
    async fn wait_for_voter(&self, node: u64) {
        wait_for("a voter", wait::TIMEOUT, async || {
            wanted(self.members().await?, |reply| {
                reply.settled && reply.members.iter().any(|m| m.node == node && m.role() == MemberRole::Voter)
            })
        })
        .await;
    }
}

fn echo() -> wire::NewJob {
    wire::NewJob { handler: "echo".into(), ..Default::default() }
}

fn cut(peer: u64) -> wire::InjectFaultRequest {
    let spec = Some(wire::FaultSpec { fault: Some(fault_spec::Fault::Cut(wire::CutFault { peer })) });
    wire::InjectFaultRequest { spec, ttl_ms: 60_000, label: "test".into() }
}

fn header<'a>(status: &'a Status, name: &str) -> &'a str {
    status.metadata().get(name).map_or("", |value| value.to_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_becomes_leader_and_replaces_the_first_one() {
    let ports = Ports::reserve();
    let (one, two) = first_and_new(&ports);
    // Neither node has the other in its file.
    let n1 = Node::start(&one, std::slice::from_ref(&one)).await;
    let n2 = Node::start(&two, std::slice::from_ref(&two)).await;
    let old_client = n1.client();
    let job = old_client.submit(echo(), TIMEOUT).await.unwrap();
    assert_eq!(n2.members().await.unwrap_err().message(), "n2 knows no leader");

    n1.add(&two, false).await.unwrap();
    n1.wait_for_voter(2).await;
    let members = n1.members().await.unwrap();
    let second = &members.members[1];
    assert_eq!((second.name.as_str(), &second.api, &second.peer), ("n2", &n2.api(), &two.peer.to_string()));
    assert_eq!((members.leader, second.storage_id.is_empty(), second.heard_ms.is_some()), (1, false, true));

    let refusal = n2.members().await.unwrap_err();
    assert_eq!((refusal.code(), refusal.message()), (Code::FailedPrecondition, "n2 is not the leader, n1 is"));
    assert_eq!(header(&refusal, LEADER_HEADER), n1.api());
    assert_eq!(header(&refusal, MEMBERS_HEADER), format!("{},{}", n1.api(), n2.api()));

    // The link to the new node can be cut and healed.
    let fault = n1.admin().inject_fault(cut(2)).await.unwrap().into_inner();
    assert_eq!(n1.admin().inject_fault(cut(9)).await.unwrap_err().message(), "n9 is not a peer of this node");
    let healed = wire::HealFaultsRequest { ids: vec![fault.id], peers: Vec::new() };
    assert_eq!(n1.admin().heal_faults(healed).await.unwrap().into_inner().healed.len(), 1);
    // The cut may have dropped an append. A commit needs both nodes, so it shows that the new one has caught up.
    old_client.submit(echo(), TIMEOUT).await.unwrap();

    let transferred = n1.transfer(2).await.unwrap();
    assert!(transferred.term > members.term);
    // The first node redirects to the new one, although its cluster file does not list it.
    let refusal = n1.members().await.unwrap_err();
    assert_eq!(header(&refusal, LEADER_HEADER), n2.api());
    n2.remove(1).await.unwrap();
    wait_for("the removal of the first node", wait::TIMEOUT, async || {
        wanted(n2.members().await?, |reply| reply.settled && reply.members.iter().map(|m| m.node).eq([2]))
    })
    .await;
    // The client followed the leader and no longer needs the first node.
    assert_eq!(old_client.get(JobId(job.id), 0, TIMEOUT).await.unwrap().job.unwrap().id, job.id);
    n1.task.abort();
    let next = old_client.submit(echo(), TIMEOUT).await.unwrap();
    assert!(next.id > job.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_has_no_vote_and_does_not_lead() {
    let ports = Ports::reserve();
    let (one, two) = first_and_new(&ports);
    let n1 = Node::start(&one, std::slice::from_ref(&one)).await;
    let n2 = Node::start(&two, &[one.clone(), two.clone()]).await;
    let job = n1.client().submit(echo(), TIMEOUT).await.unwrap();
    // The members come from the log, not from the file.
    let status = n2.admin().status(wire::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.voters.len(), status.known.len()), (0, 2));
    n1.add(&two, true).await.unwrap();
    wait_for("the learner to catch up", wait::TIMEOUT, async || {
        let status = n2.admin().status(wire::StatusRequest::default()).await?.into_inner();
        wanted(status, |status| status.applied >= job.index)
    })
    .await;
    let members = n1.members().await.unwrap();
    assert_eq!((members.members[1].role(), members.members[1].promote), (MemberRole::Learner, false));
    let refusal = n1.transfer(2).await.unwrap_err();
    assert_eq!((refusal.code(), refusal.message()), (Code::Aborted, "n2 is no voter"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_changes_are_refused_in_one_line() {
    let ports = Ports::reserve();
    let (one, two) = first_and_new(&ports);
    let n1 = Node::start(&one, std::slice::from_ref(&one)).await;
    wait_for("a leader", wait::TIMEOUT, async || Ok(n1.members().await?)).await;
    let (api, peer) = (two.api.to_string(), two.peer.to_string());
    let good = wire::AddMemberRequest {
        node: 2,
        name: "n2".into(),
        peer,
        api: api.clone(),
        learner_only: false,
        ..Default::default()
    };
    let own_api = n1.api();
    for (request, line) in [
        (wire::AddMemberRequest { node: 0, ..good.clone() }, "node id 0: ids start at 1".to_owned()),
        (
            wire::AddMemberRequest { name: "a b".into(), ..good.clone() },
            "node name \"a b\": 1 to 64 of a-z A-Z 0-9 . _ -".into(),
        ),
        (wire::AddMemberRequest { peer: "h".into(), ..good.clone() }, "\"h\" is not HOST:PORT".into()),
        (wire::AddMemberRequest { peer: api.clone(), ..good.clone() }, format!("address {api} is used twice")),
        (wire::AddMemberRequest { name: "n1".into(), ..good.clone() }, "node name \"n1\" belongs to node id 1".into()),
        (wire::AddMemberRequest { api: own_api.clone(), ..good.clone() }, format!("address {own_api} belongs to n1")),
    ] {
        let refusal = n1.admin().add_member(request).await.unwrap_err();
        assert_eq!((refusal.code(), refusal.message()), (Code::InvalidArgument, line.as_str()));
    }
    let aborted = |status: Status| (status.code() == Code::Aborted).then(|| status.message().to_owned());
    assert_eq!(aborted(n1.add(&one, false).await.unwrap_err()).as_deref(), Some("n1 is a member already"));
    assert_eq!(aborted(n1.remove(1).await.unwrap_err()).as_deref(), Some("no voter would be left"));
    assert_eq!(aborted(n1.remove(9).await.unwrap_err()).as_deref(), Some("n9 is no member"));
    assert_eq!(aborted(n1.transfer(1).await.unwrap_err()).as_deref(), Some("n1 leads already"));
    assert_eq!(aborted(n1.transfer(9).await.unwrap_err()).as_deref(), Some("n9 is no voter"));
    assert_eq!(n1.members().await.unwrap().members.len(), 1);
}

/// A leader that has just lost its links does not know it yet. It must not answer reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_waits_for_a_majority() {
    let ports = Ports::reserve();
    let (one, two) = (ports.node(1), ports.node(2));
    let file = [one.clone(), two.clone()];
    let (n1, n2) = tokio::join!(Node::start(&one, &file), Node::start(&two, &file));
    let job = n1.client().submit(echo(), TIMEOUT).await.unwrap();
    let (leader, peer) = wait_for("a leader", wait::TIMEOUT, async || match (n1.members().await, n2.members().await) {
        (Ok(_), _) => Ok((&n1, 2)),
        (_, Ok(_)) => Ok((&n2, 1)),
        refusals => Err(refusals.into()),
    })
    .await;
    let mut jobs = JobsClient::new(channel(&leader.api()).unwrap());
    let get = wire::GetRequest { id: job.id, ..Default::default() };
    assert_eq!(jobs.get(get).await.unwrap().into_inner().job.unwrap().id, job.id);
    leader.admin().inject_fault(cut(peer)).await.unwrap();
    let (read, list) = tokio::join!(async { jobs.clone().get(get).await.unwrap_err() }, async {
        jobs.clone().list(wire::ListRequest::default()).await.unwrap_err()
    },);
    for refusal in [read, list] {
        assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
        assert_eq!(header(&refusal, LEADER_HEADER), "", "{refusal}");
    }
}

/// Submits to a node until it no longer leads. Returns how many jobs it has accepted, and the last answer.
async fn submit_until_refused(node: String) -> (u64, Status) {
    let mut jobs = JobsClient::new(channel(&node).unwrap());
    let mut accepted = 0;
    loop {
        let request = wire::SubmitRequest { job: Some(echo()), session: None };
        match jobs.submit(request).await {
            Ok(_) => accepted += 1,
            Err(status) => return (accepted, status),
        }
    }
}

#[tokio::test]
async fn a_stopping_leader_hands_over_and_answers_every_call() {
    let ports = Ports::reserve();
    let file: Vec<NodeEntry> = (1..=3).map(|id| ports.node(id)).collect();
    let [one, two, three] = futures_util::future::join_all(file.iter().map(|node| Node::start(node, &file)))
        .await
        .try_into()
        .unwrap_or_else(|_| panic!("three nodes"));
    let mut nodes = vec![one, two, three];
    // Only the leader answers.
    let answers = async || {
        let asked = futures_util::future::join_all(nodes.iter().map(Node::members)).await;
        asked.iter().position(Result::is_ok).ok_or_else(|| Seen::from(asked))
    };
    let leader = wait_for("a leader", wait::TIMEOUT, answers).await;
    let leader = nodes.remove(leader);
    let callers: Vec<_> = (0..8).map(|_| tokio::spawn(submit_until_refused(leader.api()))).collect();
    nodes[0].client().submit(echo(), TIMEOUT).await.unwrap();
    leader.stop.send_replace(true);
    let mut accepted = 1;
    for caller in callers {
        let (jobs, last) = caller.await.unwrap();
        accepted += jobs;
        // The last call was refused or not sent.
        assert!(matches!(last.code(), Code::FailedPrecondition | Code::Unavailable), "{last:?}");
    }
    leader.task.await.unwrap().unwrap();
    let jobs =
        wait_for("a new leader", wait::TIMEOUT, async || Ok(nodes[0].client().submit(echo(), TIMEOUT).await?)).await;
    assert_eq!(jobs.id, accepted + 1, "every accepted job, and no other");
}

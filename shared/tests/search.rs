//! How a client chooses among several fake nodes. The clock is paused, so the deadlines are exact.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::{Client, ClientError, LEADER_HEADER},
    ids::JobId,
    wire::{self, answer::Outcome, call},
};
use raftdeck_test_support::fake::{Answers, FakeNode};
use tokio::time::{sleep, timeout};
use tonic::Status;

const SECOND: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
enum Role {
    #[default]
    Leader,
    FollowerOf(String),
    Silent,
    /// Answers the leader probe immediately, but a change only after this time.
    Busy(Duration),
    /// Answers everything after this time.
    Distant(Duration),
}

#[derive(Default)]
struct Node {
    role: Mutex<Role>,
    questions: AtomicUsize,
    changes: AtomicUsize,
}

impl Node {
    fn becomes(&self, role: Role) {
        *self.role.lock().unwrap() = role;
    }

    async fn answer<T: Default>(&self, is_change: bool) -> Result<T, Status> {
        self.changes.fetch_add(usize::from(is_change), Relaxed);
        let role = self.role.lock().unwrap().clone();
        match role {
            Role::Busy(time) if is_change => sleep(time).await,
            Role::Leader | Role::Busy(_) => {}
            Role::Distant(time) => sleep(time).await,
            Role::Silent => std::future::pending().await,
            Role::FollowerOf(leader) => {
                let mut status = Status::failed_precondition("not the leader");
                status.metadata_mut().insert(LEADER_HEADER, leader.parse().unwrap());
                return Err(status);
            }
        }
        Ok(T::default())
    }
}

#[tonic::async_trait]
impl Answers for Node {
    async fn open_session(&self) -> Result<wire::OpenSessionReply, Status> {
        self.answer(false).await
    }

    async fn members(&self, _: wire::MembersRequest) -> Result<wire::MembersReply, Status> {
        self.questions.fetch_add(1, Relaxed);
        self.answer(false).await
    }

    async fn call(&self, request: call::Request) -> Result<Outcome, Status> {
        match request {
            call::Request::Claim(_) => self.answer(true).await.map(Outcome::Claim),
            _ => self.answer(true).await.map(Outcome::Cancel),
        }
    }

    async fn remove_member(&self, _: wire::RemoveMemberRequest) -> Result<wire::ChangeReply, Status> {
        self.answer(true).await
    }
}

struct Cluster([FakeNode<Node>; 3]);

impl Cluster {
    fn led_by(leader: usize) -> Cluster {
        let cluster = Cluster(std::array::from_fn(|_| FakeNode::in_memory(Node::default())));
        cluster.elect(leader, &cluster.0[leader]);
        cluster
    }

    /// Makes a node the leader. The followers redirect to the address of `advertised`.
    fn elect(&self, leader: usize, advertised: &FakeNode<Node>) {
        for node in &self.0 {
            node.becomes(Role::FollowerOf(advertised.api.to_string()));
        }
        self.0[leader].becomes(Role::Leader);
    }

    fn replace_first_by_last(&self) {
        self.elect(2, &self.0[2]);
        self.0[0].becomes(Role::Silent);
    }

    fn client(&self) -> Client {
        Client::new(self.0.iter().map(|node| node.api.to_string())).unwrap()
    }

    async fn used_client(&self) -> Client {
        let client = self.client();
        change(&client, LONG).await.unwrap();
        client
    }

    fn questions(&self) -> [usize; 3] {
        self.0.each_ref().map(|node| node.questions.load(Relaxed))
    }

    fn changes(&self) -> [usize; 3] {
        self.0.each_ref().map(|node| node.changes.load(Relaxed))
    }
}

async fn change(client: &Client, timeout: Duration) -> Result<(), ClientError> {
    client.cancel(JobId(1), timeout).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_healthy_cluster_gets_no_question_even_from_a_claim_that_waits() {
    let cluster = Cluster::led_by(2);
    let client = cluster.used_client().await;
    sleep(LONG).await;
    change(&client, SECOND).await.unwrap();
    cluster.0[2].becomes(Role::Busy(5 * SECOND));
    client.claim(wire::ClaimRequest { wait_ms: 5000, ..Default::default() }).await.unwrap();
    assert_eq!((cluster.questions(), cluster.changes()), ([0; 3], [0, 0, 3]));
}

#[tokio::test(start_paused = true)]
async fn a_busy_leader_keeps_its_request_and_no_other_node_is_asked() {
    let cluster = Cluster::led_by(0);
    cluster.0[0].becomes(Role::Busy(SECOND));
    cluster.used_client().await;
    assert_eq!(cluster.changes(), [1, 0, 0]);
    assert_eq!(cluster.questions()[1..], [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_distant_leader_soon_counts_as_slow_no_more() {
    let cluster = Cluster::led_by(0);
    cluster.0[0].becomes(Role::Distant(SECOND / 2));
    let client = cluster.used_client().await;
    let before = cluster.questions();
    change(&client, LONG).await.unwrap();
    assert_eq!((cluster.questions(), cluster.changes()), (before, [2, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn one_call_passes_a_silent_node_within_half_a_second() {
    let cluster = Cluster::led_by(0);
    let clients = [cluster.used_client().await, cluster.client()];
    cluster.replace_first_by_last();
    for client in clients {
        change(&client, SECOND / 2).await.unwrap();
    }
    assert_eq!(cluster.changes(), [2, 0, 2]);
}

#[tokio::test(start_paused = true)]
async fn every_given_address_is_asked_if_the_advertised_one_is_silent() {
    let advertised = FakeNode::in_memory(Node::default());
    advertised.becomes(Role::Silent);
    for leader in 0..3 {
        let cluster = Cluster::led_by(leader);
        cluster.elect(leader, &advertised);
        change(&cluster.client(), SECOND / 2).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_cancelled_before_the_node_is_slow_still_find_the_leader() {
    let cluster = Cluster::led_by(0);
    let client = cluster.used_client().await;
    cluster.replace_first_by_last();
    let mut done = Vec::new();
    for _ in 0..5 {
        done.push(matches!(timeout(Duration::from_millis(90), change(&client, LONG)).await, Ok(Ok(()))));
    }
    assert_eq!(done, [false, false, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_change_without_a_session_is_not_sent_to_a_silent_node() {
    let cluster = Cluster::led_by(0);
    let client = cluster.used_client().await;
    cluster.replace_first_by_last();
    client.remove_member(1, SECOND / 2).await.unwrap();
    assert_eq!(cluster.changes(), [1, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_change_without_a_session_is_not_sent_again_to_a_new_leader() {
    let cluster = Cluster::led_by(0);
    cluster.0[0].becomes(Role::Busy(LONG));
    let client = cluster.client();
    let failover = async {
        sleep(SECOND / 10).await;
        cluster.replace_first_by_last();
    };
    let (outcome, ()) = tokio::join!(client.remove_member(1, LONG), failover);
    assert!(matches!(outcome, Err(ClientError::Unknown(_))), "{outcome:?}");
    assert_eq!(cluster.changes(), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_share_a_search_which_ends_soon_after_the_last() {
    let cluster = Cluster::led_by(0);
    let client = cluster.used_client().await;
    cluster.0[0].becomes(Role::Silent);
    futures_util::future::join_all((0..100).map(|_| change(&client, SECOND))).await;
    sleep(2 * SECOND).await;
    let questions = cluster.questions();
    assert!(questions.iter().all(|count| (1..20).contains(count)), "{questions:?}");
    sleep(LONG).await;
    assert_eq!(cluster.questions(), questions);
}

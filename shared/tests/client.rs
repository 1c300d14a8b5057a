//! Tests the client against a fake gRPC node: which attempts it makes, and which of its three errors it returns.

use std::{
    collections::VecDeque,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    client::{Client, ClientError, MEMBERS_HEADER, SESSION_EXPIRED, SESSION_HEADER},
    ids::JobId,
    wire::{self, JobState, answer::Outcome, call},
};
use raftdeck_test_support::{
    fake::{Answers, FakeNode, not_scripted},
    wait::{wait_for, wanted},
};
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

/// How one attempt is answered.
#[derive(Clone, Copy)]
enum Answer {
    Ok,
    Error(Code),
    Silence,
    /// Answers like a follower that knows no leader and names these members.
    Members(&'static str),
    Expired,
}

/// A script that gives one answer after the other, and repeats the last one.
#[derive(Default)]
struct Script {
    answers: Mutex<VecDeque<Answer>>,
    attempts: AtomicUsize,
    /// Attempts to open a session have an unknown outcome.
    opens_no_session: AtomicBool,
    opened: AtomicUsize,
    /// The session id and sequence number of each call received.
    calls: Mutex<Vec<(u64, u64)>>,
}

fn node(answers: impl IntoIterator<Item = Answer>) -> FakeNode<Script> {
    FakeNode::in_memory(Script { answers: Mutex::new(answers.into_iter().collect()), ..Script::default() })
}

fn with_client(answers: impl IntoIterator<Item = Answer>) -> (FakeNode<Script>, Client) {
    let node = node(answers);
    let client = Client::new([node.api.to_string()]).unwrap();
    (node, client)
}

impl Script {
    fn attempts(&self) -> usize {
        self.attempts.load(Ordering::Relaxed)
    }

    fn calls(&self) -> Vec<(u64, u64)> {
        self.calls.lock().unwrap().clone()
    }

    fn next_answer(&self) -> Answer {
        let mut answers = self.answers.lock().unwrap();
        if answers.len() > 1 { answers.pop_front().unwrap() } else { answers[0] }
    }
}

#[tonic::async_trait]
impl Answers for Script {
    async fn open_session(&self) -> Result<wire::OpenSessionReply, Status> {
        if self.opens_no_session.load(Ordering::Relaxed) {
            return Err(Status::unknown("no majority confirmed it"));
        }
        let session = self.opened.fetch_add(1, Ordering::Relaxed) as u64 + 1;
        Ok(wire::OpenSessionReply { session, idle_ms_max: 1000 })
    }

    async fn call(&self, request: call::Request) -> Result<Outcome, Status> {
        let (session, done) = match request {
            call::Request::Cancel(request) => {
                let reply = wire::CancelReply { state: JobState::Cancelled.into(), index: 7 };
                (request.session, Outcome::Cancel(reply))
            }
            call::Request::Claim(request) => {
                let job = wire::ClaimedJob { id: 1, ..wire::ClaimedJob::default() };
                (request.session, Outcome::Claim(wire::ClaimReply { jobs: vec![job], ..wire::ClaimReply::default() }))
            }
            _ => return Err(not_scripted()),
        };
        let call = session.expect("every call belongs to a session");
        self.calls.lock().unwrap().push((call.id, call.seq));
        self.attempts.fetch_add(1, Ordering::Relaxed);
        match self.next_answer() {
            Answer::Ok => Ok(done),
            Answer::Error(code) => Err(Status::new(code, "as scripted")),
            Answer::Silence => std::future::pending().await,
            Answer::Members(addresses) => {
                let mut headers = MetadataMap::new();
                headers.insert(MEMBERS_HEADER, MetadataValue::from_static(addresses));
                Err(Status::with_metadata(Code::FailedPrecondition, "as scripted", headers))
            }
            Answer::Expired => {
                let mut status = Status::failed_precondition("session 1 has expired");
                status.metadata_mut().insert(SESSION_HEADER, SESSION_EXPIRED.parse().unwrap());
                Err(status)
            }
        }
    }
}

const SHORT: Duration = Duration::from_millis(400);
const LONG: Duration = Duration::from_secs(10);

async fn outcome(client: &Client, timeout: Duration) -> Result<u64, ClientError> {
    client.cancel(JobId(1), timeout).await.map(|reply| reply.index)
}

#[tokio::test(start_paused = true)]
async fn a_request_that_another_leader_replaced_is_sent_again() {
    let (node, client) = with_client([Answer::Error(Code::Aborted), Answer::Ok]);
    assert_eq!(outcome(&client, LONG).await.unwrap(), 7);
    assert_eq!(node.attempts(), 2);
    let (_node, client) = with_client([Answer::Error(Code::Aborted)]);
    let error = outcome(&client, SHORT).await.unwrap_err();
    assert!(matches!(error, ClientError::NotDone(_)), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_is_repeated_until_a_full_cluster_accepts_it() {
    let (node, client) = with_client([Answer::Error(Code::ResourceExhausted), Answer::Ok]);
    assert_eq!(outcome(&client, LONG).await.unwrap(), 7);
    assert_eq!(node.attempts(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_if_the_cluster_stays_full() {
    let (node, client) = with_client([Answer::Error(Code::ResourceExhausted)]);
    match outcome(&client, SHORT).await.unwrap_err() {
        ClientError::Refused { code: Code::ResourceExhausted, message } => assert_eq!(message, "as scripted"),
        other => panic!("{other:?}"),
    }
    assert!(node.attempts() <= 3, "there must be a pause between attempts");
}

#[tokio::test(start_paused = true)]
async fn the_outcome_is_unknown_if_an_earlier_attempt_may_have_succeeded() {
    for first in [Answer::Error(Code::Unknown), Answer::Silence] {
        let (node, client) = with_client([first, Answer::Error(Code::ResourceExhausted)]);
        // The client abandons the silent attempt after two seconds.
        let timeout = if matches!(first, Answer::Silence) { Duration::from_secs(2) + SHORT } else { SHORT };
        let error = outcome(&client, timeout).await.unwrap_err();
        assert!(matches!(error, ClientError::Unknown(_)), "{error:?}");
        assert!(node.attempts() >= 2);
    }
}

#[tokio::test(start_paused = true)]
async fn the_outcome_is_unknown_if_the_user_is_locked_out_after_an_attempt() {
    let (_node, client) = with_client([Answer::Error(Code::Unknown), Answer::Error(Code::Unauthenticated)]);
    assert!(matches!(outcome(&client, LONG).await, Err(ClientError::Unknown(_))));
}

/// Two addresses without a listener.
fn closed_ports() -> [String; 2] {
    ["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()]
}

#[tokio::test]
async fn only_an_interactive_call_fails_at_once_if_every_node_refuses_the_connection() {
    let interactive = Client::new(closed_ports()).unwrap().interactive(|_| {});
    match outcome(&interactive, LONG).await.unwrap_err() {
        ClientError::NotDone(reason) => assert_eq!(
            reason,
            format!(
                "no node reachable: tried 127.0.0.1:1, 127.0.0.1:2: connection refused; {}",
                raftdeck_shared::wire::ProblemCause::ClosedPort.remedy()
            )
        ),
        other => panic!("{other:?}"),
    }
    match outcome(&Client::new(closed_ports()).unwrap(), SHORT).await.unwrap_err() {
        ClientError::NotDone(reason) => assert!(reason.starts_with("no leader replied within 400 ms"), "{reason}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_interactive_call_waits_while_one_node_answers() {
    let node = node([Answer::Error(Code::Aborted), Answer::Error(Code::Aborted), Answer::Ok]);
    let client = Client::new(closed_ports().into_iter().chain([node.api.to_string()])).unwrap().interactive(|_| {});
    assert_eq!(outcome(&client, LONG).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn any_other_refusal_ends_the_call_at_once() {
    let (node, client) = with_client([Answer::Error(Code::InvalidArgument), Answer::Ok]);
    let error = outcome(&client, LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused { code: Code::InvalidArgument, .. }), "{error:?}");
    assert_eq!(node.attempts(), 1);
}

#[tokio::test]
async fn a_new_member_is_found_although_no_node_names_a_leader() {
    let later = node([Answer::Ok]);
    let named: &'static str = format!("127.0.0.1:1,{}", later.api).leak();
    let (_first, client) = with_client([Answer::Members(named)]);
    assert_eq!(outcome(&client, LONG).await.unwrap(), 7);
    assert_eq!(later.attempts(), 1);
}

#[tokio::test(start_paused = true)]
async fn all_attempts_have_the_same_call_number() {
    let lost = Answer::Error(Code::Unknown);
    let (node, client) = with_client([lost, Answer::Error(Code::Aborted), Answer::Ok]);
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls(), [(1, 1); 3]);
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls()[3..], [(1, 2)]);
}

/// The lost reply may have leased jobs. If the client gave up, no worker would get them until the leases end.
#[tokio::test(start_paused = true)]
async fn a_claim_without_a_reply_is_sent_again_as_the_same_call() {
    let (node, client) = with_client([Answer::Silence, Answer::Ok]);
    let claimed = client.claim(wire::ClaimRequest { max_jobs: 1, ..wire::ClaimRequest::default() }).await.unwrap();
    assert_eq!((claimed.jobs.len(), node.calls()), (1, vec![(1, 1), (1, 1)]));
}

#[tokio::test(start_paused = true)]
async fn a_session_has_one_call_at_a_time_even_if_its_caller_stopped_waiting() {
    let (node, client) = with_client([Answer::Silence, Answer::Ok, Answer::Ok, Answer::Expired, Answer::Ok]);
    let mut silent = Box::pin(outcome(&client, LONG));
    tokio::select! {
        _ = &mut silent => panic!("this call gets no answer"),
        _ = wait_for("its attempt", LONG, async || wanted(node.attempts(), |attempts| *attempts > 0)) => {}
    }
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls(), [(1, 1), (2, 1)]);
    drop(silent);
    // The client uses the most recent session first.
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls()[2..], [(1, 2)]);
    // This session has expired. The other one was idle for longer, so the client does not try it.
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls()[3..], [(1, 3), (3, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_was_not_executed_is_repeated_in_a_new_session() {
    let (node, client) = with_client([Answer::Ok, Answer::Error(Code::Aborted), Answer::Expired, Answer::Ok]);
    outcome(&client, LONG).await.unwrap();
    assert_eq!(outcome(&client, LONG).await.unwrap(), 7);
    assert_eq!(node.calls(), [(1, 1), (1, 2), (1, 2), (2, 1)]);
}

#[tokio::test(start_paused = true)]
async fn the_outcome_is_unknown_if_the_session_expired_after_an_attempt() {
    let (node, client) = with_client([Answer::Error(Code::Unavailable), Answer::Expired, Answer::Ok]);
    let error = outcome(&client, LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::Unknown(_)), "{error:?}");
    assert!(error.to_string().ends_with("session 1 has expired"), "{error}");
    assert_eq!(node.calls(), [(1, 1), (1, 1)], "the call is not sent again");
    outcome(&client, LONG).await.unwrap();
    assert_eq!(node.calls()[2..], [(2, 1)], "the next call uses a new session");
}

#[tokio::test(start_paused = true)]
async fn the_client_pauses_between_sessions_that_expire_at_once() {
    let (node, client) = with_client([Answer::Expired]);
    outcome(&client, SHORT).await.unwrap_err();
    assert!(node.attempts() <= 12, "there must be a pause between attempts: {}", node.attempts());
}

#[tokio::test(start_paused = true)]
async fn a_call_is_not_sent_without_a_session() {
    let (node, client) = with_client([Answer::Ok]);
    node.opens_no_session.store(true, Ordering::Relaxed);
    let error = outcome(&client, SHORT).await.unwrap_err();
    assert!(matches!(error, ClientError::NotDone(_)), "{error:?}");
    assert_eq!(node.attempts(), 0);
}

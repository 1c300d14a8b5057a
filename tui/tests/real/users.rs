//! Users and tokens: what one user can and cannot do to another.

use std::time::Duration;

use raftdeck_shared::{
    certificate::AUTHORITIES,
    client::{Channel, Credentials, admin, jobs},
    wire::{self, NewJob, change_user_request::Change},
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    wait::wait_for,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, client::Grpc};
use tonic_prost::ProstCodec;

/// Adds a user, and returns a token for it.
pub(crate) fn add_user(cluster: &Cluster, name: &str, role: &str, queues: &[&str]) -> String {
    let mut words = vec!["user", "set", name, "--role", role, "--json"];
    words.extend(queues.iter().flat_map(|queue| ["--queue", queue]));
    cluster.call(&words).json();
    cluster.call(&["token", "create", name, "--json"]).json()["token"].as_str().unwrap().to_owned()
}

pub(super) fn call(cluster: &Cluster, token: &str, line: &str) -> CallOutput {
    CallOutput::of(&cluster.command(&[]).args(line.split(' ')).env("RAFTDECK_TOKEN", token).output().unwrap())
}

pub(super) fn connect(cluster: &Cluster, token: &str) -> Channel {
    let credentials = Credentials::with_token(&cluster.path("certs").join(AUTHORITIES), token).unwrap();
    credentials.channel(&cluster.file.nodes[0].api.to_string()).unwrap()
}

#[track_caller]
pub(super) fn assert_refused(output: &CallOutput, why: &str) {
    assert!(output.code == 1 && output.err.contains(why), "expected {why:?}, got {output:?}");
}

#[test]
fn a_token_works_after_a_restart_until_it_is_revoked_and_is_stored_nowhere() {
    let cluster = Cluster::with_tls(3);
    let token = add_user(&cluster, "alice", "submitter", &[]);
    cluster.call(&["restart", "--rolling", "--json"]).json();
    let submitted = call(&cluster, &token, "submit echo hi --wait");
    assert_eq!(submitted.code, 0, "{submitted:?}");
    assert_refused(&call(&cluster, &token, "user set alice --role admin"), "that needs the role admin");
    assert_refused(&call(&cluster, "alice.guess", "jobs"), "the token is unknown");
    let users = cluster.call(&["user", "list", "--json"]).json();
    cluster
        .call(&["token", "revoke", "alice", users["users"][0]["tokens"][0]["id"].as_str().unwrap(), "--json"])
        .json();
    assert_refused(&call(&cluster, &token, "jobs"), "the token is unknown");
    let expired = cluster.call(&["token", "create", "alice", "--for", "1ms"]).out;
    assert_refused(&call(&cluster, &expired, "jobs"), "the token is unknown");
    assert!(cluster.call(&["audit"]).out.contains("give user alice the role submitter"));
    let found = std::process::Command::new("grep").args(["-rlF", &token]).arg(cluster.path("")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

#[test]
fn a_user_overrides_the_certificate_with_its_name() {
    let cluster = Cluster::with_tls(1);
    cluster.call(&["cert", "client", "bob", "--role", "admin", "--json"]).json();
    let certificate = cluster.path("certs/client.bob.crt");
    let pause = || cluster.call(&["pause", "mail", "--cert", certificate.to_str().unwrap()]);
    assert_eq!(pause().code, 0);
    add_user(&cluster, "bob", "viewer", &[]);
    assert_refused(&pause(), "bob (viewer) may not");
    cluster.call(&["user", "disable", "bob", "--json"]).json();
    assert_refused(&pause(), "user bob is disabled");
    assert_refused(&cluster.call(&["user", "disable", "admin"]), "would lock itself out");
}

#[tokio::test]
async fn a_user_with_limited_queues_neither_sees_nor_changes_others() {
    let cluster = Cluster::with_tls(1);
    let token = add_user(&cluster, "alice", "operator", &["mail"]);
    let alice = |line| call(&cluster, &token, line);
    cluster.call(&["submit", "bench", "x", "--queue", "payroll", "--json"]).json();
    alice("submit bench x --queue mail --json").json();
    for line in [
        "submit echo x",
        "submit echo x --key k",
        "jobs --query queue:mail,payroll",
        "cancel --queue payroll",
        "jobs --queue payroll",
        "pause payroll",
        "limit payroll --running 1",
    ] {
        assert_refused(&alice(line), "the user is limited to mail");
    }
    assert_eq!(alice("cancel --query id:1 --json").json()["cancelled"], 0);
    for line in ["job 1", "cancel 1", "retry 1"] {
        assert_refused(&alice(line), "there is no job 1");
    }
    for line in ["status", "queues", "jobs", "jobs --query queue:*", "jobs --queue mail", "job 2"] {
        let output = alice(line);
        assert!(output.out.contains("mail") && !output.out.contains("payroll"), "{line}: {output:?}");
    }
    let mut client = jobs(connect(&cluster, &token));
    let of_all_queues = wire::PurgeRequest { state: wire::JobState::Completed.into(), ..Default::default() };
    assert_eq!(client.purge(of_all_queues).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(Vec::from_iter(client.claim(claim()).await.unwrap().into_inner().jobs.iter().map(|job| job.id)), [2]);
    assert_eq!(alice("cancel 2").code, 0);
}

pub(super) fn claim() -> wire::ClaimRequest {
    wire::ClaimRequest {
        worker: "w".into(),
        handlers: vec!["bench".into()],
        max_jobs: 9,
        lease_ms: 60_000,
        ..Default::default()
    }
}

#[tokio::test]
async fn leases_sessions_and_idempotency_keys_belong_to_one_user() {
    let cluster = Cluster::with_tls(1);
    let [mut alice, mut eve] =
        ["alice", "eve"].map(|name| jobs(connect(&cluster, &add_user(&cluster, name, "operator", &[]))));
    let id = alice.open_session(wire::OpenSessionRequest {}).await.unwrap().into_inner().session;
    let job = NewJob { handler: "bench".into(), idempotency_key: "k".into(), ..NewJob::default() };
    let submit = |seq: Option<u64>| wire::SubmitRequest {
        job: Some(job.clone()),
        session: seq.map(|seq| wire::SessionCall { id, seq }),
    };
    assert_eq!(eve.submit(submit(Some(99))).await.unwrap_err().code(), Code::PermissionDenied);
    let submits =
        [alice.submit(submit(Some(1))).await, eve.submit(submit(None)).await, alice.submit(submit(None)).await];
    assert_eq!(submits.map(|reply| reply.unwrap().into_inner().job.unwrap().id), [1, 2, 1]);

    let token = alice.claim(claim()).await.unwrap().into_inner().jobs[0].token;
    let ack = |token| {
        let acks = vec![wire::Ack { lease: Some(wire::LeaseRef { job: 1, token }), ..Default::default() }];
        wire::AckRequest { acks, session: None }
    };
    assert_eq!(eve.ack(ack(token)).await.unwrap_err().message(), "the lease of job 1 belongs to another user");
    assert_eq!(
        eve.ack(ack(token + 9)).await.unwrap_err().code(),
        Code::FailedPrecondition,
        "a guess at a future token"
    );
    assert_eq!(alice.ack(ack(token)).await.unwrap().into_inner().settled[0].state(), wire::JobState::Completed);
}

#[tokio::test]
async fn the_streams_of_a_user_are_limited_and_end_when_it_is_disabled() {
    let cluster = Cluster::with_tls(1);
    let [alice, eve] = ["alice", "eve"].map(|name| connect(&cluster, &add_user(&cluster, name, "viewer", &[])));
    let observe = async |user: &Channel| admin(user.clone()).observe(wire::ObserveRequest::default()).await;
    let mut streams = Vec::new();
    for _ in 0..64 {
        streams.push(observe(&eve).await.unwrap());
    }
    assert_eq!(
        observe(&eve).await.unwrap_err().message(),
        "user eve has 64 streams of observations on this node, the limit is 64"
    );
    observe(&alice).await.unwrap();
    drop(streams);
    let timeout = Duration::from_secs(30);
    let mut stream = wait_for("a free place", timeout, async || Ok(observe(&eve).await?)).await.into_inner();
    cluster.call(&["user", "disable", "eve", "--json"]).json();
    let ended = tokio::time::timeout(timeout, async { while let Ok(Some(_)) = stream.message().await {} });
    ended.await.expect("the end of the stream");
    assert_eq!(observe(&eve).await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn calls_that_began_before_a_lockout_do_nothing_after_it() {
    let cluster = Cluster::with_tls(1);
    let eve = connect(&cluster, &add_user(&cluster, "eve", "admin", &[]));
    let (request, held_back) = tokio::sync::mpsc::channel(1);
    let (mut grpc, mut worker) = (Grpc::new(eve.clone()), jobs(eve.clone()));
    grpc.ready().await.unwrap();
    let (path, codec) = ("/raftdeck.v1.Access/ChangeUser".parse().unwrap(), ProstCodec::<_, ()>::default());
    let change = grpc.client_streaming(Request::new(ReceiverStream::new(held_back)), path, codec);
    let claim = worker.claim(wire::ClaimRequest { wait_ms: 30_000, ..claim() });
    let lockout = async {
        // On the same connection, so the node has the headers of both calls when it answers this one.
        admin(eve).status(wire::StatusRequest::default()).await.unwrap();
        cluster.call(&["user", "disable", "eve", "--json"]).json();
        cluster.call(&["submit", "bench", "secret", "--json"]).json();
        let change = Some(Change::Set(wire::Grant { role: "admin".into(), ..Default::default() }));
        request.send(wire::ChangeUserRequest { name: "eve".into(), change }).await.unwrap();
        drop(request);
    };
    let (change, claim, ()) = tokio::join!(biased; change, claim, lockout);
    for error in [change.unwrap_err(), claim.unwrap_err()] {
        assert_eq!(error.message(), "the permissions of user eve have changed");
    }
    assert_eq!(cluster.call(&["job", "1", "--json"]).json()["state"], "available");
}

#[test]
fn an_empty_node_does_not_trust_a_certificate_that_may_be_disabled() {
    let cluster = Cluster::with_tls(2);
    cluster.call(&["down", "--json"]).json();
    std::fs::remove_file(cluster.path("n2/mark")).unwrap();
    cluster.call(&["restart", "n2", "--json"]).json();
    assert_refused(&cluster.call(&["snapshot", "n2"]), "cannot check users");
}

#[test]
fn empty_nodes_recover_what_they_set_aside_only_for_an_admin_of_that_data() {
    for (count, groups) in [(1, "1"), (2, "1,2")] {
        let cluster = Cluster::with_options(&format!("--tls --nodes 1 --groups {count}"));
        let job = cluster.call(&["submit", "echo", "kept", "--delay", "1h", "--json"]).json()["id"].clone();
        cluster.run("cert client disabled --role admin");
        cluster.run("cert client demoted --role admin");
        cluster.run("user disable disabled");
        cluster.run("user set demoted --role viewer");
        cluster.run("down");
        std::fs::remove_file(cluster.path("n1/mark")).unwrap();
        cluster.run("restart n1");

        let recover = ["recover", "n1", "--set-aside", "--group", groups, "--accept-data-loss"];
        for name in ["disabled", "demoted"] {
            let certificate = cluster.path(&format!("certs/client.{name}.crt"));
            let output = cluster.command(&recover).env("RAFTDECK_CERT", certificate).output().unwrap();
            assert_refused(&CallOutput::of(&output), &format!("user {name} is disabled or is no admin"));
        }
        cluster.run(&recover.join(" "));
        assert!(cluster.run(&format!("job {job}")).contains("kept"));
    }
}

#[test]
fn rights_that_nobody_has_named_are_shown() {
    let cluster = Cluster::with_options("--tls --nodes 1");
    cluster.run("user set shop --role worker --queue mail");
    assert!(cluster.run("user list").contains("Celery's"));
    let warning = "add --key-prefix celery/queues/mail/";
    assert!(cluster.run("user set shop --merge --key-prefix shop/ --dry-run").contains(warning));
    assert!(!cluster.run("user set shop --merge --key-prefix shop/,celery/ --dry-run").contains(warning));
    assert!(call(&cluster, "", "user list").err.contains("RAFTDECK_TOKEN is empty"));
}

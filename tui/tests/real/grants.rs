//! The user of an application: several roles, some queues, a prefix of keys, and a token that expires.

use raftdeck_shared::{
    certificate::AUTHORITIES,
    client::{Credentials, KeyRange, Keys, jobs},
    etcd::etcdserverpb as pb,
    wire,
};
use raftdeck_test_support::{
    cluster::Cluster,
    report::lacks,
    wait::{wait_for, wanted},
};
use tonic::Code;

use super::{
    TIMEOUT,
    http::{JSON, send},
    users::{add_user, assert_refused, call, claim, connect},
};

#[tokio::test]
async fn an_application_has_all_of_its_roles_and_only_its_keys() {
    let cluster = Cluster::with_options("--tls --nodes 2 --groups 3 --replicas 1");
    cluster.run("user add shop --role submitter --role worker --queue shop --key-prefix shop/");
    let token = cluster.run("token create shop").trim().to_owned();
    cluster.wait_until_equal().await;
    let mut client = jobs(connect(&cluster, &token));
    for _ in 0..2 {
        call(&cluster, &token, "submit bench x --queue shop --json").json();
    }
    assert_eq!(client.claim(claim()).await.unwrap().into_inner().jobs.len(), 2);
    assert_refused(&call(&cluster, &token, "pause shop"), "shop (submitter, worker) may not");
    assert_eq!(call(&cluster, &token, "lock shop/nightly -- true").code, 0);
    for line in ["keys put shop0 x", "keys get shop --prefix", "keys delete bank/a", "lock bank -- true"] {
        assert_refused(&call(&cluster, &token, line), "limited to the keys under shop/");
    }

    let credentials = Credentials::with_token(&cluster.path("certs").join(AUTHORITIES), &token).unwrap();
    // One of the nodes passes its writes on to the other.
    for (node, own) in cluster.file.nodes.iter().zip([1, 2]) {
        let keys = Keys::new(&credentials, [node.api.to_string()]).unwrap();
        let admin = Keys::new(&cluster.credentials(), [node.api.to_string()]).unwrap();
        let put = |key: &'static str, lease| pb::PutRequest { key: key.into(), lease, ..Default::default() };
        let foreign = own + 10;
        admin.grant(foreign, 10 * TIMEOUT).await.unwrap();
        admin.put_if(None, put("bank/a", foreign)).await.unwrap();
        keys.grant(own, 10 * TIMEOUT).await.unwrap();
        let revision = keys.put_if(Some(("shop/a".into(), 0)), put("shop/a", own)).await.unwrap().unwrap();
        assert!(keys.changed(KeyRange::prefix("shop/").watch(revision)).await);
        assert!(keys.renew(own).await.unwrap());
        assert_eq!(keys.read_all(KeyRange::prefix("shop/")).await.unwrap().0.len(), 1);
        assert_eq!(keys.delete(KeyRange::prefix("shop/")).await.unwrap(), 1);
        keys.revoke(own).await.unwrap();

        keys.revoke(foreign).await.unwrap_err();
        keys.put_if(None, put("shop/b", foreign)).await.unwrap_err();
        keys.put_if(Some(("bank/a".into(), 0)), put("shop/b", 0)).await.unwrap_err();
        let beyond = pb::WatchCreateRequest { range_end: "z".into(), ..KeyRange::prefix("shop/").watch(1) };
        let mut watch = keys.watch(beyond).await.unwrap();
        assert!(watch.message().await.unwrap().unwrap().canceled);
    }
    assert_eq!(cluster.run("audit --all --user shop").matches("(prefix=shop/): 1 deleted").count(), 2);
}

#[tokio::test]
async fn an_idle_watch_ends_when_its_user_is_disabled() {
    let cluster = Cluster::with_tls(1);
    let token = add_user(&cluster, "alice", "operator", &[]);
    let credentials = Credentials::with_token(&cluster.path("certs").join(AUTHORITIES), &token).unwrap();
    let keys = Keys::new(&credentials, [cluster.file.nodes[0].api.to_string()]).unwrap();
    let mut watch = keys.watch(KeyRange::prefix("quiet/").watch(0)).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created);
    cluster.run("user disable alice");
    let end = tokio::time::timeout(TIMEOUT, watch.message()).await.expect("the watch ends");
    assert_eq!(end.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_limited_operator_purges_counts_and_reads_only_what_is_its_own() {
    let cluster = Cluster::with_tls(1);
    let token = add_user(&cluster, "alice", "operator", &["mail"]);
    let admin = cluster.client(None);
    for queue in ["mail", "payroll"] {
        cluster.run(&format!("limit {queue} --running 5"));
        cluster.run(&format!("submit bench x --queue {queue} --max-attempts 1"));
    }
    for job in admin.call(claim(), TIMEOUT).await.unwrap().jobs {
        let failure =
            wire::Failure { lease: Some(wire::LeaseRef { job: job.id, token: job.token }), ..Default::default() };
        admin.call(wire::FailRequest { failures: vec![failure], ..Default::default() }, TIMEOUT).await.unwrap();
    }
    // The count comes from the state database, which is written with a delay.
    let viewer = add_user(&cluster, "eve", "viewer", &[]);
    wait_for("both jobs to be counted", TIMEOUT, async || {
        let all = jobs(connect(&cluster, &viewer)).list(wire::ListRequest::default()).await.unwrap();
        wanted(all.into_inner().discarded, |discarded| *discarded == 2)
    })
    .await;
    let list = wire::ListRequest { queue: "mail".into(), ..Default::default() };
    assert_eq!(jobs(connect(&cluster, &token)).list(list).await.unwrap().into_inner().discarded, 1);
    let limits = call(&cluster, &token, "limits");
    assert!(limits.out.contains("mail") && !limits.out.contains("payroll"), "{limits:?}");
    assert_refused(&call(&cluster, &token, "purge 1 2"), "there is no job 2");
    assert_eq!(call(&cluster, &token, "purge 1 --json").json()["purged"], 1);
    assert_refused(&call(&cluster, &token, "keys get a"), "without a key prefix");
    assert_refused(&call(&cluster, &viewer, "purge 2"), "may not change jobs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_ends_when_its_token_expires() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--tls --nodes 1");
    cluster.run("user add w --role worker");
    let token = cluster.run("token create w --for 2s").trim().to_owned();
    let mut worker = jobs(connect(&cluster, &token));
    let over_grpc = tokio::spawn(async move { worker.claim(wire::ClaimRequest { wait_ms: 30_000, ..claim() }).await });
    let body = r#"{"worker": "w", "handlers": ["bench"], "wait_ms": 30000}"#;
    assert_eq!(send(&cluster, 0, "POST /v1/claims", &[JSON, &format!("Authorization: Bearer {token}")], body).0, 401);
    assert_eq!(over_grpc.await.unwrap().unwrap_err().code(), Code::Unauthenticated);
    cluster.run("submit bench x");
    assert_eq!(cluster.call(&["job", "1", "--json"]).json()["attempt"], 0);
}

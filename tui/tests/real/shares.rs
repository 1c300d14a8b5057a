//! Shares on real nodes.

use raftdeck_shared::{
    client::jobs,
    etcd::etcdserverpb::{PutRequest, kv_client::KvClient},
    wire::{NewJob, SubmitRequest},
};
use raftdeck_test_support::cluster::Cluster;
use tonic::Code;

use super::users::{add_user, call, connect};

#[tokio::test]
async fn a_share_stops_one_user_until_an_admin_frees_it() {
    let cluster = Cluster::with_options("--tls --nodes 1 --groups 3");
    let [shop, mail] = ["shop", "mail"].map(|name| add_user(&cluster, name, "operator", &[]));
    let submit = async |token: &str, key: &str| {
        let job = NewJob { handler: "bench".into(), idempotency_key: key.into(), ..NewJob::default() };
        jobs(connect(&cluster, token)).submit(SubmitRequest { job: Some(job), session: None }).await
    };
    cluster.run("share set shop --jobs 1 --memory 1MB");
    submit(&shop, "a").await.unwrap();
    let refusal = submit(&shop, "b").await.unwrap_err();
    assert_eq!(refusal.code(), Code::ResourceExhausted);
    assert!(refusal.message().contains("user shop would have 2 unfinished jobs, its share is 1"), "{refusal}");
    submit(&mail, "b").await.unwrap();

    for line in ["share remove shop", "share free shop"] {
        assert!(call(&cluster, &shop, line).err.contains("admin"), "{line}");
    }
    assert!(call(&cluster, &shop, "share list").out.contains("1 of 1"));
    let freed = cluster.run("share free shop --jobs");
    assert_eq!(freed.trim(), "forgot 1 idempotency key and terminated 1 job of user shop");
    submit(&shop, "b").await.unwrap();
    cluster.until("audit", "free the keys and jobs of user shop").await;
}

#[tokio::test]
async fn a_share_limits_only_the_keys_under_the_prefixes_of_its_user() {
    let cluster = Cluster::with_options("--tls --nodes 1 --groups 3");
    let [shop, mail] = ["shop", "mail"].map(|name| add_user(&cluster, name, "operator", &[]));
    for user in ["shop", "mail"] {
        cluster.run(&format!("user set {user} --role operator --key-prefix {user}"));
    }
    cluster.run("share set mail --memory 10kB");
    let put = async |token: &str, number: u8| {
        let (user, _) = token.split_once('.').unwrap();
        let request = PutRequest { key: [user.as_bytes(), &[number; 500]].concat().into(), ..PutRequest::default() };
        KvClient::new(connect(&cluster, token)).put(request).await
    };
    for number in 1..30 {
        put(&shop, number).await.unwrap();
    }
    cluster.run("share set shop --memory 10kB");
    let refusal = put(&shop, 30).await.unwrap_err();
    assert_eq!(refusal.code(), Code::ResourceExhausted);
    assert!(refusal.message().contains("user shop may add no keys"), "{refusal}");
    cluster.until("status", "user shop: requests are refused: its keys have reached its share of memory").await;
    put(&mail, 30).await.unwrap();
    cluster.run("share set shop --memory 1MB");
    put(&shop, 30).await.unwrap();
}

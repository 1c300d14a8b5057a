//! Keys whose values are larger than the memory of their nodes.

use std::time::Duration;

use bytes::Bytes;
use raftdeck_shared::etcd::etcdserverpb::{
    Compare, DeleteRangeRequest, HashKvRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, compare::TargetUnion, kv_client::KvClient, maintenance_client::MaintenanceClient,
    request_op::Request,
};
use raftdeck_test_support::{cluster::Cluster, wait::wait_for};

use super::etcd::{connect, put, read, watch};

const KEYS_MAX: usize = 400;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The numbers of the protocol for a value, as the target of a comparison and of a sort.
const COMPARED_VALUE: i32 = 3;
const SORTED_VALUE: i32 = 4;

fn key(number: usize) -> String {
    format!("k{number:03}")
}

/// Returns a key's value. Later keys have smaller values, and every second value is too short for a separate row.
fn value(number: usize) -> String {
    format!("{:05}", KEYS_MAX - number).repeat(if number.is_multiple_of(2) { 40_000 } else { 40 })
}

fn assert_whole(keys: &[KeyValue], numbers: impl IntoIterator<Item = usize>) {
    let wanted = Vec::from_iter(numbers.into_iter().map(|number| (Bytes::from(key(number)), value(number))));
    assert!(keys.iter().map(|kv| (&kv.key, &kv.value[..])).eq(wanted.iter().map(|(k, v)| (k, v.as_bytes()))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_megabytes_of_values_live_in_a_budget_for_seventeen() {
    values_live_on_disk(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "40 MB of values on three nodes"]
async fn forty_megabytes_of_values_live_in_a_budget_for_seventeen() {
    values_live_on_disk(3).await;
}

/// Writes 100 keys (10 MB) per node for the calls to that node, plus another 100.
async fn values_live_on_disk(nodes: usize) {
    let cluster = Cluster::of_file(|ports| {
        let node = |id| {
            let (api, peer, etcd) = (ports.api(id), ports.peer(id), ports.etcd() + id - 1);
            format!("[[nodes]]\nid = {id}\napi = '{api}'\npeer = '{peer}'\netcd = '127.0.0.1:{etcd}'\n")
        };
        let settings = "[memory]\nbudget_mb = 64\n";
        format!("cluster_id = 'test'\n{settings}{}", String::from_iter((1..=nodes as u16).map(node)))
    });
    cluster.up();
    let client = |node| KvClient::new(connect(&cluster, node)).max_decoding_message_size(usize::MAX);
    let keys = client(0);
    for number in 0..100 * (nodes + 1) {
        wait_for("room for a key", TIMEOUT, async || Ok(keys.clone().put(put(&key(number), &value(number))).await?))
            .await;
    }
    cluster.run("down");
    cluster.up();

    // Each node is asked, so some calls pass through a follower.
    for node in 0..nodes {
        let (mut keys, first) = (client(node), 100 * (node + 1));
        let span = |from: usize, count: usize| RangeRequest {
            range_end: key(first + from + count).into(),
            ..read(&key(first + from))
        };
        assert_whole(&keys.range(span(0, 20)).await.unwrap().into_inner().kvs, first..first + 20);
        let by_value = RangeRequest { sort_order: 1, sort_target: SORTED_VALUE, limit: 3, ..span(20, 20) };
        assert_whole(&keys.range(by_value).await.unwrap().into_inner().kvs, (first + 37..first + 40).rev());

        for number in [first + 40, first + 41] {
            let compare = Compare {
                key: key(number).into(),
                target: COMPARED_VALUE,
                target_union: Some(TargetUnion::Value(value(number).into())),
                ..Compare::default()
            };
            let same = PutRequest { ignore_value: true, ..put(&key(number + 2), "") };
            let success = vec![RequestOp { request: Some(Request::RequestPut(same)) }];
            let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
            assert!(keys.txn(txn).await.unwrap().into_inner().succeeded);
        }
        assert_whole(&keys.range(span(42, 2)).await.unwrap().into_inner().kvs, first + 42..first + 44);

        let RangeRequest { key, range_end, .. } = span(50, 10);
        let interest =
            WatchCreateRequest { key: key.clone(), range_end: range_end.clone(), prev_kv: true, ..Default::default() };
        let mut responses = watch(connect(&cluster, node), WatchCreateRequest { start_revision: 1, ..interest }).await;
        let deleted = keys.delete_range(DeleteRangeRequest { key, range_end, prev_kv: true }).await.unwrap();
        assert_whole(&deleted.into_inner().prev_kvs, first + 50..first + 60);
        let mut seen = Vec::new();
        while seen.len() < 20 {
            let events = responses.message().await.unwrap().unwrap().events;
            seen.extend(events.into_iter().filter_map(|event| event.prev_kv.or(event.kv)));
        }
        assert_whole(&seen, (first + 50..first + 60).chain(first + 50..first + 60));
    }

    cluster.wait_until_equal().await;
    let mut hashes = Vec::new();
    for node in 0..nodes {
        let hashed = MaintenanceClient::new(connect(&cluster, node)).hash_kv(HashKvRequest { revision: 0 }).await;
        hashes.push(hashed.unwrap().into_inner().hash);
    }
    assert_eq!(hashes, vec![hashes[0]; nodes]);
    cluster.run(&format!("backup {}", cluster.path("backup").display()));
}

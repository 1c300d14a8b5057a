//! The node refuses known mistakes, so every client does. `node/tests/test_mistakes.py` runs the same table in Python.

use std::time::Duration;

use raftdeck_shared::wire::{After, BulkRequest, NewJob, QueueLimits, SetLimitsRequest, Unique};
use raftdeck_test_support::cluster::Cluster;
use serde_json::{Value, json};

use crate::http::send;

const TIMEOUT: Duration = Duration::from_secs(30);

fn text<'a>(mistake: &'a Value, field: &str) -> &'a str {
    mistake[field].as_str().unwrap()
}

fn assert_all_say(mistake: &Value, refusals: &[String]) {
    assert!(refusals.iter().all(|refusal| refusal.contains(text(mistake, "says"))), "{mistake}: {refusals:#?}");
}

#[tokio::test]
async fn each_mistake_is_refused_by_each_client_and_changes_nothing() {
    let table: Value = serde_json::from_str(include_str!("../../../node/tests/mistakes.json")).unwrap();
    let rows = |name: &str| table[name].as_array().unwrap();
    let cluster = Cluster::with_http("--nodes 1");
    let client = cluster.client(None);
    let command = |line: String| cluster.call(&Vec::from_iter(line.split(' '))).err;
    let post = |path: &str, body: &Value| {
        let (_, reply) =
            send(&cluster, 0, &format!("POST {path}"), &["Content-Type: application/json"], &body.to_string());
        reply["error"].as_str().unwrap_or_default().to_owned()
    };
    for line in rows("set_up") {
        cluster.run(line.as_str().unwrap());
    }
    let before = (cluster.run("jobs --export"), cluster.run("limits"));

    for mistake in rows("bulk") {
        let (action, query) = (text(mistake, "action"), text(mistake, "query"));
        let request = BulkRequest { action: action.into(), query: query.into(), ..BulkRequest::default() };
        assert_all_say(
            mistake,
            &[
                cluster.call(&[action, "--query", query, "--yes"]).err,
                post(&format!("/v1/jobs/{action}"), &json!({"query": query})),
                client.bulk(request, TIMEOUT, |_| ()).await.unwrap_err().to_string(),
            ],
        );
    }
    for mistake in rows("replacement") {
        let mut job = json!({"handler": "echo", "payload": "new", "unique": {"key": "report", "if_exists": "replace"}});
        job.as_object_mut().unwrap().extend(mistake["options"].as_object().unwrap().clone());
        let parents = job["after"].as_array().into_iter().flatten();
        let new_job = NewJob {
            handler: "echo".into(),
            unique: Some(Unique { key: "report".into(), if_exists: "replace".into(), ..Unique::default() }),
            key: job["key"].as_str().unwrap_or_default().into(),
            batch: job["batch"].as_str().unwrap_or_default().into(),
            after: parents.map(|parent| After { job: parent.as_u64().unwrap(), ..After::default() }).collect(),
            ..NewJob::default()
        };
        assert_all_say(
            mistake,
            &[
                command(format!("submit echo new --unique report --if-exists replace {}", text(mistake, "words"))),
                post("/v1/jobs", &job),
                client.submit(new_job, TIMEOUT).await.unwrap_err().to_string(),
            ],
        );
    }
    // HTTP has no route for limits.
    for mistake in rows("limits") {
        let running = mistake["running"].as_u64().unwrap() as u32;
        let limits = QueueLimits { queue: "billing".into(), running: Some(running), ..QueueLimits::default() };
        let request = SetLimitsRequest { limits: Some(limits), ..SetLimitsRequest::default() };
        assert_all_say(
            mistake,
            &[
                command(format!("limit billing --running {running}")),
                client.call(request, TIMEOUT).await.unwrap_err().to_string(),
            ],
        );
    }
    assert_eq!((cluster.run("jobs --export"), cluster.run("limits")), before);

    // A name is known by a job, a queue, a schedule or a handler, and a pattern need not match.
    assert!(cluster.run("purge --query !queue:billing,biling*").starts_with("purged 0 jobs"));
    cluster.run("submit echo --queue emptied --wait");
    cluster.run("purge --queue emptied");
    cluster.run("schedule add yearly echo --cron @yearly");
    assert!(cluster.run("purge --query !queue:emptied,billing").starts_with("purged 0 jobs"));
    cluster.run("purge --query !schedule:yearly");
    assert!(cluster.run("cancel --query !handler:sleep").starts_with("cancelled 1 job"));
}

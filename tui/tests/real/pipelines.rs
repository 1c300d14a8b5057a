//! Pipelines through several groups: results of parents, and how a failed one is resumed.

use raftdeck_test_support::cluster::Cluster;
use serde_json::Value;

/// `gate` fails until the file `open` is there. `sum` adds the results of its parents to its payload.
fn start(groups: u32) -> Cluster {
    let directory = tempfile::tempdir().unwrap();
    let handlers = directory.path().join("handlers.toml");
    let text = r#"
        [handlers.gate]
        command = ["sh", "-c", 'test -e "$(cat)" || exit 100; echo 1']
        [handlers.sum]
        command = ["sh", "-c", 'n=$(cat); for id in $PARENTS; do n=$((n + $(cat "$PARENT_RESULTS/$id"))); done; echo $n']
    "#;
    std::fs::write(&handlers, text).unwrap();
    Cluster::with_options(&format!("--nodes 3 --groups {groups} --handlers {}", handlers.display()))
}

fn json(cluster: &Cluster, line: &str) -> Value {
    cluster.call(&Vec::from_iter(line.split(' ').chain(["--json"]))).json()
}

/// A diamond that has failed at its top: the ids of its four jobs.
async fn failed_diamond(cluster: &Cluster) -> [u64; 4] {
    let submit = |line: String| json(cluster, &format!("submit {line}"))["id"].as_u64().unwrap();
    let top = submit(format!("gate {} --queue a --suspended", cluster.path("open").display()));
    let [left, right] =
        [("b", 10), ("c", 100)].map(|(queue, n)| submit(format!("sum {n} --queue {queue} --after {top} --batch mid")));
    let bottom = submit(format!("sum 1000 --queue d --after {left},{right}"));
    cluster.run(&format!("unsuspend {top}"));
    for id in [left, right, bottom] {
        cluster.until(&format!("job {id}"), &format!("job {id} cancelled")).await;
    }
    std::fs::write(cluster.path("open"), "").unwrap();
    [top, left, right, bottom]
}

#[tokio::test]
async fn a_retry_revives_what_the_failure_cancelled_and_children_get_the_results_of_deleted_parents() {
    for groups in [1, 5] {
        let cluster = start(groups);
        let [top, left, right, bottom] = failed_diamond(&cluster).await;
        let refused = cluster.call(&["retry", &left.to_string()]);
        assert!(
            refused.code == 1 && refused.err.contains(&format!("depends on job {top}, which is discarded")),
            "{refused:?}"
        );
        cluster.run("pause d");
        assert_eq!(json(&cluster, &format!("retry {top} --dependents"))["dependents"].as_array().unwrap().len(), 3);
        cluster.until(&format!("job {bottom}"), &format!("job {bottom} available")).await;
        let in_batch = json(&cluster, "jobs --batch mid").to_string();
        assert!(
            [left, right].iter().all(|id| in_batch.contains(&format!("\"id\":{id},"))) && !in_batch.contains("gate"),
            "{in_batch}"
        );
        let late = json(&cluster, &format!("submit sum 5 --queue d --after {top}"))["id"].clone();
        cluster.run("purge --state completed");
        cluster.run("down");
        cluster.up();
        cluster.run("resume d");
        cluster.until(&format!("job {bottom}"), "output   1112").await;
        cluster.until(&format!("job {late}"), "output   6").await;
    }
}

#[tokio::test]
async fn a_retry_of_many_jobs_takes_parents_before_their_children() {
    let cluster = start(5);
    let [.., bottom] = failed_diamond(&cluster).await;
    let retried = json(&cluster, "retry --state discarded --state cancelled");
    assert_eq!((&retried["retried"], &retried["skipped"]), (&4.into(), &0.into()));
    cluster.until(&format!("job {bottom}"), "output   1112").await;
}

#[tokio::test]
async fn a_retry_follows_a_chain_through_the_groups_past_jobs_that_stay_refused() {
    let cluster = start(5);
    let submit = |options: String| json(&cluster, &format!("submit echo {options}"))["id"].to_string();
    let outside = submit("--queue outside --suspended".into());
    let mut last = submit("--queue q --batch chain --after-event never".into());
    for link in 0..12 {
        submit(format!("--queue q{link} --batch chain --after {outside}"));
        last = submit(format!("--queue q{link} --batch chain --after {last}"));
    }
    // This cancels the children by hand, so no index leads from their parents to them.
    cluster.run("cancel --state unfinished --yes");
    let retried = cluster.call(&["retry", "--state", "cancelled", "--batch", "chain", "--json"]);
    let retried: Value = serde_json::from_str(&retried.out).unwrap();
    assert_eq!((&retried["retried"], &retried["skipped"]), (&13.into(), &12.into()));
    assert_eq!(json(&cluster, &format!("job {last}"))["state"], "blocked");
}

#[tokio::test]
async fn a_retry_with_dependents_says_why_one_stays_cancelled() {
    let cluster = start(3);
    let submit = |options: &str| json(&cluster, &format!("submit sum 1 {options}"))["id"].as_u64().unwrap();
    let [first, second] = ["a", "b"].map(|queue| submit(&format!("--queue {queue} --suspended")));
    let child = submit(&format!("--queue c --after {first},{second}"));
    cluster.run(&format!("cancel {first}"));
    cluster.until(&format!("job {child}"), &format!("job {child} cancelled")).await;
    cluster.run(&format!("cancel {second}"));
    let output = cluster.call(&["retry", &first.to_string(), "--dependents", "--json"]);
    assert!(output.out.contains(&format!("depends on job {second}, which is cancelled")), "{output:?}");
}

//! Tests that an action on jobs affects exactly the selected jobs, and reports any side effects.

use raftdeck_test_support::cluster::Cluster;
use serde_json::Value;

use super::previews::{said, says};

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.run(&format!("{line} --json"))).unwrap()
}

fn undo(cluster: &Cluster, line: &str) -> String {
    json(cluster, &format!("{line} --dry-run"))["preview"]["undo"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_names_expired_and_early_jobs_and_the_dependents_that_it_leaves() {
    let cluster = Cluster::with_options("--nodes 1 --groups 2");
    let submit = |options: &str| cluster.run(&format!("submit echo {options}")).trim().to_owned();
    let expired = submit("--queue a --suspended --expires 1ms");
    let early = submit("--queue b --delay 7d");
    let child = submit(&format!("--queue c --after {early}"));
    cluster.run(&format!("cancel {early}"));
    cluster.until(&format!("job {expired}"), "discarded").await;
    cluster.until(&format!("job {child}"), "cancelled").await;

    let effects = ["1 job had expired", "1 job not yet due will run early", "1 dependent job will stay cancelled"];
    let by_filter = "retry --state discarded --state cancelled --query queue:a,b";
    says(&cluster, &format!("retry {expired} {early} --dry-run"), &effects);
    says(&cluster, &format!("{by_filter} --dry-run"), &["Skipped without --force: 1 job that had expired"]);
    let by_filter = &format!("{by_filter} --force");
    says(&cluster, &format!("{by_filter} --dry-run"), &effects);
    assert!(!said(&cluster, &format!("{by_filter} --dependents --dry-run")).contains("stay cancelled"));
    says(&cluster, by_filter, &effects);
    assert_eq!(json(&cluster, &format!("job {child}"))["state"], "cancelled");
}

#[test]
fn an_undo_is_offered_only_where_it_restores() {
    let cluster = Cluster::start(1, "");
    for line in ["submit echo --delay 7d", "submit echo --delay 7d --suspended", "pause held", "pause idle"] {
        cluster.run(line);
    }
    cluster.run("submit echo --queue held");
    cluster.run("limit held --rate 3/90s --running-per-key 2 --max-wait unlimited");
    let state = || {
        let paused = json(&cluster, "queues")["queues"]
            .as_array()
            .unwrap()
            .iter()
            .map(|queue| queue["paused"].clone())
            .collect();
        [json(&cluster, "jobs")["jobs"].take(), json(&cluster, "limits")["queues"].take(), paused]
    };
    let before = state();
    for line in
        ["suspend 1", "unsuspend 2", "pause default", "resume idle", "limit held --none", "limit new --running 1"]
    {
        let undo = undo(&cluster, line);
        cluster.run(line);
        assert_ne!(state(), before, "{line}");
        cluster.run(&undo);
        assert_eq!(state(), before, "{line}; {undo}");
    }
    for line in
        ["cancel 1", "terminate 1", "retry 1", "suspend 3", "suspend --queue default", "pause held", "resume held"]
    {
        assert_eq!(undo(&cluster, line), "", "{line}");
    }
    says(&cluster, "pause default --dry-run", &["Pause queue default?", "(0 available)", "0 running jobs finish"]);
    says(&cluster, "resume held --dry-run", &["paused; 1 job waiting (1 available), 0 running", "1 job can start"]);
}

#[test]
fn mistakes_are_named_and_a_dry_run_fails_like_its_command() {
    let cluster = Cluster::start(1, "");
    cluster.run("submit echo --queue email --delay 1h");
    cluster.run("submit echo --wait");
    for (line, meant) in [
        ("jobs --queue emial", "email"),
        ("errors --handler ehco", "echo"),
        ("retry --handler ehco", "echo"),
        ("cancel --query !queue:emial --dry-run", "email"),
        ("terminate --query heldby:m1", "n1"),
        ("resume emial", "email"),
        ("limit emial --running 1", "email"),
        ("pause emali", "email"),
    ] {
        says(&cluster, line, &["warning", &format!("did you mean \"{meant}\"?")]);
    }
    assert!(!said(&cluster, "pause emial").contains("warning"), "it has limits by now");
    assert!(!said(&cluster, "retry --queue email --handler echo").contains("warning"));

    for (line, code) in [
        ("purge --error=", 2),
        ("cancel 9", 1),
        ("cancel 2", 1),
        ("retry 2", 1),
        ("terminate 2", 1),
        ("unsuspend 1", 1),
        ("purge 1", 1),
        ("quiet nobody", 1),
        ("limit email --running 0", 1),
        ("pause a?", 1),
        ("pause n1", 1),
        ("event a?", 1),
    ] {
        for line in [&format!("{line} --dry-run"), line] {
            let output = cluster.call(&Vec::from_iter(line.split(' ')));
            assert_eq!(output.code, code, "{line}: {output:?}");
        }
    }
}

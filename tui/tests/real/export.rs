//! Jobs leave a cluster and enter another as JSON Lines.

use std::fs;

use raftdeck_test_support::cluster::Cluster;
use serde_json::{Value, json};

fn write_lines(cluster: &Cluster, name: &str, lines: impl IntoIterator<Item = Value>) -> String {
    let path = cluster.path(name);
    fs::write(&path, String::from_iter(lines.into_iter().map(|line| format!("{line}\n")))).unwrap();
    path.display().to_string()
}

fn export(cluster: &Cluster, filter: &str) -> Vec<Value> {
    cluster
        .run(format!("jobs --export {filter}").trim_end())
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn import(cluster: &Cluster, path: &str) -> (u64, u64) {
    let report = cluster.call(&["submit", "--import", path, "--json"]).json();
    (report["submitted"].as_u64().unwrap(), report["duplicates"].as_u64().unwrap())
}

#[tokio::test]
async fn an_export_moves_each_queue_in_its_order() {
    let from = Cluster::with_options("--nodes 1 --groups 4");
    // Some payloads are so large that they end a page, and have a row of their own.
    let payload = |number: usize| format!("{number} {}", "x".repeat(if number % 500 == 7 { 900_000 } else { 9 }));
    let jobs = (0..2500).map(|number| {
        let queue = format!("q{}", number % 2);
        json!({"handler": "echo", "queue": queue, "payload": payload(number), "key": "k", "suspended": true})
    });
    assert_eq!(import(&from, &write_lines(&from, "new.jsonl", jobs)), (2500, 0));
    from.run("submit echo done --queue finished --wait");
    let completed = export(&from, "--state completed");
    assert_eq!(completed[0]["result"], "done");
    from.run("purge --state completed");
    let refused = from.call(&["submit", "--import", &write_lines(&from, "completed.jsonl", completed)]);
    assert!(refused.code != 0 && refused.err.contains("--yes"), "{refused:?}");

    let to = Cluster::start(1, "");
    let exported = write_lines(&to, "moved.jsonl", export(&from, "--state unfinished"));
    assert_eq!(import(&to, &exported), (2500, 0));
    assert!(from.call(&["submit", "--import", &exported]).err.contains("all exported jobs still exist"));
    to.run("down");
    to.up();
    let moved = export(&to, "--queue q1");
    assert!(moved.iter().map(|job| &job["payload"]).eq(&Vec::from_iter((1..2500).step_by(2).map(payload))));
    assert!(moved.iter().all(|job| job["state"] == "suspended" && job["key"] == "k"));
}

#[tokio::test]
async fn an_export_brings_back_only_what_was_deleted() {
    let cluster = Cluster::with_options("--nodes 1 --groups 4");
    let ids = [0, 1].map(|number| cluster.run(&format!("submit echo {number} --queue q{number} --suspended")));
    cluster.run(&format!("submit echo child --after {}", ids[1].trim()));
    let mut lines = export(&cluster, "");
    cluster.run(&format!("cancel {}", ids[0].trim()));
    cluster.run(&format!("purge {}", ids[0].trim()));
    assert_eq!(import(&cluster, &write_lines(&cluster, "all.jsonl", lines.clone())), (1, 2));

    lines.iter_mut().for_each(|line| line["queue"] = "moved".into());
    let refused = cluster.call(&["submit", "--import", &write_lines(&cluster, "moved.jsonl", lines)]);
    assert!(refused.code == 1 && refused.err.contains("still exists, with another queue"), "{refused:?}");
    assert_eq!(export(&cluster, "").len(), 3);
}

#[tokio::test]
async fn a_copy_has_the_steps_of_its_job_and_needs_consent_once_expired() {
    let cluster = Cluster::start(1, "");
    let steps = json!([{"name": "pay", "value": "done"}]);
    let job = json!({"id": 9, "submitted_at_ms": 1, "handler": "echo", "suspended": true, "expires_ms": 3_600_000,
        "progress": {"steps": steps}});
    let path = write_lines(&cluster, "old.jsonl", [job]);
    assert!(cluster.call(&["submit", "--import", &path]).err.contains("--yes"));
    cluster.run(&format!("submit --import {path} --yes"));
    assert_eq!(export(&cluster, "")[0]["progress"]["steps"], steps);
}

#[tokio::test]
async fn a_copy_leaves_the_holder_of_its_unique_key_alone() {
    let from = Cluster::start(1, "");
    let to = Cluster::start(1, "");
    for policy in ["replace", "debounce", "reject"] {
        from.run(&format!("submit echo old --delay 1h --unique {policy} --if-exists {policy}"));
        to.run(&format!("submit echo new --delay 1h --unique {policy}"));
    }
    let live = export(&to, "");
    assert_eq!(import(&to, &write_lines(&to, "old.jsonl", export(&from, ""))), (0, 3));
    assert_eq!(export(&to, ""), live);
}

#[tokio::test]
async fn a_job_that_waits_for_its_retry_stays_ahead_of_those_with_its_key() {
    let from = Cluster::start(1, "");
    from.run("submit fail first --key k --retry-delay 1h");
    from.run("submit echo second --key k");
    from.until("job 1", "job 1 retryable").await;
    let to = Cluster::start(1, "");
    assert_eq!(import(&to, &write_lines(&to, "moved.jsonl", export(&from, ""))), (2, 0));
    to.until("job 1", "job 1 retryable").await;
    assert_eq!(export(&to, "")[1]["state"], "available");
}

#[tokio::test]
async fn a_bad_line_is_named_before_any_job_is_submitted() {
    let cluster = Cluster::with_options("--nodes 1 --groups 4");
    let good = json!({"handler": "echo"});
    for (bad, cause) in [
        (json!({"handler": "ecoh", "queue": "other"}), "no handler"),
        (json!({"handler": "echo", "priority": 12}), "priority"),
        (json!({"handler": "echo", "run_at": 1_800_000_000}), "milliseconds"),
        (json!({"handler": "echo", "paylod": 1}), "paylod"),
    ] {
        let path = write_lines(&cluster, "bad.jsonl", vec![good.clone(); 1200].into_iter().chain([bad, good.clone()]));
        let refused = cluster.call(&["submit", "--import", &path]);
        assert_eq!(refused.code, 1);
        assert!(refused.err.contains("line 1201: ") && refused.err.contains(cause), "{}", refused.err);
    }
    let path = write_lines(&cluster, "good.jsonl", [good]);
    for mistake in [["echo", "--bulk"], ["echo", "--file"], ["--suspended", "--import"]] {
        assert_eq!(cluster.call(&["submit", mistake[0], mistake[1], &path]).code, 2, "{mistake:?}");
    }
    assert_eq!(export(&cluster, ""), [] as [Value; 0]);
    cluster.run(&format!("submit echo --whole-files --file {path}"));
    assert_eq!(export(&cluster, "")[0]["payload"], "{\"handler\":\"echo\"}\n");
}

#[tokio::test]
async fn an_import_that_meets_a_full_queue_continues_where_it_stopped() {
    let cluster = Cluster::start(1, "");
    let jobs = (0..9).map(|number| json!({"handler": "echo", "payload": number, "delay_ms": 3_600_000}));
    let path = write_lines(&cluster, "jobs.jsonl", jobs);
    cluster.run("limit default --waiting 4");
    let stopped = cluster.call(&["submit", "--import", &path]);
    assert!(stopped.code == 1 && stopped.err.contains("line 5: "), "{}", stopped.err);
    cluster.run("limit default --none --yes");
    cluster.run("down");
    cluster.up();
    assert_eq!(import(&cluster, &path), (5, 4));
    assert_eq!(import(&cluster, &path), (9, 0), "a finished import is forgotten");
}

#[tokio::test]
async fn an_import_stops_at_its_refused_line_in_all_groups_and_continues_without_it() {
    let cluster = Cluster::with_options("--nodes 1 --groups 4");
    cluster.run("submit echo --unique taken --suspended");
    let line = |number: usize| json!({"handler": "echo", "queue": format!("q{}", number % 6), "suspended": true});
    let refused = json!({"handler": "echo", "unique": {"key": "taken", "if_exists": "reject"}});
    let path = write_lines(&cluster, "jobs.jsonl", (0..2).map(line).chain([refused]).chain((2..18).map(line)));
    let stopped = cluster.call(&["submit", "--import", &path]);
    assert!(stopped.err.contains("line 3: "), "{stopped:?}");
    assert_eq!(export(&cluster, "").len(), 1 + 2);
    write_lines(&cluster, "jobs.jsonl", (1..18).map(|number| json!({"handler": "echo", "payload": number})));
    assert!(cluster.call(&["submit", "--import", &path]).err.contains("--start-over"));
    import(&cluster, &write_lines(&cluster, "corrected.jsonl", (0..18).map(line)));
    assert_eq!(export(&cluster, "").len(), 1 + 18);
    assert_eq!(import(&cluster, &path), (17, 0), "no group remembers the import");
}

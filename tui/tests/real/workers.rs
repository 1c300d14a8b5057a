//! Workers of the Rust library, and what the command line shows of jobs that wait.

use std::{future::pending, sync::Arc, time::Duration};

use raftdeck_shared::worker::{Job, JobError, Options, Worker};
use raftdeck_test_support::cluster::Cluster;
use tokio::sync::{Notify, oneshot};

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_registers_its_handler_and_resumes_after_its_steps() {
    let cluster = Cluster::start(1, "");
    let options = Options { labels: [("gpu".into(), 1)].into(), ..Options::default() };
    let worker = Worker::new("w", cluster.client(None), options).handle("render", async |job: Job| {
        let first = job.step("load", async { Ok(format!("loaded in {}", job.attempt).into()) }).await?;
        match (job.steps.len(), job.attempt) {
            (0, _) => Err(JobError::Snooze(Duration::from_millis(1))),
            (_, 1) => panic!("on purpose"),
            _ => Ok(first),
        }
    });
    tokio::spawn(worker.run(pending::<()>()));
    cluster.until("workers", "gpu=1   render").await;
    assert_eq!(
        cluster.run("submit render --needs gpu --retry-delay 1ms --wait"),
        "1 completed in attempt 2: loaded in 1\n"
    );
    assert!(cluster.call(&["quiet", "W"]).err.contains(r#"did you mean "w"?"#));
    for (line, undo) in [("quiet w", "quiet w --off"), ("quiet w --off", "quiet w")] {
        let before = cluster.run("workers");
        assert!(cluster.run(&format!("{line} --dry-run")).trim_end().ends_with(undo));
        cluster.run(line);
        cluster.run(undo);
        assert_eq!(cluster.run("workers"), before);
        cluster.run(line);
    }
    cluster.run("quiet w");
    cluster.run("submit render --expires 200ms");
    cluster.until("job 2", "discarded: expired").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_shuts_down_finishes_its_job_and_takes_no_other() {
    let cluster = Cluster::start(1, "");
    let (may_end, (stop, stops)) = (Arc::new(Notify::new()), oneshot::channel::<()>());
    let ends = Arc::clone(&may_end);
    let worker = Worker::new("w", cluster.client(None), Options::default()).handle("long", move |job| {
        job.progress(3, 10);
        job.log("half \x1b[2J way");
        let ended = Arc::clone(&ends).notified_owned();
        async {
            ended.await;
            Ok("done".into())
        }
    });
    let worker = tokio::spawn(worker.run(stops));
    cluster.until("workers", "long").await;
    cluster.run("submit long");
    let job = cluster.until("job 1", "progress [###-------] 3/10\nlog      half").await;
    assert!(!job.contains('\x1b'));
    drop(stop);
    cluster.until("workers", "stopping").await;
    cluster.run("submit long");
    may_end.notify_one();
    worker.await.unwrap().unwrap();
    assert!(cluster.run("job 1").starts_with("job 1 completed"));
    assert!(!cluster.run("job 2").contains("claimed"));
}

#[tokio::test]
async fn the_command_line_shows_what_a_job_waits_for() {
    let cluster = Cluster::start(1, "");
    for line in [
        "sleep 60000 --key k --batch b",
        "echo --key k --batch b",
        "echo --after-batch b --if-failed only",
        "echo --after 3 --after-event go",
    ] {
        cluster.run(&format!("submit {line}"));
    }
    let tree =
        "after    job 3 (echo) blocked\n         `- batch b of queue default [----------] 0/2\n         event go\n";
    assert!(cluster.run("job 4").contains(tree), "{}", cluster.run("job 4"));
    assert!(cluster.run("job 1").contains("before   job 3"));
    assert!(cluster.run("limits").ends_with("2  job 1\n"), "{}", cluster.run("limits"));
    cluster.run("terminate 1");
    cluster.until("job 3", "job 3 completed").await;
    assert!(cluster.run("cancel --queue default").starts_with("cancelled 1 job"), "a filter includes blocked jobs");
}

#[test]
fn a_fenced_submit_needs_the_lock() {
    let cluster = Cluster::start(1, "");
    let script = r#"echo $FENCE_TOKEN; "$0" --connect "$1" submit echo --fence cron:$FENCE_TOKEN"#;
    let api = cluster.file.nodes[0].api.to_string();
    let held = Cluster::call_elsewhere(&[
        "--connect",
        &api,
        "lock",
        "cron",
        "--",
        "sh",
        "-c",
        script,
        env!("CARGO_BIN_EXE_raftdeck"),
        &api,
    ]);
    assert_eq!(held.out, "2\n1\n", "{held:?}");
    let lost = cluster.call(&["submit", "echo", "--fence", "cron:2"]);
    assert_eq!((lost.code, &*lost.err), (1, "error: token 2 does not hold the lock \"cron\"\n"));
}

#[test]
fn a_command_ends_with_its_lock() {
    let cluster = Cluster::start(1, "");
    let api = cluster.file.nodes[0].api.to_string();
    // A child that survived would keep the output open, and write to it.
    let script = r#"(sleep 30; echo survived) & "$0" --connect "$1" lock --limit 2 l -- true; "$0" --connect "$1" keys delete --prefix l/; wait"#;
    let held = Cluster::call_elsewhere(&[
        "--connect",
        &api,
        "lock",
        "l",
        "--",
        "sh",
        "-c",
        script,
        env!("CARGO_BIN_EXE_raftdeck"),
        &api,
    ]);
    assert_eq!(
        held.err,
        "error: lock l is held with the limit 1, not 2\nerror: lock l was lost: its key was deleted\n"
    );
    assert!(held.code == 1 && !held.out.contains("survived"), "{held:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_can_never_be_recorded_discards_its_job() {
    let cluster = Cluster::start(1, "");
    let worker = Worker::new("w", cluster.client(None), Options::default())
        .handle("mail", async |job: Job| job.step("to ann", async { Ok("sent".into()) }).await);
    tokio::spawn(worker.run(pending::<()>()));
    cluster.until("workers", "mail").await;
    cluster.run("submit mail --retry-delay 1h");
    let job = cluster.until("job 1", "cannot be recorded").await;
    assert!(job.starts_with("job 1 discarded"), "{job}");
}

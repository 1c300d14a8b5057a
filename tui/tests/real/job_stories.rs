//! Plays the stories of a job by keyboard in the slow demo, and holds each timeline against the job's own history.

use raftdeck_test_support::{directory::TestDirectory, process};
use serde_json::Value;

use super::stage::Stage;

/// As `J` submits it, but shorter.
const SHORT_JOB: &str = ":submit sleep 9000 --queue stage --retry-delay 0s";

struct Story {
    stage: Stage,
    temporary: TestDirectory,
    leader: String,
    /// The node of the first attempt.
    holder: String,
}

impl Story {
    /// Starts three nodes, submits a job with these keys, and steps on until a node runs it.
    fn begin(name: &str, submit: impl Fn(&Stage)) -> Option<Story> {
        let temporary = TestDirectory::for_programs();
        let stage = Stage::demo(name, 3, (200, 40), &temporary)?;
        let (leader, _) = stage.leader_and_follower();
        submit(&stage);
        let screen = stage.step_to(" runs job 1 under a lease");
        let (_, rest) = screen.split_once("held by ").unwrap();
        let holder = rest.split(',').next().unwrap().to_owned();
        Some(Story { stage, temporary, leader, holder })
    }

    fn with_short_job(name: &str) -> Option<Story> {
        Story::begin(name, |stage| stage.terminal.run(SHORT_JOB))
    }

    /// Steps to the job's end, and checks that the history has these events after the submit, and the screen too.
    #[track_caller]
    fn ends_with(self, expected: &[&str]) {
        let screen = self.stage.step_to("Job 1 is complete");
        self.stage.terminal.keys(&["H", "p"]);
        let mut command = process::command(env!("CARGO_BIN_EXE_raftdeck"));
        let output =
            command.args(["--demo", "job", "1", "--json"]).env("TMPDIR", self.temporary.path()).output().unwrap();
        let job: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let history = &job["history"].as_array().unwrap()[1..];
        assert_eq!(Vec::from_iter(history.iter().map(|event| event["what"].as_str().unwrap())), expected, "{job}");

        let (timeline, _) = screen.split_once("─ Cluster").unwrap();
        let claims = Vec::from_iter(history.iter().filter(|event| event["what"] == "claimed"));
        for claim in &claims {
            let block =
                format!("{}  on {}, token {} ", claim["attempt"], claim["note"].as_str().unwrap(), claim["index"]);
            assert!(timeline.contains(&block), "{block}: {screen}");
        }
        assert_eq!(timeline.matches(", token ").count(), claims.len(), "{screen}");
        assert_eq!(timeline.matches("lease expired").count(), claims.len() - 1, "{screen}");
        assert_eq!(job["completed_token"], claims.last().unwrap()["index"]);
        self.stage.terminal.keys(&["q"]);
        self.stage.shows("ended 0");
    }
}

const RUNS_ONCE: [&str; 2] = ["claimed", "completed"];
const RUNS_TWICE: [&str; 5] = ["claimed", "lease_expired", "available", "claimed", "completed"];

#[test]
fn a_cut_off_node_stops_its_job_and_another_completes_it() {
    let Some(story) = Story::begin("job-cut", |stage| stage.terminal.keys(&["J"])) else { return };
    let Story { stage, holder, .. } = &story;
    stage.on(holder, "x");
    stage.step_to(&format!("{holder} is cut off, so it cannot renew its lease"));
    let screen = stage.step_to(&format!("{holder} could not renew its lease, so it has stopped job 1"));
    assert!(screen.contains(&format!("{holder} stopped it")), "{screen}");
    stage.step_to("runs job 1 again. Only token");
    story.ends_with(&RUNS_TWICE);
}

#[test]
fn the_job_of_a_killed_node_waits_for_the_end_of_its_lease() {
    let Some(story) = Story::with_short_job("job-kill") else { return };
    let Story { stage, holder, .. } = &story;
    stage.on(holder, "K");
    stage.step_to(&format!("{holder} is down, but could just be slow"));
    let screen = stage.step_to("runs job 1 again");
    assert!(!screen.contains("stopped it"), "a dead node reports nothing: {screen}");
    story.ends_with(&RUNS_TWICE);
}

#[test]
fn a_frozen_node_loses_its_job() {
    let Some(story) = Story::with_short_job("job-freeze") else { return };
    let Story { stage, holder, .. } = &story;
    stage.terminal.run(&format!(":freeze {holder}"));
    stage.step_to(&format!("{holder} is frozen, so it cannot renew its lease"));
    stage.step_to("runs job 1 again");
    stage.terminal.keys(&["H"]);
    story.ends_with(&RUNS_TWICE);
}

#[test]
fn a_job_outlives_the_leader() {
    let Some(story) = Story::begin("job-leader", |stage| stage.terminal.keys(&["J"])) else { return };
    let Story { stage, holder, leader, .. } = &story;
    stage.on(leader, "K");
    stage.step_to(&format!("The lease is in the log, so {holder} keeps job 1"));
    story.ends_with(&RUNS_ONCE);
}

#[test]
fn a_result_outlives_a_leader_that_dies_before_its_commit() {
    let Some(story) = Story::with_short_job("job-done") else { return };
    let Story { stage, holder, leader, .. } = &story;
    stage.step_to(&format!("{holder} reports job 1 as done"));
    stage.on(leader, "K");
    stage.step_to("The leader is gone before done is committed");
    story.ends_with(&RUNS_ONCE);
}

#[test]
fn without_a_quorum_no_lease_can_end() {
    let Some(story) = Story::with_short_job("job-quorum") else { return };
    let Story { stage, holder, .. } = &story;
    stage.terminal.run(":cut n1 / n2 / n3");
    stage.step_to(&format!("No quorum: {holder} cannot renew its lease"));
    stage.step_to("has run out, but only a committed entry can end it");
    stage.terminal.keys(&["H"]);
    story.ends_with(&RUNS_TWICE);
}

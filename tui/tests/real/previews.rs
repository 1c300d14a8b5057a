//! Tests that a change shows its effect: in a dry run, in its reply, and in a prompt if the user omitted an option.

use raftdeck_test_support::{
    cluster::Cluster,
    wait::{TIMEOUT, block_for, wanted},
};

use super::terminal::{Terminal, console};

/// Runs a command that succeeds, and returns its stdout and its stderr together.
pub(super) fn said(cluster: &Cluster, line: &str) -> String {
    let output = cluster.call(&Vec::from_iter(line.split(' ')));
    assert!(!output.err.contains("error:"), "{line}: {output:?}");
    output.out + &output.err
}

#[track_caller]
pub(super) fn says(cluster: &Cluster, line: &str, parts: &[&str]) {
    let text = said(cluster, line);
    assert!(parts.iter().all(|part| text.contains(part)), "{line}:\n{text}");
}

#[test]
fn a_script_must_confirm_what_it_omits_and_merge_keeps_that() {
    let cluster = Cluster::with_options("--tls --nodes 1");
    for (first, next, list, kept, warning) in [
        (
            "limit mail --rate 1/1m --waiting 5",
            "limit mail --waiting 9",
            "limits",
            "1/1m",
            "leaving out --rate removes the limit 1/1m",
        ),
        (
            "share set ann --memory 5MB --jobs 5",
            "share set ann --jobs 9",
            "share list",
            "5.0 MB",
            "leaving out --memory removes the limit 5.0 MB",
        ),
        (
            "user set ann --role worker --queue mail",
            "user set ann --role viewer",
            "users",
            "mail",
            "lets user ann use all queues",
        ),
    ] {
        cluster.run(first);
        says(&cluster, &format!("{next} --dry-run"), &[&cluster.file.cluster_id, warning]);
        let merged = said(&cluster, &format!("{next} --merge"));
        assert!(merged.contains(" -> ") && !merged.contains("warning"), "{merged}");
        says(&cluster, list, &[kept]);
        let refused = cluster.call(&Vec::from_iter(next.split(' ')));
        assert!(refused.code == 1 && refused.err.contains(warning), "{refused:?}");
        says(&cluster, &format!("{next} --yes"), &["warning: ", warning]);
        assert!(!said(&cluster, list).contains(kept));
    }
    says(&cluster, "share set anne --jobs 1", &[r#"warning: no user is named "anne"; did you mean "ann"?"#]);
    cluster.run("user disable ann");
    assert!(cluster.call(&["user", "set", "ann", "--merge", "--queue", "a"]).err.contains("ann is disabled"));
}

#[test]
fn only_a_person_is_asked() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = Terminal::open("asked", (200, 50)) else { return };
    let shows = |text: &str| terminal.until(text, |screen| screen.contains(text));
    let limit = |options: &str| console(&cluster, &format!("limit mail {options}"));
    cluster.run("limit mail --running 5");
    terminal.run(&limit("--waiting 6"));
    shows("Set the limits of queue mail? [y/N]");
    terminal.run("n");
    shows("nothing was changed");
    terminal.run(&limit("--waiting 7 --yes"));
    shows("warning: leaving out --running removes the limit 5");
    std::fs::write(cluster.path("script"), limit("--running 8 --merge") + "\necho script has ended").unwrap();
    terminal.run(&format!("sh {}", cluster.path("script").display()));
    shows("script has ended");
    terminal.run(&limit("--waiting 9"));
    shows("removes the limit 8");
    terminal.run("y");
    shows("now has only these limits\nwaiting 9");
    // As under `ssh -t`, the command is the first process of a new terminal.
    let dir = cluster.path("").display().to_string();
    let words = ["limit", "mail", "--running", "1234", "--merge"];
    terminal.tmux(&[&["new-window", env!("CARGO_BIN_EXE_raftdeck"), "--dir", &dir][..], &words].concat());
    block_for("a limit that nobody confirms", TIMEOUT, || {
        wanted(cluster.run("limits --json"), |limits| limits.contains("1234"))
    });
}

#[test]
fn a_preview_counts_what_goes_with_a_change() {
    let cluster = Cluster::start(1, "");
    for line in ["submit echo --queue parent --delay 1h", "submit echo --after 1", "submit echo --after 2"] {
        cluster.run(line);
    }
    let in_part = cluster.call(&["cancel", "1", "9", "--dry-run"]);
    assert_eq!(in_part.code, 1, "{in_part:?}");
    for part in ["Cancel jobs 1, 9?", "1 not found, 1 scheduled in parent", "2 dependent jobs"] {
        assert!(in_part.out.contains(part), "{in_part:?}");
    }
    says(&cluster, "cancel --queue parent", &["cancelled 1 job", "2 dependent jobs"]);
    says(&cluster, "retry 1 --dependents --dry-run", &["2 dependent jobs"]);
    says(&cluster, "purge 9", &["purged 0 jobs; job 9 did not exist"]);
    assert!(cluster.call(&["purge", "--state", "cancelled", "--as-of", "3"]).err.contains("expected that of a count"));

    let schedule = "schedule add s echo secret --cron @yearly --tz Europe/Berlin --timeout 1m --key k --replace";
    cluster.run(schedule);
    let again = said(&cluster, schedule);
    assert!(!again.contains(" -> ") && !again.contains("warning"), "{again}");
    says(
        &cluster,
        "schedule add s echo --cron @yearly --replace --dry-run",
        &["time-zone: Europe/Berlin -> none", "payload is left out", "timeout is left out"],
    );

    // The two dependents have failed, so retention keeps them.
    cluster.run("submit echo --wait");
    cluster.run("submit echo --wait");
    let mut lower = cluster.file.clone();
    lower.jobs.keep_finished = 1;
    std::fs::write(cluster.path("lower.toml"), lower.to_toml()).unwrap();
    says(
        &cluster,
        &format!("config apply {} --dry-run", cluster.path("lower.toml").display()),
        &["jobs.keep_finished: ", " -> 1", "deletes about 2 jobs"],
    );
    says(&cluster, "config show", &["from the files of a majority"]);
}

#[test]
fn several_nodes_are_killed_only_if_all_exist() {
    let cluster = Cluster::start(3, "");
    says(&cluster, "kill n1 n2 --dry-run", &["Kill n1, n2?", "NO QUORUM"]);
    assert!(cluster.call(&["kill", "n1", "n9"]).err.contains("no node \"n9\""));
    says(&cluster, "kill n1 n2 --hard", &["n1 killed", "n2 killed"]);
}

#[test]
fn lists_show_the_groups_that_answer_and_name_the_other() {
    let cluster = Cluster::with_options("--nodes 3 --groups 3 --replicas 1");
    for queue in ["a", "b", "c", "d"] {
        cluster.run(&format!("submit echo --delay 1h --queue {queue}"));
        cluster.run(&format!("limit {queue} --running 1"));
    }
    cluster.run("watches --group 2");
    assert!(cluster.call(&["kill", "leader"]).err.contains("each of the 3 groups has a leader"));
    cluster.run(&format!(
        "kill --hard {}",
        cluster.call(&["groups", "--json"]).json()[2]["replicas"][0].as_str().unwrap()
    ));
    for (list, field) in [("queues", "queues"), ("limits", "queues"), ("jobs", "jobs")] {
        let output = cluster.call(&[list, "--json"]);
        let json: serde_json::Value = serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output:?}"));
        assert!((1..4).contains(&json[field].as_array().unwrap().len()), "{output:?}");
        assert!(output.err.lines().any(|line| line.starts_with("error:") && line.contains("g3")), "{output:?}");
    }
}

#[test]
fn replacing_a_schedule_needs_a_confirmation_of_each_omission() {
    let cluster = Cluster::start(1, "");
    let bare = "schedule add a echo --cron @daily --replace";
    let full = format!("{bare} --max-attempts 1 --catch-up-within 5m --retry-delay 1s --key k --unique u");
    cluster.run(&full);
    let repeated = said(&cluster, &full);
    assert!(!repeated.contains("warning") && !repeated.contains(" -> "), "{repeated}");
    assert!(cluster.call(&Vec::from_iter(bare.split(' '))).err.contains("Nothing was changed; --yes confirms this"));
    cluster.run(&full.replace("--max-attempts 1", "--max-attempts 25"));
    cluster.run(&full);
    let omissions = ["max-attempts returns to", "catch-up-within returns to", "retry-delay is left out"];
    says(&cluster, &format!("{bare} --yes"), &omissions);
}

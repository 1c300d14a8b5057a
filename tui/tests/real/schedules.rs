//! What the command line says of schedules, and what their programs learn.

use raftdeck_test_support::cluster::Cluster;

#[tokio::test]
async fn a_program_learns_the_time_for_which_it_was_scheduled() {
    let cluster =
        Cluster::start(1, "[handlers.day]\ncommand = ['sh', '-c', 'echo $SCHEDULE $SCHEDULED_AT $SCHEDULED_AT_MS']");
    cluster.run("schedule add report day --cron @daily --jitter 1h --key k");
    cluster.run("schedule backfill report --from 2024-02-29T00:00:00Z --to 2024-02-29T01:00:00Z");
    cluster.until("jobs", "day").await;
    cluster.until("job 1", "report 2024-02-29T00:00:00Z 1709164800000").await;
    assert!(cluster.run("job 1").contains("report, for 2024-02-29 00:00:00 UTC"));
}

#[tokio::test]
async fn a_new_schedule_names_three_times_and_the_list_names_a_failing_job() {
    let cluster = Cluster::start(1, "");
    let add =
        |name, cron, more: &[&str]| cluster.call(&[&["schedule", "add", name, "fail", "--cron", cron], more].concat());
    let added = add("later", "@every 90m", &["--start", "2099-01-01 00:00:00 UTC"]).out;
    assert!(
        added.contains("2099-01-01 00:00:00 UTC, then 2099-01-01 01:30:00 UTC and 2099-01-01 03:00:00 UTC"),
        "{added}"
    );
    let two_zones = add("zoned", "CRON_TZ=Europe/Berlin 0 6 * * *", &["--time-zone", "UTC"]).err;
    assert!(two_zones.contains("but the expression names \"Europe/Berlin\""), "{two_zones}");
    add("often", "@every 1s", &[]);
    let list = cluster.until("schedule list", "often: job 1 is retryable (attempt 1: ").await;
    assert!(list.contains("times are left out until it has finished"), "{list}");
}

#[tokio::test]
async fn a_paused_schedule_is_tried_corrected_and_tried_again() {
    let cluster = Cluster::start(1, "");
    cluster.run("schedule add s fail hello --cron @yearly --retry-delay 1h");
    cluster.run("schedule pause s");
    assert_eq!(cluster.run("schedule run s").trim(), "schedule s: submitted job 1");
    cluster.until("schedule list", "job 1 is retryable").await;
    assert!(cluster.run("schedule run s --dry-run").contains("job 1 is retried now"));
    assert_eq!(cluster.run("schedule run s").trim(), "schedule s: retried job 1");
    cluster.until("schedule list", "job 1 is retryable (attempt 2").await;
    assert!(cluster.run("schedule add s echo --merge").contains("the next run cancels job 1"));
    assert!(cluster.run("schedule run s --json").contains(r#""job":2"#));
    assert!(cluster.until("job 2", "completed").await.contains("hello"));
    assert!(cluster.run("job 1").contains("cancelled"));
}

#[test]
fn a_merge_changes_what_it_names_and_nothing_else() {
    // Each setting has its old and its new words. The new value is the default, if there is one.
    const SETTINGS: [(&str, &str); 23] = [
        ("fail old", "echo new"),
        ("--cron @yearly", "--cron @monthly"),
        ("--tz Europe/Berlin", "--tz UTC"),
        ("--overlap allow", "--overlap skip"),
        ("--catch-up all", "--catch-up last"),
        ("--catch-up-within 5m", "--catch-up-within 1h"),
        ("--clock-change twice", "--clock-change once"),
        ("--jitter 1m", "--jitter 0s"),
        ("--start 2090-01-01T00:00:00Z", "--start 2091-01-01T00:00:00Z"),
        ("--end 2098-01-01T00:00:00Z", "--end 2099-01-01T00:00:00Z"),
        ("--queue mail", "--queue default"),
        ("--priority 1", "--priority 5"),
        ("--max-attempts 2", "--max-attempts 25"),
        ("--retry-delay 1s", "--retry-delay 2s"),
        ("--timeout 1s", "--timeout 2s"),
        ("--delay 1s", "--delay 2s"),
        ("--expires 1h", "--expires 2h"),
        ("--unique a", "--unique b"),
        ("--after-batch a", "--after-batch b"),
        ("--after-event a", "--after-event b"),
        ("--key a", "--key b"),
        ("--batch c", "--batch d"),
        ("--needs a", "--needs b"),
    ];
    const KEPT: &str = "--unique-for 1h --if-exists reject --if-failed run --weight 3 --allow-unknown-handler";
    let cluster = Cluster::start(1, "");
    assert!(cluster.call(&["schedule", "add", "s", "--merge"]).err.contains("there is no schedule s; to add it"));
    let add = |words: &[&str]| cluster.run(&format!("schedule add s {} {KEPT}", words.join(" ")));
    let mut expected = SETTINGS.map(|(old, _)| old);
    add(&expected);
    for (place, (_, new)) in SETTINGS.into_iter().enumerate() {
        assert!(cluster.run(&format!("schedule add s {new} --merge")).contains("s: changed"), "{new}");
        expected[place] = new;
        assert!(add(&expected).contains("exists already"), "{new}");
    }
}

#[test]
fn a_question_mark_is_only_for_days() {
    let cluster = Cluster::start(1, "");
    let for_hours = cluster.call(&["schedule", "add", "s", "echo", "--cron", "0 ? * * *"]);
    assert!(for_hours.code == 1 && for_hours.err.ends_with("; write *\n"), "{for_hours:?}");
    let for_days = cluster.call(&["schedule", "add", "s", "echo", "--cron", "0 0 6 ? * mon"]);
    assert!(for_days.code == 0 && !for_days.err.contains("warning"), "{for_days:?}");
    let filled = cluster.run("schedule backfill s --from 2024-01-01T00:00:00Z --to 2024-01-10T00:00:00Z");
    assert!(filled.contains("submitted 2 jobs"), "{filled}");
}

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

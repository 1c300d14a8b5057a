//! Tests console commands on a real cluster. Confirming does only what the prompt showed, and no command takes over the
//! terminal.

use std::{future::pending, time::Duration};

use raftdeck_admin::{connect::Target, jobs::submission};
use raftdeck_shared::{
    client::Keys,
    wire::NewJob,
    worker::{Options, Worker},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{block_for, wanted},
};

use super::terminal::{TIMEOUT, Terminal, console};

fn open(cluster: &Cluster, name: &str) -> Option<Terminal> {
    let terminal = Terminal::open(name, (160, 40))?;
    terminal.run(&console(cluster, ""));
    shows(&terminal, "n1 leads");
    Some(terminal)
}

#[track_caller]
fn shows(terminal: &Terminal, text: &str) {
    terminal.until(text, |screen| screen.contains(text));
}

#[track_caller]
fn ask(terminal: &Terminal, line: &str, now: &str) {
    terminal.run(&format!(":{line}"));
    shows(terminal, &format!("now    {now}"));
}

#[track_caller]
fn confirm(terminal: &Terminal, outcome: &str) {
    terminal.keys(&["y"]);
    shows(terminal, outcome);
}

#[test]
fn only_counted_keys_are_deleted() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = open(&cluster, "counted") else { return };
    for key in ["a/1", "a/2", "b", "c"] {
        cluster.run(&format!("keys put {key} old"));
    }
    ask(&terminal, "keys delete --prefix a/", "2 keys");
    cluster.run("keys put a/3 new");
    confirm(&terminal, "the keys changed after the question");

    ask(&terminal, "keys delete --prefix a/", "3 keys");
    cluster.run("keys put a/1 new");
    confirm(&terminal, "3 deleted");

    ask(&terminal, "keys put b mine", "\"old\"");
    cluster.run("keys put b theirs");
    confirm(&terminal, "b was not written");

    ask(&terminal, "keys delete b", "\"theirs\"");
    cluster.run("keys put b newer");
    confirm(&terminal, "the key changed after the question");

    ask(&terminal, "keys delete --prefix ''", "2 keys");
    confirm(&terminal, "type keys delete to continue: y");
    terminal.keys(&["BSpace"]);
    terminal.run("keys delete");
    shows(&terminal, "2 deleted");
}

#[test]
fn what_changes_while_its_confirmation_is_open_is_left_alone() {
    let cluster = Cluster::with_options("--tls --nodes 1");
    let Some(terminal) = open(&cluster, "changed") else { return };

    cluster.run("limit mail --running 5");
    ask(&terminal, "limit mail --rate 9/1m", "running 5");
    shows(&terminal, "after  rate 9/1m");
    cluster.run("limit mail --running 6");
    confirm(&terminal, "the limits of queue mail changed after");
    ask(&terminal, "limit mail --rate 9/1m", "running 6");
    confirm(&terminal, "now has only these limits");

    ask(&terminal, "schedule add s echo --cron @yearly", "there is no such schedule");
    confirm(&terminal, "schedule s: added");
    ask(&terminal, "schedule remove s", "echo at @yearly");
    cluster.run("schedule add s echo --cron @monthly --replace");
    confirm(&terminal, "schedule s changed after");
    ask(&terminal, "schedule remove s", "echo at @monthly");
    confirm(&terminal, "schedule s: removed");

    cluster.run("user set ann --role viewer");
    ask(&terminal, "user remove ann", "role viewer; queues: all; keys: all; 0 tokens");
    let token = cluster.call(&["token", "create", "ann", "--json"]).json();
    confirm(&terminal, "user ann changed after");
    ask(&terminal, &format!("token revoke ann {}", token["id"].as_str().unwrap()), "it is valid until");
    confirm(&terminal, "of user ann is revoked");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let keys = Keys::new(&cluster.credentials(), [cluster.file.nodes[0].api.to_string()]).unwrap();
    let lease = runtime.block_on(keys.grant(0xabc, Duration::from_secs(3600))).unwrap();
    ask(&terminal, "keys revoke abc", "no keys");
    runtime.block_on(keys.create("late", "x", lease)).unwrap();
    confirm(&terminal, "the keys of lease abc changed after");
    ask(&terminal, "keys revoke abc", "1 key; the first is late");
    confirm(&terminal, "lease abc revoked");
}

#[test]
fn commands_share_the_process_but_not_the_terminal() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = open(&cluster, "shared") else { return };
    terminal.run(":submit echo x");
    shows(&terminal, "job 1 submitted");
    terminal.run(":submit echo x --at 0");
    shows(&terminal, "job 2 submitted");
    terminal.run(":submit echo --file /dev/stdin");
    shows(&terminal, "/dev/stdin is no regular file");

    terminal.run(&format!(":backup {}", cluster.path("copy").display()));
    shows(&terminal, "2 jobs as of log index");
    terminal.run(&format!(":doctor --output {}", cluster.path("report").display()));
    shows(&terminal, "Look at them before");
    terminal.run(":down");
    shows(&terminal, "type down to continue");
    terminal.keys(&["C-c"]);
    terminal.run(":bindings");
    shows(&terminal, "or the one under the cursor (off with");
    terminal.run(":sim no-such-scenario");
    shows(&terminal, "it ended with exit status: 1");

    let recording = cluster.path("recording");
    terminal.run(&format!(":record {}", recording.display()));
    block_for("the recording", TIMEOUT, || wanted(recording.exists(), |exists| *exists));
    terminal.keys(&["c"]);
    shows(&terminal, "stopped");
    cluster.run(&format!("replay {0} --svg {0}.svg", recording.display()));

    cluster.run("keys put k seen");
    terminal.run(":keys watch k --from 1");
    shows(&terminal, "k = seen");
    terminal.keys(&["Escape"]);
    shows(&terminal, "k = seen; stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_editor_gets_the_keys_and_its_lines_become_the_payload() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = Terminal::open("editor", (120, 40)) else { return };
    let editor = cluster.path("editor");
    std::fs::write(&editor, "echo editing; cat > \"$1\"").unwrap();
    terminal.run(&format!("export VISUAL='sh {}'; {}", editor.display(), console(&cluster, "")));
    terminal.until("the console", |screen| screen.contains("LIVE"));
    terminal.keys(&["s", "echo", "Tab", "C-o"]);
    terminal.until("the editor", |screen| screen.contains("editing"));
    terminal.keys(&["C-c"]);
    shows(&terminal, "the field is unchanged");
    terminal.keys(&["C-o"]);
    terminal.until("the editor again", |screen| screen.matches("editing").count() == 2);
    terminal.keys(&["a:", "Enter", "  b: 1", "Enter", "C-d"]);
    terminal.until("the form", |screen| screen.contains(r"a:\n  b: 1"));
    terminal.keys(&["Enter"]);
    cluster.until("jobs", "echo").await;
    cluster.until("job 1 --payload", "a:\n  b: 1").await;

    cluster.run("keys put options --if-revision 0 -Xmx2g");
    assert!(cluster.run("keys get options").contains("-Xmx2g"));
}

/// If each submit opened a session, a leader without a majority would append only the session, and never the job.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_submits_append_only_their_job() {
    for groups in [1, 3] {
        let cluster = Cluster::with_options(&format!("--nodes 1 --groups {groups}"));
        let target = Target::of_addresses(&[cluster.file.nodes[0].api.to_string()]).unwrap();
        let job = NewJob { handler: "echo".into(), delay_ms: 3_600_000, ..NewJob::default() };
        let mut indexes = Vec::new();
        for _ in 0..10 {
            indexes.push(submission::with_retries(&target.clone(), job.clone()).await.unwrap().index);
        }
        // The node appends its own entries between some of the jobs, so only require one adjacent pair.
        assert!(indexes.windows(2).any(|pair| pair[1] == pair[0] + 1), "{groups} groups: {indexes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_and_a_mark_select_exactly_the_listed_jobs() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = open(&cluster, "marked") else { return };
    for (name, handler) in [("w-1", "first"), ("w-10", "second")] {
        let worker = Worker::new(name, cluster.client(None), Options::default()).handle(handler, |_| pending());
        raftdeck_shared::task::spawn(worker.run(pending::<()>()));
        cluster.until("workers", handler).await;
        cluster.run(&format!("submit {handler}"));
        cluster.until("jobs --state running", handler).await;
    }
    terminal.run(":workers");
    shows(&terminal, "w-10");
    terminal.keys(&["m", "a", "X"]);
    shows(&terminal, "Terminate 1 job with state:running heldby:w-1?");
    confirm(&terminal, "terminated 1 job");
    assert!(cluster.run("job 2").starts_with("job 2 running"));

    terminal.run(":filter handler:first,second");
    terminal.keys(&["a", "r"]);
    shows(&terminal, "now    1 cancelled first");
    confirm(&terminal, "retried 1 job");
}

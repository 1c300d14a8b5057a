//! The handlers of the cluster file: programs and HTTP requests.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
};

use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};

use super::WITHIN;

/// These tests count attempts, so no lease may end because the machine is busy.
const LONG_LEASES: &str = "[executor]\nlease_ms = 30000\n";

fn with_script(script: &str) -> Cluster {
    Cluster::start(
        1,
        &format!("labels = {{ gpu = 1 }}\n[handlers.it]\ncommand = ['sh', '-c', '{script}']\n{LONG_LEASES}"),
    )
}

#[test]
fn steps_and_progress_on_stderr_survive_a_retry() {
    let cluster = with_script(
        r#"[ "$STEP_load" ] && exec printf "$STEP_load"; printf "::step load a b\n::progress 1/2\nboom\n::step a/b\n" >&2; exit 1"#,
    );
    assert_eq!(cluster.run("submit it --needs gpu --retry-delay 1ms --wait"), "1 completed in attempt 2: a b\n");
    assert!(
        cluster.run("job 1").contains("progress [#####-----] 1/2\nsteps    load\nlog      boom\n         step name is")
    );
}

#[tokio::test]
async fn programs_and_their_children_end_when_the_node_is_killed() {
    let cluster = with_script("sleep 60 & echo $! >&2; wait");
    cluster.run("submit it");
    cluster.until("job 1", "\nlog ").await;
    let job = cluster.call(&["job", "1", "--json"]).json();
    let command_line = format!("/proc/{}/cmdline", job["progress"]["log"][0].as_str().unwrap());
    let runs = || fs::read(&command_line).is_ok_and(|words| !words.is_empty());
    assert!(runs());
    kill_9([cluster.wait_for_leader().await.pid]);
    wait_for("the end of the child", WITHIN, async || wanted(runs(), |runs| !runs)).await;
}

/// Accepts a request with the body `ping`, and returns its head.
fn accept(server: &TcpListener) -> (String, TcpStream) {
    let (mut stream, mut head, mut body) = (BufReader::new(server.accept().unwrap().0), String::new(), [0; 4]);
    while stream.read_line(&mut head).unwrap() > 2 {}
    stream.read_exact(&mut body).unwrap();
    assert_eq!(&body, b"ping");
    (head, stream.into_inner())
}

#[tokio::test]
async fn an_http_handler_posts_the_payload_and_maps_the_status_to_an_outcome() {
    let (server, secret) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&secret, "secret\n").unwrap();
    let (address, file) = (server.local_addr().unwrap(), secret.path().display());
    let cluster = Cluster::start(
        1,
        &format!("[handlers.hook]\nurl = 'http://{address}/a?b'\nsecret_file = '{file}'\n{LONG_LEASES}"),
    );
    let answer = |status: &str| {
        let (head, mut stream) = accept(&server);
        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 4\r\n\r\npong").unwrap();
        head
    };
    cluster.run("submit hook ping --retry-delay 1h");
    answer("429 Busy\r\nretry-after: 0");
    assert!(!cluster.until("job 1", "failed: HTTP 429").await.contains("discarded"));
    cluster.until("job 1", "attempt 2  claimed").await;
    let head = answer("200 OK");
    for part in ["POST /a?b ", "webhook-id: job-1\r", "raftdeck-attempt: 2\r", "webhook-signature: v1,"] {
        assert!(head.contains(part), "{head}");
    }
    cluster.until("job 1", "output   pong").await;
    cluster.run("submit hook ping");
    answer("422 No");
    cluster.until("job 2", "discarded: non_retryable").await;
    cluster.run("submit hook ping --timeout 100ms");
    cluster.until("job 3", "timed out").await;
}

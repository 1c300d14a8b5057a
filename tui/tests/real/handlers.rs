//! The handlers of the cluster file: programs and HTTP requests.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt as _,
};

use raftdeck_shared::ids::JobId;
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9, node_binary},
    process,
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

fn with_script(script: &str) -> Cluster {
    Cluster::start(1, &format!("labels = {{ gpu = 1 }}\n[handlers.it]\ncommand = ['sh', '-c', '{script}']\n"))
}

#[test]
fn steps_and_progress_survive_a_retry() {
    let cluster = with_script(
        r#"[ "$STEP_load" ] && exec printf "$STEP_load"; printf "::progress 1/2\nboom\n" >&2; echo load a b >"$STEPS_FILE"; sleep 0.1; echo a/b >>"$STEPS_FILE"; exit 1"#,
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
    wait_for("the end of the child", TIMEOUT, async || wanted(runs(), |runs| !runs)).await;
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
    fs::write(&secret, "whsec_c2VjcmV0\n").unwrap();
    let (address, file) = (server.local_addr().unwrap(), secret.path().display());
    let cluster =
        Cluster::start(1, &format!("[handlers.hook]\nurl = 'http://{address}/a?b'\nsecret_file = '{file}'\n"));
    let answer = |status: &str| {
        let (head, mut stream) = accept(&server);
        write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 4\r\n\r\npong").unwrap();
        head
    };
    cluster.run("submit hook ping --retry-delay 1ms");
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

/// A server, and a node with the handler `hook`. `settings` are the lines of the handler, with `ADDRESS` for the server.
fn with_hook(settings: &str) -> (TcpListener, Cluster) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = settings.replace("ADDRESS", &server.local_addr().unwrap().to_string());
    (server, Cluster::start(1, &format!("[handlers.hook]\n{settings}\n")))
}

fn read_head(stream: &TcpStream) -> String {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).unwrap() > 2 {}
    head
}

#[tokio::test]
async fn requests_share_a_connection_and_have_the_headers_that_servers_expect() {
    let token = tempfile::NamedTempFile::new().unwrap();
    fs::write(&token, "Bearer t\r\n").unwrap();
    let headers =
        format!("headers = {{ Authorization = {{ file = '{}' }}, Content-Type = 'text/csv' }}", token.path().display());
    let (server, cluster) = with_hook(&format!("url = 'http://ADDRESS?a=1'\n{headers}"));
    fs::write(cluster.path("empty"), "").unwrap();
    cluster.run(&format!("submit hook --file {}", cluster.path("empty").display()));
    let mut stream = server.accept().unwrap().0;
    cluster.run(&format!("submit hook --file {} --after 1", cluster.path("empty").display()));
    for _ in 0..2 {
        let head = read_head(&stream);
        for part in [
            "POST /?a=1 ",
            "user-agent: raftdeck/",
            "content-length: 0\r",
            "authorization: Bearer t\r",
            "content-type: text/csv\r",
        ] {
            assert_eq!(head.matches(part).count(), 1, "{part}: {head}");
        }
        write!(stream, "HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    }
    cluster.until("job 2 --json", "\"state\":\"completed\"").await;
}

#[tokio::test]
async fn a_retry_waits_for_the_longer_of_retry_after_and_the_backoff() {
    let (server, cluster) = with_hook("url = 'http://ADDRESS/'");
    let dated = "Sun, 06 Nov 2044 10:00:00 GMT\r\ndate: Sun, 06 Nov 2044 08:00:00 GMT";
    for (id, backoff, retry_after, hours) in [(1, "1h", "0", 1), (2, "1h", "10800", 3), (3, "1ms", dated, 2)] {
        cluster.run(&format!("submit hook ping --retry-delay {backoff}"));
        write!(accept(&server).1, "HTTP/1.1 503 Busy\r\nconnection: close\r\nretry-after: {retry_after}\r\n\r\n")
            .unwrap();
        cluster.until(&format!("job {id}"), "failed: HTTP 503").await;
        let job = cluster.client(None).get(JobId(id), 0, TIMEOUT).await.unwrap().job.unwrap();
        assert_eq!(job.run_at_ms - job.history.last().unwrap().at_ms, hours * 3_600_000, "{job:?}");
    }
}

#[tokio::test]
async fn a_body_that_breaks_off_or_hangs_fails_the_attempt() {
    let (server, cluster) = with_hook("url = 'http://ADDRESS/'\ntimeout_ms = 1500");
    for (id, error) in [(1, "the reply broke off"), (2, "timed out after 1500 ms")] {
        cluster.run("submit hook ping --retry-delay 1h");
        let mut stream = accept(&server).1;
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\npartial").unwrap();
        let _open = Some(stream).filter(|_| id == 2);
        let job = cluster.until(&format!("job {id}"), error).await;
        assert!(job.starts_with(&format!("job {id} retryable")), "{job}");
    }
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_or_is_asked_for_a_tunnel() {
    for (url, line) in [
        ("http://jobs.test/a", "POST http://jobs.test/a HTTP/1.1"),
        ("https://jobs.test/a", "CONNECT jobs.test:443 HTTP/1.1"),
    ] {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut cluster = Cluster::of_file(|ports| {
            let node = format!("[[nodes]]\nid = 1\napi = '{}'\npeer = '{}'\n", ports.api(1), ports.peer(1));
            format!("cluster_id = 'test'\n{node}[handlers.hook]\nurl = '{url}'\n")
        });
        cluster.run("cert ca");
        let (mut node, address) = (cluster.node_command(0), format!("http://u:p@{}", proxy.local_addr().unwrap()));
        node.env_clear()
            .env("HTTP_PROXY", &address)
            .env("https_proxy", &address)
            .env("SSL_CERT_FILE", cluster.path("certs/ca.crt"));
        cluster.spawn_as(0, &mut node);
        cluster.wait_for_leader().await;
        cluster.run("submit hook");
        let head = read_head(&proxy.accept().unwrap().0);
        assert!(head.starts_with(line) && head.to_lowercase().contains("proxy-authorization: basic dtpw"), "{head}");
    }
}

#[test]
fn a_program_gets_the_variables_and_the_directory_of_its_handler() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("secret"), "s3\n").unwrap();
    let directory = directory.path().canonicalize().unwrap().display().to_string();
    let command = r#"command = ['sh', '-c', 'touch "$TMPDIR/a" "$HOME/b" && printf "$MODE $KEY $PWD"']"#;
    let handler = format!(
        "{command}\nworking_directory = '{directory}'\nenv = {{ MODE = 'fast', KEY = {{ file = '{directory}/secret' }} }}"
    );
    let cluster = Cluster::start(1, &format!("[handlers.it]\n{handler}\n"));
    assert_eq!(cluster.run("submit it --wait"), format!("1 completed in attempt 1: fast s3 {directory}\n"));
}

#[test]
fn a_script_is_found_beside_its_file_or_up_says_why_it_cannot_run() {
    let directory = tempfile::tempdir().unwrap();
    let mut handlers = vec!["handlers.gone.command = ['sh', './gone.sh']".to_owned()];
    for (name, text, mode) in [
        ("good", "#!/bin/sh\nprintf ran", 0o755),
        ("mode", "#!/bin/sh\n", 0o644),
        ("crlf", "#!/bin/sh -e\r\n", 0o755),
        ("bare", "echo ran\n", 0o755),
    ] {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        handlers.push(format!("handlers.{name}.command = ['./{name}']"));
    }
    let file = directory.path().join("handlers.toml");
    fs::write(&file, handlers.join("\n")).unwrap();
    let cluster = Cluster::with_options(&format!("--nodes 1 --handlers {}", file.display()));
    assert_eq!(cluster.run("submit good --wait"), "1 completed in attempt 1: ran\n");

    let up = cluster.call(&["up", "--bg", "--handlers", file.to_str().unwrap()]);
    assert_eq!((up.code, up.err.lines().count()), (0, 4), "{up:?}");
    for why in
        ["gone.sh is not found", "mode is not executable", "crlf has Windows line ends", "bare needs a first line"]
    {
        assert!(up.err.contains(why), "{up:?}");
    }
}

#[test]
fn the_error_of_a_script_beside_the_cluster_file_is_shown_once_with_its_lines() {
    let cluster = Cluster::start(1, "[handlers.it]\ncommand = ['sh', './it.sh']\n");
    fs::write(cluster.path("it.sh"), r"printf 'Error: declined\n\tat pay\n' >&2; exit 100").unwrap();
    assert!(cluster.call(&["submit", "it", "--wait"]).err.ends_with("exit 100: Error: declined\n"));
    assert!(cluster.run("jobs").ends_with("exit 100: Error: declined\n"));
    let job = cluster.run("job 1");
    assert!(
        job.contains("error    exit 100: Error: declined\n         Error: declined\n             at pay\n"),
        "{job}"
    );
    assert_eq!(job.matches("at pay").count(), 1, "{job}");
}

#[test]
fn check_notices_what_a_handler_lacks_on_this_machine() {
    let cluster = Cluster::of_file(|_| {
        "cluster_id = 'x'\n[[nodes]]\nid = 1\napi = '127.0.0.1:1'\npeer = '127.0.0.1:2'\n\
         [handlers.a]\ncommand = ['no-such-program']\n[handlers.b]\ncommand = ['./run']\n\
         [handlers.c]\ncommand = ['sh']\nworking_directory = '/no/such'\n\
         [handlers.d]\nurl = 'http://h'\nsecret_file = '/no/such'\n[handlers.e]\ncommand = ['sh']\n\
         [handlers.f]\nurl = 'http://h'\nsecret_file = '/dev/null'\n\
         [handlers.g]\ncommand = ['sh']\nenv = { KEY = { file = '/dev/null' } }\n"
            .into()
    });
    let check = |more: &[&str]| {
        CallOutput::of(
            &process::command(node_binary())
                .arg("check")
                .arg(cluster.path("cluster.toml"))
                .args(more)
                .output()
                .unwrap(),
        )
    };
    let found = check(&["--machine"]);
    let lines = Vec::from_iter(found.err.lines());
    let wanted = [
        ":11: handler a: program \"no-such-program\" is not in PATH",
        &format!(":13: handler b: program {} does not exist", cluster.path("run").display()),
        ":15: handler c: working_directory /no/such is no directory",
        ":18: handler d: secret_file /no/such: No such file",
        "handler f: secret_file /dev/null: the file is empty",
        "/dev/null: the file is empty",
    ];
    assert!(
        found.code == 1
            && lines.len() == wanted.len()
            && lines.iter().zip(wanted).all(|(line, part)| line.contains(part)),
        "{found:?}"
    );
    let warned = check(&[]);
    assert_eq!((warned.code, warned.err.replace("warning: ", "")), (0, found.err));
    assert_eq!(check(&["--file-only"]).code, 0);
}

#[tokio::test]
async fn a_signed_request_that_the_server_rejects_is_sent_once() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "whsec_YSBrZXkgb2YgdHdlbnR5LWZvdXIgbGV0").unwrap();
    let (server, cluster) = with_hook(&format!("url = 'http://ADDRESS/'\nsecret_file = '{}'", secret.path().display()));
    cluster.run("submit hook ping");
    let (_, mut stream) = accept(&server);
    write!(stream, "HTTP/1.1 400 No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
    assert!(cluster.until("job 1", "discarded: non_retryable").await.contains("HTTP 400"));
    server.set_nonblocking(true).unwrap();
    assert_eq!(server.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

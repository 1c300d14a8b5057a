//! Jobs over HTTP, with curl.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command},
};

use raftdeck_shared::identity::Role;
use raftdeck_test_support::{
    cluster::Cluster,
    report::lacks,
    wait::{TIMEOUT, block_for},
};
use serde_json::{Value, json};

use super::users::add_user;

pub(super) const JSON: &str = "Content-Type: application/json";

/// Sends `METHOD PATH` to a node. Returns the status and the body.
pub(super) fn send(cluster: &Cluster, place: usize, line: &str, headers: &[&str], body: &str) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let node = &cluster.file.nodes[place];
    let address = if path.starts_with("/v3") { &node.etcd } else { &node.http };
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--max-time", "60", "-w", "\n%{http_code}", "-X", method]);
    curl.args(headers.iter().flat_map(|header| ["-H", header]));
    if !body.is_empty() {
        curl.args(["--data-binary", body]);
    }
    let scheme = if cluster.file.tls.is_some() { "https" } else { "http" };
    curl.env("CURL_CA_BUNDLE", cluster.path("certs/ca.crt"))
        .arg(format!("{scheme}://{}{path}", address.as_ref().unwrap()));
    let output = curl.output().expect("curl is installed");
    let text = String::from_utf8(output.stdout).unwrap();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (
        status.parse().unwrap(),
        serde_json::from_str(body).unwrap_or_else(|_| panic!("{line}: {text} {:?}", output.stderr)),
    )
}

#[test]
fn every_node_takes_a_job_and_answers_with_its_result() {
    if lacks(&["curl"]) {
        return;
    }
    for groups in [1, 4] {
        let cluster = Cluster::with_http(&format!("--nodes 3 --groups {groups} --enable-faults"));
        let (key, body) =
            ("Idempotency-Key: order-17", r#"{"handler": "echo", "payload": {"n": 12345678901234567890123}}"#);
        let replies = [0, 1, 2].map(|place| send(&cluster, place, "POST /v1/jobs", &[JSON, key], body));
        let id = &replies[0].1["id"];
        assert_eq!(replies.each_ref().map(|(status, job)| (*status, &job["id"])), [(201, id), (200, id), (200, id)]);
        for place in 0..3 {
            let (_, job) = send(&cluster, place, &format!("GET /v1/jobs/{id}?wait=30s"), &[], "");
            assert_eq!(
                (&job["state"], &job["result"]),
                (&json!("completed"), &json!(r#"{"n": 12345678901234567890123}"#))
            );
            let (_, page) = send(&cluster, place, "GET /v1/jobs?state=completed,running&handler=echo", &[], "");
            assert_eq!(&page["jobs"][0]["id"], id);
            assert_eq!(send(&cluster, place, "POST /v1/jobs", &[JSON], r#"{"handler": "nope"}"#).1["field"], "handler");
        }
        assert_eq!(send(&cluster, 0, "POST /v1/jobs", &[JSON, key], r#"{"handler": "echo"}"#).0, 409);
        let leader = block_for("a leader", TIMEOUT, || {
            Ok(cluster.call(&["status", "--json"]).json()["leader"].as_str().ok_or("no leader")?.to_owned())
        });
        cluster.run(&format!("kill {leader}"));
        let alive = cluster.file.nodes.iter().position(|node| node.name != leader).unwrap();
        assert_eq!(send(&cluster, alive, "POST /v1/jobs", &[JSON, "Idempotency-Key: next"], body).0 / 100, 2);
    }
}

#[test]
fn a_job_that_expires_before_it_is_due_is_refused() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1");
    for (expires_ms, expected) in [(1_000, 400), (120_000, 201)] {
        let body = json!({ "handler": "echo", "delay_ms": 60_000, "expires_ms": expires_ms });
        let (status, job) = send(&cluster, 0, "POST /v1/jobs", &[JSON], &body.to_string());
        assert_eq!(status, expected, "{job}");
    }
}

#[test]
fn an_error_has_its_status_and_names_the_field() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1");
    let large = cluster.path("large.json");
    std::fs::write(&large, json!({ "handler": "echo", "payload": "x".repeat((1 << 20) + 1) }).to_string()).unwrap();
    for (line, body, status, field) in [
        ("POST /v1/jobs", "{}", 400, "handler"),
        ("POST /v1/jobs", r#"{"handler": "nope"}"#, 400, "handler"),
        ("POST /v1/jobs", r#"{"handler": "echo", "priority": "high"}"#, 400, "priority"),
        ("POST /v1/jobs", r#"{"handler": "echo", "priority": 10}"#, 400, "priority"),
        ("POST /v1/jobs", r#"{"handler": "echo", "max_attempts": 0}"#, 400, "max_attempts"),
        ("POST /v1/jobs", r#"{"handler": "echo", "timeout_ms": 0}"#, 400, "timeout_ms"),
        ("POST /v1/jobs", r#"{"handler": "echo", "queue": "a b"}"#, 400, "queue"),
        ("POST /v1/jobs", r#"{"handler": "echo", "dealy_ms": 5}"#, 400, "dealy_ms"),
        ("POST /v1/jobs", r#"{"handler": "echo", "run_at": 1830000000}"#, 400, "run_at"),
        ("POST /v1/jobs", r#"{"handler": "echo", "unique": {}}"#, 400, "unique.key"),
        ("POST /v1/jobs", &format!("@{}", large.display()), 413, "payload"),
        ("POST /v1/bulks", r#"{"jobs": [{"handler": "echo"}, {"handler": 1}]}"#, 400, "jobs[1].handler"),
        ("POST /v1/claims", r#"{"worker": "w", "handlers": ["h"], "lease_ms": 1}"#, 400, "lease_ms"),
        ("PUT /v1/schedules/s", r#"{"cron": "0 25 * * *", "job": {"handler": "echo"}}"#, 400, "cron"),
        ("GET /v1/jobs?state=done", "", 400, "state"),
        ("GET /v1/jobs?error=", "", 400, "error"),
        ("GET /v1/jobs/1?wait=2m", "", 400, "wait"),
        ("GET /v1/jobs/one", "", 400, "id"),
        ("GET /v1/jobs/7", "", 404, ""),
        ("POST /v1/jobs/7/ack", r#"{"token": 1}"#, 409, ""),
        ("GET /nothing", "", 404, ""),
        ("GET /v1/nothing", "", 404, ""),
        ("DELETE /v1/jobs", "", 405, ""),
    ] {
        let (got, error) = send(&cluster, 0, line, &[JSON], body);
        assert_eq!((got, error["field"].as_str().unwrap_or_default()), (status, field), "{line} {body}: {error}");
    }
}

#[test]
fn a_web_page_can_use_neither_the_port_for_jobs_nor_that_of_etcd() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::empty();
    let cluster = Cluster::with_http(&format!("--nodes 1 --etcd-port {}", cluster.ports.etcd()));
    for (line, body) in [("POST /v1/jobs", r#"{"handler": "echo"}"#), ("POST /v3/kv/put", r#"{"key": "aw=="}"#)] {
        assert_eq!(send(&cluster, 0, line, &[JSON, "Origin: https://example.com"], body).0, 403);
        assert_eq!(send(&cluster, 0, line, &[JSON, "Host: example.com:80"], body).0, 403);
        assert_eq!(send(&cluster, 0, line, &["Content-Type: text/plain", "User-Agent: Mozilla/5.0"], body).0, 415);
    }
    assert_eq!(send(&cluster, 0, "POST /v1/jobs", &[], r#"{"handler": "echo"}"#).0, 415, "curl sends a form");
    assert_eq!(send(&cluster, 0, "GET /v1/jobs", &["Host: example.com"], "").0, 403);
    assert_eq!(send(&cluster, 0, "GET /v1/jobs", &[], "").1["jobs"], json!([]));
    assert_eq!(
        send(&cluster, 0, "POST /v3/kv/range", &[], r#"{"key": "aw=="}"#).1["kvs"],
        Value::Null,
        "etcd takes a form"
    );
}

#[test]
fn each_route_permits_the_roles_that_the_manual_names() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1 --tls");
    let tokens = Role::ALL.map(|role| {
        (role, format!("Authorization: Bearer {}", add_user(&cluster, &format!("a-{role}"), role.as_str(), &[])))
    });
    let (_, description) = send(&cluster, 0, "GET /openapi.json", &[], "");
    let manual = include_str!("../../../docs/guides/http.md");
    for (path, methods) in description["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let line = format!("{} {path}", method.to_uppercase());
            let row = manual
                .lines()
                .find(|row| row.starts_with(&format!("| `{line}`")))
                .unwrap_or_else(|| panic!("no row for {line}"));
            let (roles, line) = (row.split('|').nth(2).unwrap(), line.replace("{id}", "7").replace("{name}", "x"));
            assert_eq!(send(&cluster, 0, &line, &[], "").0, 401, "{line}");
            assert_eq!(send(&cluster, 0, &line, &["Authorization: Bearer a-admin.guess"], "").0, 401, "{line}");
            for (role, header) in &tokens {
                let (status, body) = send(&cluster, 0, &line, &[header], "");
                let is_permitted = *role == Role::Admin || roles.contains(role.as_str());
                let expected: &[u16] = if is_permitted { &[200, 400, 404] } else { &[403] };
                assert!(expected.contains(&status), "{role}: {line}: {status} {body}");
            }
        }
    }
}

#[tokio::test]
async fn a_user_with_limited_queues_stays_in_them_on_every_node() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 3 --tls");
    let alice = format!("Authorization: Bearer {}", add_user(&cluster, "alice", "operator", &["mail"]));
    cluster.run("submit bench x --queue payroll");
    cluster.wait_until_equal().await; // Every node knows the token.
    for place in 0..3 {
        let status = |line, body| send(&cluster, place, line, &[JSON, &alice], body).0;
        assert_eq!(status("POST /v1/jobs", r#"{"handler": "echo", "queue": "mail"}"#), 201);
        assert_eq!(status("POST /v1/jobs", r#"{"handler": "echo"}"#), 403);
        assert_eq!(status("GET /v1/jobs?queue=payroll", ""), 403);
        let (_, listed) = send(&cluster, place, "GET /v1/jobs", &[&alice], "");
        let queues =
            Vec::from_iter(listed["jobs"].as_array().unwrap().iter().map(|job| job["queue"].as_str().unwrap()));
        assert_eq!(queues, vec!["mail"; place + 1]);
        assert_eq!([status("GET /v1/queues/mail", ""), status("GET /v1/queues/payroll", "")], [200, 403]);
        let (_, listed) = send(&cluster, place, "GET /v1/queues", &[&alice], "");
        assert_eq!([&listed["queues"][0]["name"], &listed["queues"][1]], [&json!("mail"), &Value::Null]);
        assert_eq!(send(&cluster, place, "GET /livez", &[], "").0, 200);
        assert_eq!([status("GET /v1/jobs/1", ""), status("POST /v1/jobs/1/cancel", "")], [404, 404]);
    }
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[tokio::test]
async fn the_worker_of_the_manual_runs_jobs_and_a_schedule() {
    if lacks(&["curl", "jq"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 3 --groups 3");
    let script =
        include_str!("../../../docs/guides/http.md").split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let url = format!("http://{}", cluster.file.nodes[1].http.as_ref().unwrap());
    let _worker =
        Running(Command::new("sh").args(["-c", script]).env("RAFTDECK_URL", url).env("no_proxy", "*").spawn().unwrap());
    cluster.until("workers", "shout").await;
    for (payload, field, expected) in [("say \"hi\"", "result", "SAY \"HI\""), ("", "error", "nothing to shout")] {
        let (_, job) = send(
            &cluster,
            0,
            "POST /v1/jobs",
            &[JSON],
            &json!({ "handler": "shout", "payload": payload, "max_attempts": 1 }).to_string(),
        );
        assert_eq!(send(&cluster, 2, &format!("GET /v1/jobs/{}?wait=30s", job["id"]), &[], "").1[field], expected);
    }
    let schedule = r#"{"cron": "@every 1s", "job": {"handler": "shout", "payload": "tick"}}"#;
    assert_eq!(send(&cluster, 0, "PUT /v1/schedules/s", &[JSON], schedule).1["changed"], true);
    cluster.until("jobs --handler shout --payload tick --state completed --json", "\"id\"").await;
    assert_eq!(send(&cluster, 2, "GET /v1/schedules/s", &[], "").1["upcoming_ms"].as_array().unwrap().len(), 3);
    assert_eq!([0, 1].map(|_| send(&cluster, 1, "DELETE /v1/schedules/s", &[], "").0), [200, 404]);
}

#[test]
fn a_refusal_before_the_body_says_that_the_connection_ends() {
    let cluster = Cluster::with_http("--nodes 1");
    let address = cluster.file.nodes[0].http.as_ref().unwrap().to_string();
    let mut stream = std::net::TcpStream::connect(&address).unwrap();
    write!(stream, "POST /v1/nothing HTTP/1.1\r\nHost: {address}\r\n{JSON}\r\nContent-Length: 2\r\n\r\n").unwrap();
    let head = Vec::from_iter(BufReader::new(stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
    assert!(head[0].contains("404") && head.contains(&"connection: close".into()), "{head:?}");
}

#[test]
fn what_other_languages_write_is_accepted() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1");
    for time in ["2030-01-01T02:00:00+0200", "2030-01-01 02:00:00+02", "2029-12-31T20:30:00-0330"] {
        let body = json!({ "handler": "echo", "run_at": time, "max_attempts": 3.0, "payload": 1.0, "events": ["order:7:paid"] });
        let (_, job) = send(&cluster, 0, "POST /v1/jobs", &[JSON], &body.to_string());
        let (_, job) = send(&cluster, 0, &format!("GET /v1/jobs/{}", job["id"]), &[], "");
        assert_eq!(
            json!([job["run_at_ms"], job["max_attempts"], job["payload"]]),
            json!([1_893_456_000_000_u64, 3, "1.0"])
        );
    }
    assert_eq!(send(&cluster, 0, "POST /v1/events/order:7:paid", &[], "").1["waiting"], 3);
    assert_eq!(send(&cluster, 0, "GET /readyz", &[], "").0, 200);
}

#[test]
fn a_later_attempt_gets_the_steps_of_one_that_failed_with_a_broken_text() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 1");
    let post = |path: &str, body: &str| send(&cluster, 0, &format!("POST /v1/{path}"), &[JSON], body);
    let claim = || {
        post("claims", r#"{"worker": "w", "handlers": ["Billing::InvoiceJob"], "wait_ms": 20000}"#).1["jobs"][0].clone()
    };
    post("jobs", r#"{"handler": "Billing::InvoiceJob", "allow_unknown_handler": true, "retry_delay_ms": 1}"#);
    let token = claim()["token"].clone();
    let report =
        json!({ "token": token, "done": 1, "total": 4, "log": "a\nb", "step": { "name": "charge", "value": "ch-1" } })
            .to_string();
    assert_eq!(post("jobs/1/progress", &report).0, 200);
    let steps = json!([{ "name": "charge", "value": "ch-1" }]);
    let job = || send(&cluster, 0, "GET /v1/jobs/1", &[], "").1;
    assert_eq!(job()["progress"], json!({ "done": 1, "total": 4, "log": ["a", "b"], "steps": steps }));
    assert_eq!(
        post("jobs/1/fail", &format!(r#"{{"token": {token}, "error": "Boom \ud83e{}"}}"#, "€".repeat(2000))).0,
        200
    );
    assert!(job()["error"].as_str().unwrap().starts_with("Boom \u{fffd}"));
    assert_eq!(post("jobs/1/progress", &report).0, 409);
    assert_eq!(claim()["steps"], steps);
}

#[test]
fn the_depths_of_queues_are_summed_over_groups_and_paged() {
    if lacks(&["curl"]) {
        return;
    }
    let cluster = Cluster::with_http("--nodes 3 --groups 3");
    let spread = (0..10).map(|key| json!({ "handler": "bench", "queue": "spread@2", "key": key.to_string() }));
    let many = (0..1000).map(|number| json!({ "handler": "bench", "queue": format!("q{number:03}") }));
    for jobs in [Vec::from_iter(spread), Vec::from_iter(many)] {
        assert_eq!(send(&cluster, 0, "POST /v1/bulks", &[JSON], &json!({ "jobs": jobs }).to_string()).0, 200);
    }
    for place in 0..3 {
        let get = |path: &str| send(&cluster, place, &format!("GET /v1/queues{path}"), &[], "").1;
        assert_eq!([&get("/spread@2")["available"], &get("/unused")["available"]], [10, 0]);
        assert_eq!(get("")["next_after"], "q999");
        assert_eq!(get("?after=q999"), json!({ "queues": [get("/spread@2")], "next_after": null }));
    }
}

//! `docs/reference/json-fields.json` lists the fields that each command prints with `--json`. They are compared with what a real cluster prints.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader},
};

use raftdeck_shared::wire::RegisterRequest;
use raftdeck_test_support::{
    cluster::Cluster,
    process,
    released::documented_json,
    wait::{TIMEOUT, block_for, wanted},
};
use serde_json::Value;

/// The types of each field, by its path: `nodes[].pid`.
type Fields = BTreeMap<String, BTreeSet<&'static str>>;

/// The optional fields that the commands of this test do not print, or not always. It must see all others.
const NOT_SHOWN: &[&str] = &[
    "add replicas",
    "backup incomplete_groups[]",
    "bench at",
    "bench depth",
    "bench done_twice",
    "bench gap_ms",
    "bench grow",
    "bench last_error",
    "bench lost",
    "bench open_loop_rate",
    "bench unsent",
    "chaos longest_outage_ms",
    "chaos violations[]",
    "doctor contents",
    "doctor problems[]",
    "faults unreachable[]",
    "groups [].missing[]",
    "heal unreachable[]",
    "incidents incidents[]",
    "init settings[]",
    "job cancelled_by",
    "job progress",
    "job schedule",
    "leases leases[]",
    "locks locks[]",
    "problems problems[]",
    "purge purged",
    "purge unfinished",
    "queues queues[].handlers[]",
    "recover corrupt_ids[]",
    "recover corrupt_tables[]",
    "recover file",
    "recover generation",
    "recover group",
    "recover merged[]",
    "recover passed_over",
    "recover recovered",
    "recover set_aside[]",
    "recover source",
    "restart nodes[]",
    "restore incomplete_groups[]",
    "retry dependents[]",
    "retry refusals[]",
    "schedule [].skipped",
    "schedule schedules[].payload",
    "schedule schedules[].payload_base64",
    "sim violations[]",
    "status nodes[].needs_restart[]",
    "status problems[]",
    "throttled throttled[]",
    "up started[]",
    "watch what",
    "watches watches[]",
];

/// Adds the fields of a value. Those of an object that is documented as a whole are left out.
fn collect(value: &Value, path: &str, documented: &BTreeMap<String, String>, fields: &mut Fields) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(values) => {
            return values.iter().for_each(|value| collect(value, &format!("{path}[]"), documented, fields));
        }
        Value::Object(object) if documented.get(path).is_none_or(|kind| !kind.contains("object")) => {
            let dot = if path.is_empty() { "" } else { "." };
            return object.iter().for_each(|(name, value)| {
                collect(value, &format!("{path}{dot}{name}"), documented, fields);
            });
        }
        Value::Object(_) => "object",
    };
    fields.entry(path.to_owned()).or_default().insert(kind);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_fields_are_those_that_are_printed() {
    let cluster = Cluster::start(3, "[handlers.later]\nexternal = true\n");
    let documented = documented_json();
    let mut printed: BTreeMap<String, Fields> = BTreeMap::new();
    let mut add = |name: &str, lines: &str| {
        assert!(!lines.is_empty(), "{name} printed nothing");
        let none = BTreeMap::new();
        for value in lines.lines() {
            let value: Value = serde_json::from_str(value).unwrap_or_else(|e| panic!("{name}: {e}: {value}"));
            let known = documented.get(name).unwrap_or(&none);
            collect(&value, "", known, printed.entry(name.to_owned()).or_default());
        }
    };
    let mut run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let output = cluster.call(&[&words[..], &["--json"]].concat());
        assert!(!output.out.is_empty(), "{line}: {output:?}");
        add(words[0], &output.out);
    };
    let path = |name: &str| cluster.path(name).to_str().unwrap().to_owned();
    std::fs::write(path("payload"), b"\xff").unwrap();
    run("submit echo hi --wait");
    run("reload");
    run("release");
    run("submit fail no --max-attempts 1 --wait");
    run("errors");
    run(&format!("submit echo --file {} --wait", path("payload")));
    run(&format!("submit later --bulk {} --delay 1h", path("payload")));
    // Not a queue of `load` and `chaos`: they would wait in vain for its jobs.
    for line in ["event ready", "limit slow --running 5 --rate 9/1m", "limits"] {
        run(line);
    }
    let task = raftdeck_shared::wire::Task {
        job: Some(raftdeck_shared::wire::NewJob { handler: "h".into(), max_attempts: Some(2), ..Default::default() }),
        arguments: vec![raftdeck_shared::wire::Argument { name: "to".into(), ..Default::default() }],
        ..Default::default()
    };
    let worker =
        RegisterRequest { worker: "w".into(), handlers: vec!["h".into()], tasks: vec![task], ..Default::default() };
    cluster.client(None).call(worker, super::TIMEOUT).await.unwrap();
    for line in
        ["workers", "tasks", "forget h default --yes", "quiet w", "submit h", "suspend 5", "unsuspend 5", "terminate 5"]
    {
        run(line);
    }
    let keyed = "submit later --queue keyed --batch b --key k --needs gpu --unique u";
    for line in
        [keyed, keyed, "submit later --queue keyed --key k", "submit later --after 6", "job 6", "job 8", "limits"]
    {
        run(line);
    }
    for line in ["retry 2", "retry 4", "cancel 4", "pause mail", "resume mail"] {
        run(line);
    }
    for line in ["jobs", "job 1", "job 2", "job 3", "queues", "purge --state completed", "logs -n 5", "bindings"] {
        run(line);
    }
    for line in ["keys put services/web/1 h:80", "keys get services/web/1", "services", "keys delete services/web/1"] {
        run(line);
    }
    let schedules = [
        &["schedule", "add", "s", "echo", "x", "--cron", "0 6 * * *", "--json"][..],
        &["schedule", "list", "--json"],
        &["schedule", "run", "s", "--json"],
        &["schedule", "backfill", "s", "--from", "2026-01-01T00:00:00Z", "--to", "2026-01-02T12:00:00Z", "--json"],
        &["schedule", "history", "s", "--json"],
        &["schedule", "remove", "s", "--json"],
    ];
    let schedules = schedules.map(|words| cluster.call(words).out).concat();
    for line in
        ["cut n1 / n2", "link n1 n3 --flap", "disk n3 --stall 1ms", "clock n3 --offset 1s", "freeze n3 --for 1ms"]
    {
        run(line);
    }
    for line in
        ["faults", "heal", "faults", "status", "groups", "members", "snapshot n1", "load --rate 50 --for 2100ms"]
    {
        run(line);
    }
    run(&format!("chaos --seed 1 --for 100ms --leader-within 30s --report {}", path("report.html")));
    let leader = cluster.wait_for_leader().await.name;
    let follower = if leader == "n1" { "n2" } else { "n1" };
    run(&format!("transfer {follower}"));
    // This must come after the transfer, because a pre-candidate does not accept leadership.
    run(&format!("timeout {leader}"));
    run(&format!("kill {follower}"));
    run(&format!("restart {follower}"));
    cluster.wait_for_leader().await;
    run("add n4");
    run("remove n4");
    run("audit");
    for line in ["nodes", "problems", "entries", "incidents", "throttled", "locks", "leases", "watches"] {
        run(line);
    }
    run("cert all");
    run("cert check");
    run(&format!("init a b c --output {}", path("machines")));
    run("cert client alice --role viewer");
    run(&format!("doctor --output {}", path("doctor")));
    run(&format!("backup {}", path("backup")));
    run("backups");
    run(&format!("bench --seconds 1 --clients 2 --cluster {}", path("cluster.toml")));
    run(&format!("record {} --for 1s", path("recording")));
    run(&format!("replay {} --svg {}", path("recording"), path("picture.svg")));
    let mut watch = cluster.command(&["watch", "--json"]);
    let mut watch = watch.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let reader = std::thread::spawn(|| Vec::from_iter(lines.take(3).map(Result::unwrap)));
    // It prints only what happens once it has connected.
    block_for("three events", TIMEOUT, || {
        run("submit echo seen --wait");
        wanted(reader.is_finished(), |is_finished| *is_finished)
    });
    let seen = reader.join().unwrap();
    watch.kill().unwrap();
    watch.wait().unwrap();
    run("up --bg");
    run("down");
    run("up --bg --dry-run");
    run("recover n1");
    run("sim --seed 1 --seconds 1");
    run("placement --zones 3");
    run("placement --nodes 3");
    run("version");
    run("learn");
    run("scenario");
    add("watch", &seen.join("\n"));
    add("schedule", &schedules);
    let secure = Cluster::with_options("--tls --nodes 2 --groups 2 --replicas 1");
    let is_on_n1 = secure.call(&["groups", "--json"]).json()[1]["replicas"][0] == "n1";
    let moving = if is_on_n1 { "move 2 n1 n2 --json" } else { "move 2 n2 n1 --json" };
    for line in [
        "user set a --role worker --queue q --key-prefix a --json",
        "token create a --json",
        "tokens --json",
        "share set a --memory 1MB --json",
        "share list --json",
        "share set a --jobs 5 --yes --json",
        "submit echo --delay 1h --json",
        "share list --json",
        "share free a --json",
        "user list --json",
        "status --json",
        "pause q --json",
        "queues --json",
        "drain n1 --undo --json",
        moving,
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        add(words[0], &secure.call(&words).out);
    }
    let mut edited = raftdeck_shared::cluster::ClusterFile::load(&secure.path("cluster.toml")).unwrap();
    edited.jobs.keep_finished_days += 1;
    let edited_path = path("edited.toml");
    std::fs::write(&edited_path, edited.to_toml()).unwrap();
    add("config", &secure.call(&["config", "apply", &edited_path, "--json"]).out);
    add("config", &secure.call(&["config", "diff", "--json"]).out);
    add("config", &secure.call(&["config", "show", "--json"]).out);
    let (backup, new) = (path("backup"), path("new"));
    let restore =
        process::command(env!("CARGO_BIN_EXE_raftdeck")).args(["restore", &backup, "--dir", &new, "--json"]).output();
    add("restore", std::str::from_utf8(&restore.unwrap().stdout).unwrap());

    let mut wrong = Vec::new();
    for (name, fields) in &printed {
        let known = documented.get(name).cloned().unwrap_or_default();
        for (field, kinds) in fields {
            let kinds = kinds.iter().copied().collect::<Vec<_>>().join(" or ");
            match known.get(field) {
                None => wrong.push(format!("{name}: not documented: {field} is {kinds}")),
                Some(documented) if kinds.split(" or ").any(|kind| !documented.contains(kind)) => {
                    wrong.push(format!("{name}: {field} is {kinds}, documented as {documented}"));
                }
                Some(_) => {}
            }
        }
        let may_miss =
            |field: &str, kind: &str| kind.contains("optional") && NOT_SHOWN.contains(&&*format!("{name} {field}"));
        let is_missing = |(field, kind): &(&String, &String)| !may_miss(field, kind) && !fields.contains_key(*field);
        wrong.extend(
            known.iter().filter(is_missing).map(|(field, _)| format!("{name}: documented, but not printed: {field}")),
        );
    }
    let unknown = documented.keys().filter(|name| !printed.contains_key(*name));
    wrong.extend(unknown.map(|name| format!("{name}: documented, but not run")));
    assert!(wrong.is_empty(), "docs/reference/json-fields.json:\n{}", wrong.join("\n"));
}

//! Tests every command that changes something. Its dry run must change nothing and have the same outcome as the real
//! run, and its undo must restore the state.

use std::{fs, time::Duration};

use raftdeck_admin::command::verbs::split;
use raftdeck_shared::{client::Keys, wire::RegisterRequest};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    wait::{TIMEOUT, block_for, wanted},
};
use serde_json::{Value, json};

use self::Step::{Done, Either, Prepare, Refused};

/// A command line. [`Walk::words`] replaces the names in braces.
#[derive(Clone, Copy, Debug)]
enum Step {
    Done(&'static str),
    Refused(&'static str),
    /// The outcome depends on the cluster.
    Either(&'static str),
    /// It only sets the stage for the next steps, and is not undone.
    Prepare(&'static str),
}

/// The part of the state that some steps change.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// These fields of the rows of a list.
    Rows(&'static str, &'static [&'static str]),
    /// The whole output of a command.
    Output(&'static str),
    /// Which nodes run, and their active faults.
    Faults,
    Leaders,
    /// The state also changes by itself, so no undo can be offered.
    Moving,
}

const LEASE: i64 = 0x1f;

/// The steps within a part depend on each other's order. The parts that stop nodes come last.
const WALK: &[(Part, &[Step])] = &[
    (
        Part::Rows("workers", &["name", "state"]),
        &[
            Done("quiet admin/w"),
            Prepare("quiet admin/w"),
            Done("quiet admin/w"),
            Done("quiet admin/w --off"),
            Either("quiet nobody"),
        ],
    ),
    (Part::Rows("tasks", &["name", "queue"]), &[Either("forget idle default"), Either("forget nothing default")]),
    (
        Part::Rows("jobs", &["id", "state", "run_at_ms"]),
        &[
            Done("submit bench --queue mail --after-event ready"),
            Refused("submit bench --file {dir}/absent"),
            Either("submit bench --node n9"),
            Done("event ready"),
            Done("suspend {job}"),
            Prepare("suspend {job}"),
            Done("unsuspend {job}"),
            Either("purge {job}"),
            Done("cancel {job}"),
            Either("suspend {job}"),
            Done("retry {job}"),
            Done("terminate {job}"),
            Done("purge {job}"),
            Refused("cancel 99"),
            Refused("retry 99"),
            Done("suspend --queue mail"),
            Done("cancel --queue mail"),
        ],
    ),
    (
        Part::Rows("queues", &["name", "paused"]),
        &[
            Done("pause mail"),
            Done("resume mail"),
            Prepare("pause mail"),
            Done("pause mail"),
            Done("resume mail"),
            Refused("pause n1"),
            // The undo has paused it again, and `load` needs it.
            Prepare("resume mail"),
        ],
    ),
    (
        Part::Output("limits"),
        &[
            Done("limit mail --running 2"),
            Prepare("limit mail --rate 7/90s --max-wait 1h"),
            Done("limit mail --waiting 9 --yes"),
            Done("limit mail --none"),
            Prepare("limit mail --none"),
        ],
    ),
    (
        Part::Rows("schedule list", &["name", "cron", "paused"]),
        &[
            Done("schedule add s bench --cron @yearly"),
            Done("schedule add s bench --cron @yearly"),
            Refused("schedule add s bench --cron @daily"),
            Refused("schedule add t bench --cron never"),
            Done("schedule add s --merge --priority 1"),
            Done("schedule pause s"),
            Done("schedule resume s"),
            Done("schedule run s"),
            Done("schedule backfill s --from 2024-06-01T00:00:00Z --to 2025-06-01T00:00:00Z"),
            Done("schedule remove s"),
            Refused("schedule pause s"),
        ],
    ),
    (
        Part::Output("keys get k --prefix"),
        &[
            Done("keys put k v"),
            Refused("keys put k v --if-revision 0"),
            Refused("keys put k v -- true"),
            Either("keys put k v --group 2"),
            Done("keys delete k"),
            Done("keys revoke 1f"),
            Refused("keys revoke 1f"),
            Done("lock k -- true"),
            Done("elect k -- true"),
        ],
    ),
    (
        Part::Rows("users", &["name", "roles", "disabled", "queues", "key_prefixes", "tokens"]),
        &[
            Done("user set ann --role viewer"),
            Prepare("user set ann --role worker --queue mail"),
            Done("user set ann --role viewer --yes"),
            Done("token create ann"),
            Refused("token create nobody"),
            Done("token revoke ann {token}"),
            Refused("token revoke ann 00"),
            Done("user disable ann"),
            Done("user remove ann"),
            Either("user remove nobody"),
        ],
    ),
    (
        Part::Rows("share list", &["user", "memory_bytes_max", "jobs_max"]),
        &[Done("share set ann --jobs 5"), Done("share free ann"), Done("share remove ann")],
    ),
    (
        Part::Output("config show"),
        &[
            Done("config apply {dir}/cluster.toml"),
            Refused("config apply {dir}/other.toml"),
            Done("config address n1 --http ''"),
            Refused("config address n9 --http ''"),
            Done("reload n1"),
            Either("reload"),
        ],
    ),
    (Part::Leaders, &[Done("transfer {follower}"), Either("transfer n3"), Refused("transfer n9")]),
    (
        Part::Moving,
        &[
            Done("snapshot {follower}"),
            Either("snapshot n3"),
            Done("load --for 100ms"),
            Done("bench --seconds 1 --clients 1 --cluster {dir}/cluster.toml"),
            Either("scenario {dir}/heals"),
            Refused("scenario {dir}/needs-nine"),
            Either("chaos --seed 1 --for 100ms --leader-within 30s --report {dir}/report.html"),
            Done("timeout {follower}"),
        ],
    ),
    (
        Part::Faults,
        &[
            // A fault of the previous part may still be active, and would end by itself during a comparison.
            Prepare("heal"),
            Done("clock n1 --offset 10ms"),
            Prepare("heal"),
            Done("link n1 n2 --delay 1ms --for 10m"),
            // The undo of the next fault must leave this one alone.
            Prepare("clock n1 --offset 10ms --for 10m"),
            Done("disk n1 --stall 1ms --for 10m"),
            Either("disk n3 --stall 1ms --for 10m"),
            Done("heal n1:999"),
            Done("heal"),
            Done("cut n1 / n3"),
            Prepare("heal"),
            Either("freeze n3"),
            Prepare("heal"),
            Done("kill n2"),
            Done("restart n2"),
            Either("kill n3 --hard"),
            Either("restart --rolling"),
        ],
    ),
    (
        Part::Moving,
        &[
            Either("move 2 {holder} {spare}"),
            Refused("move 2 n1 n1"),
            Either("drain n2"),
            Refused("drain n1"),
            Either("drain n2 --undo"),
            Either("remove n2"),
            Refused("remove n9"),
            Done("add n5"),
            Refused("recover --group 1 --accept-data-loss"),
            Either("release"),
            Prepare("backup {dir}/backup"),
            Refused("restore {dir}/backup"),
            Done("restore {dir}/backup --dir {dir}/restored"),
        ],
    ),
    (
        Part::Output("cert list"),
        &[
            Refused("cert ca"),
            Done("cert client bob --role viewer"),
            Done("cert node n1"),
            Done("cert all"),
            Done("cert renew"),
        ],
    ),
    (Part::Faults, &[Done("up --bg"), Refused("up --bg --nodes 9"), Done("down --now"), Prepare("down --now")]),
    (Part::Moving, &[Refused("recover n1"), Either("recover n1 --accept-data-loss")]),
];

#[test]
fn the_walk_has_every_changing_command() {
    let lines = WALK.iter().flat_map(|(_, steps)| *steps).filter_map(|step| match step {
        Done(line) | Refused(line) | Either(line) => Some(format!("{line} ")),
        Prepare(_) => None,
    });
    let lines = Vec::from_iter(lines);
    for verb in raftdeck::args::verbs().iter().filter(|verb| verb.changes_cluster()) {
        let start = format!("{} ", verb.name);
        assert!(lines.iter().any(|line| line.starts_with(&start)), "add `{}` to the walk", verb.name);
    }
}

const ONE_GROUP: &str = "--nodes 3";
const SEVERAL_GROUPS: &str = "--nodes 4 --groups 2";

#[tokio::test]
async fn one_healthy_group() {
    Walk::start(ONE_GROUP).await.take_all_steps();
}

#[tokio::test]
#[ignore = "a walk takes two minutes in a debug build"]
async fn one_degraded_group() {
    Walk::start(ONE_GROUP).await.degraded().take_all_steps();
}

#[tokio::test]
#[ignore = "a walk takes two minutes in a debug build"]
async fn several_healthy_groups() {
    Walk::start(SEVERAL_GROUPS).await.take_all_steps();
}

#[tokio::test]
#[ignore = "a walk takes two minutes in a debug build"]
async fn several_degraded_groups() {
    Walk::start(SEVERAL_GROUPS).await.degraded().take_all_steps();
}

struct Walk {
    cluster: Cluster,
    /// A job that is due next week.
    job: String,
}

impl Walk {
    async fn start(options: &str) -> Walk {
        let cluster = Cluster::with_options(&format!("--tls --enable-faults {options}"));
        let job = Some(raftdeck_shared::wire::NewJob { handler: "idle".into(), ..Default::default() });
        let tasks = vec![raftdeck_shared::wire::Task { job, ..Default::default() }];
        let worker = RegisterRequest { worker: "w".into(), handlers: vec!["idle".into()], tasks, ..Default::default() };
        cluster.client(None).call(worker, TIMEOUT).await.unwrap();
        let keys =
            Keys::new(&cluster.credentials(), cluster.file.nodes.iter().map(|node| node.api.to_string())).unwrap();
        keys.grant(LEASE, Duration::from_secs(3600)).await.unwrap();

        let mut other = cluster.file.clone();
        other.cluster_id = "other".into();
        fs::write(cluster.path("other.toml"), other.to_toml()).unwrap();
        fs::write(cluster.path("heals"), "heal\n").unwrap();
        fs::write(cluster.path("needs-nine"), "cluster 9\n").unwrap();
        let job = cluster.run("submit bench --queue mail --delay 7d").trim().to_owned();
        Walk { cluster, job }
    }

    fn degraded(self) -> Walk {
        self.cluster.run("kill n3 --hard");
        self.wait_for_leaders();
        self
    }

    fn take_all_steps(&self) {
        let mut failures = 0;
        for (part, steps) in WALK {
            for step in *steps {
                if let Err(why) = self.take(*step, *part) {
                    eprintln!("{step:?}: {why}");
                    failures += 1;
                }
            }
        }
        assert_eq!(failures, 0);
    }

    fn take(&self, step: Step, part: Part) -> Result<(), String> {
        let (line, codes) = match step {
            Done(line) => (line, 0..=0),
            Refused(line) => (line, 1..=1),
            Either(line) => (line, 0..=1),
            Prepare(line) => return self.must_run(line),
        };
        // An election between the two runs would be a good reason for them to differ.
        if matches!(part, Part::Faults | Part::Leaders | Part::Moving) {
            self.wait_for_leaders();
        }
        let words = self.words(line);
        let before = self.state(part);
        let dry = self.call(&words, &["--dry-run", "--json"]);
        self.wait_for_state(&format!("the dry run of `{line}`"), part, &before);
        let real = self.call(&words, &[]);
        let is_undecided = dry.err.contains("the outcome is unknown");
        if is_undecided || dry.code != real.code || !codes.contains(&real.code) {
            return Err(format!("the dry run: {dry:?}, the real run: {real:?}"));
        }
        if real.code != 0 {
            return Ok(());
        }
        let shown = dry.json();
        let undo = shown["preview"]["undo"].as_str().unwrap_or_default();
        if undo.is_empty() {
            return Ok(());
        }
        if self.state(part) == before {
            return Err(format!("it offers `{undo}`, but has not changed {part:?}"));
        }
        self.must_run(undo)?;
        self.wait_for_state(&format!("`{line}` and `{undo}`"), part, &before);
        Ok(())
    }

    fn must_run(&self, line: &str) -> Result<(), String> {
        let output = self.call(&self.words(line), &[]);
        if output.code == 0 { Ok(()) } else { Err(format!("`{line}`: {output:?}")) }
    }

    fn call(&self, words: &[String], options: &[&str]) -> CallOutput {
        let dir = self.cluster.path("").display().to_string();
        let mut line = Vec::from_iter(words.iter().map(String::as_str));
        let program = line.split_off(line.iter().position(|word| *word == "--").unwrap_or(line.len()));
        if !line.contains(&"--dir") {
            line.extend(["--dir", &dir]);
        }
        Cluster::call_elsewhere(&[&line, options, &program].concat())
    }

    fn words(&self, line: &str) -> Vec<String> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let replicas = |group: &Value| Vec::from_iter(group["replicas"].as_array().unwrap().iter().map(text));
        let of_last_group = || replicas(self.rows("groups").last().unwrap());
        let fill = |word: String| match &*word {
            "{job}" => self.job.clone(),
            "{token}" => text(&self.rows("tokens")[0]["id"]),
            "{follower}" => {
                let first = &self.rows("groups")[0];
                replicas(first).into_iter().find(|node| node != "n3" && first["leader"] != *node).unwrap()
            }
            "{holder}" => of_last_group().remove(0),
            "{spare}" => {
                let used = of_last_group();
                (1..).map(|id| format!("n{id}")).find(|node| !used.contains(node)).unwrap()
            }
            _ => word.replace("{dir}/", &self.cluster.path("").display().to_string()),
        };
        split(line).unwrap().into_iter().map(fill).collect()
    }

    /// Returns the rows of a list: none if no node answers.
    fn rows(&self, list: &str) -> Vec<Value> {
        match serde_json::from_str(&self.call(&self.words(list), &["--json"]).out) {
            Ok(Value::Array(rows)) => rows,
            Ok(Value::Object(fields)) => fields.values().find_map(Value::as_array).unwrap().clone(),
            _ => Vec::new(),
        }
    }

    fn state(&self, part: Part) -> Value {
        match part {
            Part::Rows(list, fields) => {
                let select =
                    |row: &Value| Value::from_iter(fields.iter().map(|field| row.get(field).expect(field).clone()));
                self.rows(list).iter().map(select).collect()
            }
            Part::Output(line) => self.call(&self.words(line), &[]).out.into(),
            Part::Faults => {
                let active = self.rows("faults").into_iter().filter(|fault| fault["ended"].is_null());
                let faults = Value::from_iter(active.map(|fault| fault["id"].clone()));
                json!([faults, self.state(Part::Rows("nodes", &["name", "up"]))])
            }
            Part::Leaders => self.rows("groups")[0]["leader"].clone(),
            Part::Moving => Value::Null,
        }
    }

    fn wait_for_state(&self, after: &str, part: Part, earlier: &Value) {
        block_for(&format!("{earlier} after {after}"), TIMEOUT, || wanted(self.state(part), |state| state == earlier));
    }

    fn wait_for_leaders(&self) {
        let is_settled = |group: &Value| !group["leader"].is_null() && group["moving"].is_null();
        block_for("a leader in each group", TIMEOUT, || {
            wanted(self.rows("groups"), |groups| groups.iter().all(is_settled))
        });
    }
}

//! `doctor`: lists a cluster's problems, and collects the files for a bug report in a directory.
//!
//! Invariant: the files contain no job payloads, job results or private keys. They also omit the arguments, environment
//! values, headers and URL paths of handlers, which may contain passwords.

use std::{collections::BTreeMap, fmt, fs, path::PathBuf, sync::Arc};

use clap::Args;
use futures_util::{FutureExt as _, future::join_all};
use raftdeck_cluster::{
    diagnosis::{Finding, diagnose, serialize_findings},
    snapshot::Snapshot,
};
use raftdeck_shared::{
    cluster::{ClusterFile, Text, origin_of},
    plain::plain,
    system, version,
};
use raftdeck_text::{clock, day, now_ms};
use serde::Serialize;

use super::incidents::Incidents;
use crate::{
    audit::list::Audit,
    caller::{Buffer, Caller},
    certificates,
    cluster::status::Status,
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    connect::Target,
    failure::Failure,
    faults::list::Faults,
    members::list::Members,
    nodes::logs::Logs,
    queues::{limits::Limits, list::Queues},
};

#[derive(Debug, Args)]
pub struct Doctor {
    /// Directory to create, or `-` to print the files [default: raftdeck-doctor-DATE-TIME]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

impl Execute for Doctor {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, self).await
    }
}

/// The number of audit entries and of log lines to include in the report.
const AUDIT_LINES: u32 = 1_000;
const LOG_LINES: usize = 20_000;

/// The placeholder for a value that may be a secret.
const REMOVED: &str = "(removed)";

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    files: Files<'a>,
    #[serde(serialize_with = "serialize_findings")]
    problems: Vec<Finding>,
    sqlite: Vec<SqliteBuild>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Files<'a> {
    Printed { contents: BTreeMap<&'a str, String> },
    Written { folder: PathBuf, files: Vec<&'a str> },
}

async fn run(target: &Target, args: &Doctor) -> Result<Outcome, Failure> {
    let now = now_ms();
    let time = clock(now).split('.').next().unwrap_or_default().replace(':', "");
    let directory = args.output.clone().unwrap_or_else(|| format!("raftdeck-doctor-{}-{time}", day(now)).into());
    let is_printed = directory.as_os_str() == "-";
    if !is_printed {
        fs::create_dir(&directory)
            .map_err(|error| format!("{}: {error}; `--output -` prints the report", directory.display()))?;
    }
    // Run all at once, since each waits for the nodes that do not answer.
    let commands = [
        ("status.json", output_of(Status::default(), target, Format::Json).boxed()),
        ("incidents.json", output_of(Incidents {}, target, Format::Json).boxed()),
        ("members.json", output_of(Members {}, target, Format::Json).boxed()),
        ("queues.json", output_of(Queues {}, target, Format::Json).boxed()),
        ("limits.json", output_of(Limits {}, target, Format::Json).boxed()),
        ("faults.json", output_of(Faults {}, target, Format::Json).boxed()),
        ("audit.json", output_of(Audit::for_report(AUDIT_LINES), target, Format::Json).boxed()),
        ("certificates.json", output_of(certificates::List {}, target, Format::Json).boxed()),
        ("nodes.log", output_of(Logs { node: None, follow: false, lines: LOG_LINES }, target, Format::Text).boxed()),
    ];
    let outputs = join_all(commands.map(|(name, output)| output.map(move |text| (name, text))));
    let (nodes, outputs) = tokio::join!(target.query_nodes(), outputs);
    let snapshot = nodes.snapshot();
    let findings = diagnose(&snapshot);
    let problems_text: String = findings.iter().map(|finding| finding.text(now) + "\n").collect();
    let builds = sqlite_builds(&snapshot);
    let sqlite: String = builds.iter().map(|build| format!("{build}\n")).collect();
    let mut files = vec![("machine.txt", machine() + &sqlite), ("problems.txt", problems_text.clone())];
    if let Some(file) = &target.file {
        files.push(("cluster.toml", without_secrets(file.clone()).to_toml()));
    }
    files.extend(outputs);
    let report = |files| Report { files, problems: findings, sqlite: builds };
    if is_printed {
        let safe = |text: &str| {
            String::from_iter(text.lines().map(|line| raftdeck_shared::plain::escaped(line.as_bytes()) + "\n"))
        };
        let sections = Vec::from_iter(files.iter().map(|(name, text)| format!("==> {name} <==\n{}", safe(text))));
        return Ok(Outcome::new(
            &report(Files::Printed { contents: files.into_iter().collect() }),
            sections.join("\n"),
        ));
    }
    for (name, text) in &files {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    let advice = "They have no payloads, keys and passwords. Look at them before you send them.";
    let text = format!("{problems_text}{}: {}\n{advice}", directory.display(), names.join(", "));
    Ok(Outcome::new(&report(Files::Written { folder: directory, files: names }), text))
}

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Text,
    Json,
}

/// Runs another command and returns its output, including the error if it fails.
async fn output_of(command: impl Execute, target: &Target, format: Format) -> String {
    let buffer = Arc::new(Buffer::default());
    let target = Target { caller: Caller::Capturing(buffer.clone()), ..target.clone() };
    let context = Context::of_target(&target, format == Format::Json);
    if let Err(failure) = command.run(&context).await.and_then(|outcome| outcome.print(&context.out)) {
        target.caller.notify(&format!("error: {}", failure.message()));
    }
    buffer.text()
}

/// A build of SQLite, and the nodes that run it.
#[derive(Serialize)]
struct SqliteBuild {
    nodes: Vec<String>,
    version: String,
    options: Vec<String>,
}

impl fmt::Display for SqliteBuild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SQLite {} on {}: {}", self.version, self.nodes.join(", "), self.options.join(" "))
    }
}

/// Groups the nodes by SQLite build. Skips nodes that do not answer or are too old to report their build.
fn sqlite_builds(snapshot: &Snapshot) -> Vec<SqliteBuild> {
    let mut builds: Vec<SqliteBuild> = Vec::new();
    for status in snapshot.statuses() {
        let mut words = status.sqlite.split_whitespace().map(plain);
        let Some(version) = words.next() else { continue };
        let options: Vec<String> = words.collect();
        let node = snapshot.name(status.id());
        match builds.iter_mut().find(|build| build.version == version && build.options == options) {
            Some(build) => build.nodes.push(node),
            None => builds.push(SqliteBuild { nodes: vec![node], version, options }),
        }
    }
    builds
}

fn machine() -> String {
    format!("raftdeck {}\n{}\n", version::with_commit(), system::describe().join("\n"))
}

/// Replaces the handlers' arguments, literal environment and header values, and URL paths with [`REMOVED`].
fn without_secrets(mut file: ClusterFile) -> ClusterFile {
    for handler in file.handlers.values_mut() {
        handler.command.iter_mut().skip(1).for_each(|argument| REMOVED.clone_into(argument));
        let values = handler.env.values_mut().chain(handler.headers.values_mut());
        values.filter(|value| matches!(value, Text::Given(_))).for_each(|value| *value = Text::Given(REMOVED.into()));
        for url in handler.url.iter_mut().chain(&mut handler.proxy).filter(|url| !url.is_empty()) {
            *url = format!("{}/{REMOVED}", origin_of(url));
        }
    }
    file
}

//! `doctor`: names the problems of a cluster, and collects in a folder what a bug report needs.
//!
//! Law: no file has a payload or a result of a job, a private key, or an argument, variable, header or path of a
//! handler, which may be a password.

use std::{env, fmt, fs, path::PathBuf, process::Stdio};

use clap::Args;
use raftdeck_control::{
    cluster::{Target, View, diagnosis::Finding},
    failure::Failure,
    text::{clock, day, now_ms},
};
use raftdeck_shared::{
    cluster::{ClusterFile, Text},
    plain::plain,
    system, version,
};
use serde::Serialize;
use serde_json::json;
use tokio::process::Command;

use crate::Out;

#[derive(Debug, Args)]
pub struct Doctor {
    /// Folder to create [default: raftdeck-doctor- and the time]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// The files that have the output of other commands.
const COMMANDS: [(&str, &[&str]); 8] = [
    ("status.json", &["status", "--json"]),
    ("members.json", &["members", "--json"]),
    ("queues.json", &["queues", "--json"]),
    ("limits.json", &["limits", "--json"]),
    ("faults.json", &["faults", "--json"]),
    ("audit.json", &["audit", "--lines", "1000", "--json"]),
    ("certificates.json", &["cert", "list", "--json"]),
    ("nodes.log", &["logs", "--lines", "20000"]),
];

const REMOVED: &str = "(removed)";

pub async fn run(target: &Target, args: &Doctor, out: Out) -> Result<(), Failure> {
    let now = now_ms();
    let time = clock(now).split('.').next().unwrap_or_default().replace(':', "");
    let folder = args.output.clone().unwrap_or_else(|| format!("raftdeck-doctor-{}-{time}", day(now)).into());
    fs::create_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let program = env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let view = View::gather(target).await;
    let findings = view.findings(target.file.as_ref().map(|file| &*file.cluster_id));
    let found: String = findings.iter().map(|finding| format!("{finding}\n")).collect();
    let builds = sqlite_builds(&view);
    let sqlite: String = builds.iter().map(|build| format!("{build}\n")).collect();
    let mut files = vec![("machine.txt", machine() + &sqlite), ("problems.txt", found.clone())];
    if let Some(file) = &target.file {
        files.push(("cluster.toml", without_secrets(file.clone()).to_toml()));
    }
    for (name, words) in COMMANDS {
        // The error of a failed command belongs in the report, too.
        let output = Command::new(&program).args(words).args(&target.flags).stdin(Stdio::null()).output().await;
        let text = output.map_or_else(
            |error| error.to_string(),
            |output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        );
        files.push((name, text));
    }
    for (name, text) in &files {
        let path = folder.join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    let problems = Vec::from_iter(findings.iter().map(Finding::to_json));
    out.print(&json!({ "folder": folder, "files": names, "problems": problems, "sqlite": builds }), || {
        let (folder, names) = (folder.display(), names.join(", "));
        format!(
            "{sqlite}{found}{folder}: {names}\nThey have no payloads, keys and passwords. Look at them before you send them."
        )
    })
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

/// Leaves out the nodes that do not answer, and those of releases that do not report their build.
fn sqlite_builds(view: &View) -> Vec<SqliteBuild> {
    let mut builds: Vec<SqliteBuild> = Vec::new();
    for status in view.statuses() {
        let mut words = status.sqlite.split_whitespace().map(plain);
        let Some(version) = words.next() else { continue };
        let options: Vec<String> = words.collect();
        let node = view.name_of(status.node);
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

fn without_secrets(mut file: ClusterFile) -> ClusterFile {
    for handler in file.handlers.values_mut() {
        handler.command.iter_mut().skip(1).for_each(|argument| REMOVED.clone_into(argument));
        let values = handler.env.values_mut().chain(handler.headers.values_mut());
        values.filter(|value| matches!(value, Text::Given(_))).for_each(|value| *value = Text::Given(REMOVED.into()));
        // The path of a webhook is often its password.
        for url in handler.url.iter_mut().chain(&mut handler.proxy) {
            let Some((scheme, rest)) = url.split_once("://") else { continue };
            let place =
                rest.split(['/', '?', '#']).next().and_then(|place| place.rsplit('@').next()).unwrap_or_default();
            *url = format!("{scheme}://{place}/{REMOVED}");
        }
    }
    file
}

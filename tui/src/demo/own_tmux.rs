//! Runs the demo in a dedicated tmux server, for terminals that can't provide tabs or panes.
//!
//! The outer process starts tmux, which reruns the same command line as the inner process. The tmux screen disappears
//! on exit, so the inner process writes its summary to a file and the outer process prints it.

use std::{
    env,
    ffi::OsString,
    fs::File,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

use raftdeck_admin::{
    failure::Failure,
    launch::{
        Shape, binary,
        owner::{self, Owner},
    },
    signals::Signals,
};
use raftdeck_shared::task;
use tokio::process::Command;

use super::summary::Summary;

/// The environment variable that passes the outer process's directory to the inner process.
const DIR_VARIABLE: &str = "RAFTDECK_DEMO_OUTER";

const SUMMARY_FILE: &str = "summary";

/// The inner process's handle to the outer process.
pub(super) struct Outer {
    /// The summary file, which stays locked while the inner process runs.
    summary: File,
}

impl Outer {
    /// Returns `None` unless this is the inner process. If it is, also arranges for it to exit with the outer process.
    pub(super) fn find() -> Result<Option<Outer>, Failure> {
        let Some(dir) = env::var_os(DIR_VARIABLE).map(PathBuf::from) else { return Ok(None) };
        let summary = File::create(dir.join(SUMMARY_FILE))?;
        summary.lock()?;
        owner::end_with_owner(&dir);
        Ok(Some(Outer { summary }))
    }

    pub(super) fn hand_over(self, summary: &Summary) -> Result<(), Failure> {
        Ok(serde_json::to_writer(&self.summary, summary)?)
    }
}

/// Runs the demo in a new tmux. The demo also ends if the user detaches from it.
pub(super) async fn run(shape: Shape, signals: &mut Signals) -> Result<Summary, Failure> {
    let dir = tempfile::Builder::new().prefix("raftdeck-tmux-").tempdir()?;
    let owner = Owner::take(dir.path())?;
    let mut tmux = command(dir.path(), shape)?.spawn().map_err(|error| format!("cannot run tmux: {error}"))?;
    tokio::select! {
        _ = tmux.wait() => {}
        _ = signals.next() => {}
    }
    // Releasing ownership tells the inner process to exit. Its lock on the summary file then tells us when it has.
    drop(owner);
    let status = tmux.wait().await?;
    let path = dir.path().join(SUMMARY_FILE);
    let read = task::spawn_blocking(move || {
        let file = File::open(path).ok()?;
        file.lock_shared().ok()?;
        serde_json::from_reader(&file).ok()
    });
    Ok(read.await?.ok_or_else(|| format!("demo: it ended in tmux without a verdict (tmux: {status})"))?)
}

/// Builds the tmux command that reruns our own command line in a new tmux server.
fn command(dir: &Path, shape: Shape) -> Result<Command, Failure> {
    let options = [
        ("escape-time", "10"),
        ("mouse", "on"),
        ("status", if shape == Shape::Tab { "on" } else { "off" }),
        ("status-left", ""),
        ("status-right", "Ctrl-B 0: console"),
    ];
    let mut tmux = Command::new("tmux");
    // Ignore the user's tmux configuration, which could restore sessions or keep windows open.
    tmux.env_remove("TMUX").args(["-f", "/dev/null", "-L", &format!("raftdeck-demo-{}", std::process::id())]);
    for (option, value) in options {
        tmux.args(["set-option", "-g", option, value, ";"]);
    }
    let mut variable = OsString::from(format!("{DIR_VARIABLE}="));
    variable.push(dir);
    let inner = [variable, binary::own()?.into()].into_iter().chain(env::args_os().skip(1));
    tmux.args(["new-session", "-s", "raftdeck", "-n", "console", "--", "env"]).args(inner.map(literal));
    Ok(tmux)
}

/// Escapes a trailing semicolon, which tmux would otherwise treat as the end of a command.
fn literal(word: OsString) -> OsString {
    let mut bytes = word.into_vec();
    if bytes.ends_with(b";") {
        bytes.insert(bytes.len() - 1, b'\\');
    }
    OsString::from_vec(bytes)
}

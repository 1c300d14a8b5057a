//! Runs the demo inside a tmux that is started for it, where the user's terminal has no tabs or panes to offer.
//!
//! The outer process starts tmux with the same command line, and waits. The screen of tmux vanishes at its end, so the inner
//! process leaves its summary in a file, and the outer one prints it.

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

/// Gives the inner process the directory of the outer one.
const DIR_VARIABLE: &str = "RAFTDECK_DEMO_OUTER";

const SUMMARY_FILE: &str = "summary";

/// The link of the inner process to the outer one.
pub(super) struct Outer {
    /// Locked until this process ends.
    summary: File,
}

impl Outer {
    /// Returns `None` unless this is the inner process. That process ends with the outer one.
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

fn command(dir: &Path, shape: Shape) -> Result<Command, Failure> {
    let options = [
        ("escape-time", "10"),
        ("mouse", "on"),
        ("status", if shape == Shape::Tab { "on" } else { "off" }),
        ("status-left", ""),
        ("status-right", "Ctrl-B 0: console"),
    ];
    let mut tmux = Command::new("tmux");
    // The user's configuration could restore sessions, or keep windows open.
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

/// To tmux, a word that ends with a semicolon ends a command.
fn literal(word: OsString) -> OsString {
    let mut bytes = word.into_vec();
    if bytes.ends_with(b";") {
        bytes.insert(bytes.len() - 1, b'\\');
    }
    OsString::from_vec(bytes)
}

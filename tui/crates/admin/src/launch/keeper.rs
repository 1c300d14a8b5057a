//! The keeper is the process that runs in a node's tab. It starts the node on request, and keeps the tab open while the
//! node is down. This lets the node restart in the same place, in any terminal.
//!
//! Commands talk to the keeper through signals, and through these files in the node's data directory:
//!
//! | file | written by | content |
//! |---|---|---|
//! | `opened` | the keeper, at its start | [`Opened`] |
//! | `launch` | a command, before it sends [`LAUNCH_SIGNAL`] | [`Launch`] |
//! | `launched` | the keeper, as its reply | [`Launched`] |
//!
//! SIGTERM closes the tab once no node is running in it. If the user closes the tab, both keeper and node get SIGHUP.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write as _},
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::ExitStatus,
    thread,
};

use raftdeck_look::{
    banner::{self, Banner, Mood},
    terminal::Colours,
};
use raftdeck_shared::system;
use rustix::process::Signal;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use super::{owner, process::Process, terminals::KINDS};
use crate::failure::Failure;

/// The hidden `raftdeck` command that runs a keeper. Its argument is the node's data directory.
pub const COMMAND: &str = "keep-tab";

pub(super) const OPENED: &str = "opened";
pub(super) const LAUNCH: &str = "launch";
pub(super) const LAUNCHED: &str = "launched";

pub(super) const LAUNCH_SIGNAL: Signal = Signal::USR1;

/// Clears the screen and scrollback. We can do this because a starting node reprints the end of its log file.
const ERASE_ALL: &str = "\x1b[H\x1b[2J\x1b[3J";

const SAVE_CURSOR: &str = "\x1b7";
const RESTORE_CURSOR: &str = "\x1b8";

/// What a keeper reports when it starts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Opened {
    pub(super) keeper: Process,
    /// The environment variables that terminals use for the tab's id, with their values.
    pub(super) ids: BTreeMap<String, String>,
}

/// How to start a node, in a tab or in the background.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Launch {
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    pub(super) dir: PathBuf,
    /// Extra environment variables.
    pub(super) variables: BTreeMap<String, String>,
}

/// The process of the node, or why it could not be started.
pub(super) type Launched = Result<Process, String>;

impl Launch {
    pub(super) fn command(&self) -> std::process::Command {
        let mut command = std::process::Command::new(&self.program);
        command.args(&self.arguments).current_dir(&self.dir).envs(&self.variables);
        // Don't leak the operator's token to the node's handlers.
        command.env_remove("RAFTDECK_TOKEN");
        command
    }
}

/// Runs the keeper. The tab closes when this returns.
pub async fn keep(home: &Path) -> Result<(), Failure> {
    let name = node_name(home);
    let mut launches = signal(SignalKind::from_raw(LAUNCH_SIGNAL.as_raw()))?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut entered = entered_lines();
    owner::end_with_owner(home.parent().unwrap_or(home));
    let keeper = Process::of(std::process::id()).ok_or("cannot identify this process")?;
    let variables = KINDS.iter().filter_map(|kind| kind.id_variable);
    let ids = variables.filter_map(|variable| Some((variable.to_owned(), env::var(variable).ok()?))).collect();
    write(&home.join(OPENED), &Opened { keeper, ids })?;
    show(&format!("{name} has not started; enter closes this\n"));
    loop {
        // Discard earlier Ctrl-C and Enter presses, which were meant for the node.
        let mut interrupt = signal(SignalKind::interrupt())?;
        while entered.try_recv().is_ok() {}
        tokio::select! {
            biased;
            _ = terminate.recv() => return Ok(()),
            _ = launches.recv() => {}
            _ = interrupt.recv() => return Ok(()),
            Some(()) = entered.recv() => return Ok(()),
        }
        let Some(launch) = read::<Launch>(&home.join(LAUNCH)) else { continue };
        fs::remove_file(home.join(LAUNCH))?;
        show(ERASE_ALL);
        let ending = match run_node(home, &launch).await {
            Ok(status) => describe(status),
            Err(why) => why,
        };
        show_end(&name, &ending);
    }
}

/// Shows that the node is down. A killed node can't update its title and banner, which may still show it as leader.
fn show_end(name: &str, ending: &str) {
    let title = system::title_sequence(&format!("{name} down"));
    let summary = format!("{name} {ending}; enter closes this");
    let Ok(size) = rustix::termios::tcgetwinsize(io::stderr()) else { return show(&format!("{title}{summary}\n")) };
    let banner = Banner { name: name.to_owned(), role: "DOWN", term: None, mood: Mood::Broken, summary };
    let drawn = banner.draw((size.ws_col.into(), size.ws_row.into()), Colours::detect());
    show(&format!("{title}{SAVE_CURSOR}{drawn}{RESTORE_CURSOR}"));
}

/// Starts the node, reports its process in the `launched` file, and waits for it to exit.
async fn run_node(home: &Path, launch: &Launch) -> Result<ExitStatus, String> {
    let spawned = Command::from(launch.command()).env(banner::OWN_TERMINAL_VARIABLE, "1").spawn();
    let launched: Launched = match &spawned {
        Ok(node) => Ok(Process::of_child(node.id().unwrap_or_default())),
        Err(error) => Err(format!("{}: cannot start {}: {error}", node_name(home), launch.program)),
    };
    let _ = write(&home.join(LAUNCHED), &launched); // On failure, the waiting command times out.
    let mut node = spawned.map_err(|error| format!("cannot start: {error}"))?;
    node.wait().await.map_err(|error| format!("has vanished: {error}"))
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(0), _) => "has stopped".to_owned(),
        (Some(code), _) => format!("ended with status {code}"),
        (None, Some(signal)) if signal != Signal::KILL.as_raw() => format!("ended by signal {signal}"),
        (None, _) => "was killed".to_owned(),
    }
}

/// Returns a channel that receives a message for each line typed into the tab.
fn entered_lines() -> mpsc::UnboundedReceiver<()> {
    let (sender, lines) = mpsc::unbounded_channel();
    thread::spawn(move || {
        while let Ok(1..) = io::stdin().read_line(&mut String::new()) {
            if sender.send(()).is_err() {
                break;
            }
        }
    });
    lines
}

fn show(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes()); // The terminal may be gone.
}

pub(super) fn node_name(home: &Path) -> String {
    home.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Writes a JSON file. This needn't be atomic, since readers reject a partial file as invalid JSON.
pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let written = serde_json::to_vec(value).map_err(io::Error::from).and_then(|json| fs::write(path, json));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

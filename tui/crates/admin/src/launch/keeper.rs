//! The keeper is the process that runs in a node's tab. It starts the node on request, and keeps the tab open while the
//! node is down. This lets the node restart in the same place, in any terminal. The keeper is also the node's
//! [`watcher`].
//!
//! Commands talk to the keeper through signals, and through these files in the node's data directory:
//!
//! | file | written by | content |
//! |---|---|---|
//! | `opened` | the keeper, at its start | [`Opened`] |
//! | `launch` | a command, before it sends [`LAUNCH_SIGNAL`] | [`Launch`], until the keeper has read it |
//! | `launched` | the keeper, as its reply | [`Launched`] |
//!
//! While the node is down, `r` restarts it, and Enter closes the tab.
//!
//! SIGTERM closes the tab once no node is running in it. If the user closes the tab, both keeper and node get SIGHUP.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Read as _, Write as _},
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{fs::OpenOptionsExt as _, net::UnixStream, process::ExitStatusExt as _},
    },
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    thread,
};

use raftdeck_look::{
    banner::{self, Banner, Outage},
    terminal,
    watcher::{self, Report},
};
use raftdeck_shared::plain::plain;
use rustix::{
    fs::{Mode, RawMode},
    process::{Signal, umask},
    termios::{self, LocalModes, OptionalActions},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    task::JoinSet,
};

use super::{binary, owner, process::Process, terminals::KINDS};
use crate::failure::Failure;

/// The hidden `raftdeck` command that runs a keeper. Its argument is the node's data directory.
pub const COMMAND: &str = "keep-tab";

pub(super) const OPENED: &str = "opened";
pub(super) const LAUNCH: &str = "launch";
pub(super) const LAUNCHED: &str = "launched";

pub(super) const LAUNCH_SIGNAL: Signal = Signal::USR1;

/// Clears the screen and scrollback. We can do this because a starting node reprints the end of its log file.
const ERASE_ALL: &str = "\x1b[H\x1b[2J\x1b[3J";

/// The operator's token, which no node gets.
const TOKEN_VARIABLE: &str = "RAFTDECK_TOKEN";

/// What a keeper reports when it starts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Opened {
    pub(super) keeper: Process,
    /// The environment variables that terminals use for the tab's id, with their values.
    pub(super) ids: BTreeMap<String, String>,
}

/// How to start a node, in a tab or in the background.
#[derive(Serialize, Deserialize)]
pub(super) struct Launch {
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    pub(super) dir: PathBuf,
    /// The whole environment, from [`own_variables`]. It may hold secrets.
    pub(super) variables: BTreeMap<String, String>,
    /// From [`own_umask`]. A node in the background inherits it, but a tab has that of its terminal.
    pub(super) umask: Option<RawMode>,
}

/// The process of the node, or why it could not be started.
pub(super) type Launched = Result<Process, String>;

impl Launch {
    pub(super) fn command(&self) -> std::process::Command {
        let mut command = std::process::Command::new(&self.program);
        command.args(&self.arguments).current_dir(&self.dir).envs(&self.variables);
        command.env_remove(TOKEN_VARIABLE);
        command
    }

    /// Like [`Launch::command`], but keeps only those of the tab's own variables that describe the terminal.
    fn command_in_tab(&self) -> std::process::Command {
        let mut command = self.command();
        command.env_clear().envs(&self.variables).env(banner::OWN_TERMINAL_VARIABLE, "1");
        for name in terminal::VARIABLES {
            match env::var_os(name) {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

/// Returns this process's environment for a node. Leaves out variables that are not UTF-8, which no handler gets.
pub(super) fn own_variables() -> BTreeMap<String, String> {
    let variables = env::vars_os().filter(|(name, _)| name != TOKEN_VARIABLE);
    variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect()
}

/// Returns this process's umask, which decides who may read the files that a node's jobs create.
pub(super) fn own_umask() -> RawMode {
    // We can only read it by replacing it. The strictest mask does no harm to a file that is created meanwhile.
    let own = umask(Mode::RWXG | Mode::RWXO);
    umask(own);
    own.as_raw_mode()
}

/// Runs the keeper. The tab closes when this returns.
pub async fn keep(home: &Path) -> Result<(), Failure> {
    let name = node_name(home);
    let mut launches = signal(SignalKind::from_raw(LAUNCH_SIGNAL.as_raw()))?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut resized = signal(SignalKind::window_change())?;
    let _quit = signal(SignalKind::quit())?; // Ctrl-\ kills only the node.
    let mut keys = pressed_keys();
    owner::end_with_owner(home.parent().unwrap_or(home));
    let keeper = Process::of(std::process::id()).ok_or("cannot identify this process")?;
    let variables = KINDS.iter().filter_map(|kind| kind.id_variable);
    let ids = variables.filter_map(|variable| Some((variable.to_owned(), env::var(variable).ok()?))).collect();
    write(&home.join(OPENED), &Opened { keeper, ids })?;
    show(&format!("{name} has not started; enter closes this\n"));
    // How the node last ended, and what it last reported in any of its runs.
    let mut ending: Option<String> = None;
    let mut last_report: Option<Report> = None;
    let mut last_launch: Option<Launch> = None;
    let mut restarts = JoinSet::new();
    loop {
        if let Some(ending) = &ending {
            show_end(&name, ending, last_report.as_ref());
        }
        // Discard earlier Ctrl-C and key presses, which were meant for the node.
        let mut interrupt = signal(SignalKind::interrupt())?;
        while keys.try_recv().is_ok() {}
        tokio::select! {
            biased;
            _ = terminate.recv() => return Ok(()),
            _ = launches.recv() => {}
            _ = interrupt.recv() => return Ok(()),
            Some(key) = keys.recv() => {
                match (key, &last_launch) {
                    (b'\n', _) => return Ok(()),
                    (b'r', Some(launch)) if restarts.is_empty() => _ = restarts.spawn(restart(launch, &name)),
                    _ => {}
                }
                continue;
            }
            Some(restarted) = restarts.join_next() => {
                if let Ok(Err(why)) = restarted {
                    show(&format!("\n{why}\n"));
                }
                continue;
            }
            _ = resized.recv() => continue,
        }
        let Some(launch) = read::<Launch>(&home.join(LAUNCH)) else { continue };
        fs::remove_file(home.join(LAUNCH))?;
        show(ERASE_ALL);
        let (own_end, node_end) = UnixStream::pair()?;
        let socket = own_end.try_clone()?;
        let watching = tokio::task::spawn_blocking(move || watcher::watch(&socket));
        ending = Some(run_node(home, &launch, node_end).await.map_or_else(|why| why, describe));
        // A child of the node may still hold the other end. This fails if the socket is closed already.
        let _ = own_end.shutdown(Shutdown::Both);
        last_report = watching.await.ok().flatten().or(last_report);
        last_launch = Some(launch);
    }
}

/// Runs `raftdeck restart` as the node's last start did. That command checks and records the start, and then asks us.
fn restart(launch: &Launch, name: &str) -> impl Future<Output = Result<(), String>> + use<> {
    let command = binary::own().map(|program| {
        let mut command = Command::new(program);
        command.arg("--dir").arg(&launch.dir).args(["restart", name]).env_clear().envs(&launch.variables);
        command.stdin(Stdio::null());
        command
    });
    async move {
        let output = command?.output().await.map_err(|error| format!("cannot restart: {error}"))?;
        if output.status.success() { Ok(()) } else { Err(plain(String::from_utf8_lossy(&output.stderr).trim())) }
    }
}

/// Shows that the node is down. A killed node can't update its title and banner, which may still show it as leader.
fn show_end(name: &str, ending: &str, last_report: Option<&Report>) {
    let summary = format!("{name} {ending}; r restarts, enter closes");
    let rows = terminal::size().map_or(0, |(_, rows)| rows);
    if rows == 0 {
        show(&format!("{summary}\n"));
    }
    let banner = Banner { summary, ..Outage::Down.banner(name, last_report.and_then(|report| report.term)) };
    // The node has the locale of the command that started it, so its banner may be taller than ours would be.
    let node_rows = last_report.map_or(0, |report| report.banner_rows);
    let banner_rows = if node_rows <= rows { node_rows.max(banner::height(rows)) } else { banner::height(rows) };
    watcher::draw_over(&Outage::Down.title(name), &banner, banner_rows);
}

/// Starts the node, reports its process in the `launched` file, and waits for it to exit. The node reports its state on
/// `socket`.
async fn run_node(home: &Path, launch: &Launch, socket: UnixStream) -> Result<ExitStatus, String> {
    if let Some(mask) = launch.umask {
        umask(Mode::from_raw_mode(mask));
    }
    let spawned = Command::from(launch.command_in_tab()).stdin(OwnedFd::from(socket)).spawn();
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

/// Returns a channel that receives each key that is pressed in the tab. The tab ends with us, so we leave its mode.
fn pressed_keys() -> mpsc::UnboundedReceiver<u8> {
    if let Ok(mut mode) = termios::tcgetattr(io::stdin()) {
        mode.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &mode); // Otherwise, keys need an Enter.
    }
    let (sender, keys) = mpsc::unbounded_channel();
    thread::spawn(move || io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| sender.send(key)));
    keys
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

/// Writes a JSON file that other users cannot read. This needn't be atomic, since readers reject a partial file as
/// invalid JSON.
pub(super) fn write(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let _ = fs::remove_file(path); // An existing file would keep its permissions.
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(&serde_json::to_vec(value)?));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn other_users_cannot_read_a_launch_even_if_its_file_existed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(LAUNCH);
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        write(&path, &"a secret").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0);
        assert_eq!(read::<String>(&path).unwrap(), "a secret");
    }
}

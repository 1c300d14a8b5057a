//! Starts processes in a way that is independent of the shell and terminal that run the tests.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    process::{Child, Command, Stdio},
};

use rustix::{
    fs::{Mode, OFlags, open},
    io::{FdFlags, fcntl_setfd},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{Winsize, tcsetwinsize},
};

/// The environment variables that are passed on. Any other might name a cluster, a token, a proxy or a terminal
/// multiplexer. `.ci/run` uses `CI_RUN` to find leftover nodes.
const KEPT_VARIABLES: [&str; 7] =
    ["CI_RUN", "HOME", "LD_LIBRARY_PATH", "PATH", "RUST_BACKTRACE", "TMPDIR", "TMUX_TMPDIR"];

/// Builds a command with a clean environment.
pub fn command(binary: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(binary);
    command.env_clear().envs(env::vars_os().filter(|(name, _)| KEPT_VARIABLES.iter().any(|kept| name == kept)));
    // By default, each node would take half of the cores.
    command.env("RAFTDECK_CPU_THREADS", "2").env("LANG", "C.UTF-8");
    command
}

/// Starts a binary in a new pseudo-terminal. Write keystrokes to the returned file, and read the output from it.
pub fn in_terminal(binary: &str, arguments: &[impl AsRef<OsStr>], (columns, rows): (u16, u16)) -> (Child, File) {
    let controller = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    fcntl_setfd(&controller, FdFlags::CLOEXEC).expect("a terminal that no child inherits");
    grantpt(&controller).and_then(|()| unlockpt(&controller)).expect("a terminal that can be opened");
    let path = ptsname(&controller, Vec::new()).expect("a terminal has a path");
    let terminal = open(path, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).expect("the other side");
    let size = Winsize { ws_col: columns, ws_row: rows, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&terminal, size).expect("a terminal has a size");
    let stream = || Stdio::from(terminal.try_clone().expect("one more handle"));
    // Start a new session. Otherwise the binary would use the size of the terminal that runs the tests.
    let mut command = command("setsid");
    command.arg("-c").arg(binary).args(arguments).env("TERM", "xterm-256color");
    let child = command.stdin(stream()).stdout(stream()).stderr(stream()).spawn().expect("setsid is installed");
    (child, controller.into())
}

//! A real terminal (of tmux) for the tests of the console and of a node's tab.

use std::{fs, path::Path, process::Output, time::Duration};

use raftdeck_test_support::{
    cluster::Cluster,
    process,
    wait::{block_for, wanted},
};
use rustix::process::Pid;

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A terminal that runs a shell, and ends when this value is dropped.
pub(super) struct Terminal {
    socket: String,
}

impl Terminal {
    /// Returns `None` if tmux is not installed.
    pub(super) fn open(name: &str, size: (u16, u16)) -> Option<Terminal> {
        let terminal = Terminal { socket: format!("raftdeck-test-{name}-{}", std::process::id()) };
        let (columns, rows) = (size.0.to_string(), size.1.to_string());
        let shell = [
            "-f",
            "/dev/null",
            "new",
            "-d",
            "-x",
            &columns,
            "-y",
            &rows,
            "env",
            "PS1=ready> ",
            "bash",
            "--norc",
            "--noprofile",
        ];
        let opened = process::command("tmux").args(["-L", &terminal.socket]).args(shell).output();
        if opened.is_err() {
            raftdeck_test_support::report::skip("tmux is not installed");
            return None;
        }
        terminal.until("the shell", |screen| screen.contains("ready>"));
        Some(terminal)
    }

    pub(super) fn tmux(&self, arguments: &[&str]) -> Output {
        process::command("tmux").args(["-L", &self.socket]).args(arguments).output().unwrap()
    }

    pub(super) fn screen(&self) -> String {
        String::from_utf8_lossy(&self.tmux(&["capture-pane", "-p"]).stdout).into_owned()
    }

    #[track_caller]
    pub(super) fn until(&self, what: &str, condition: impl Fn(&str) -> bool) -> String {
        block_for(what, TIMEOUT, || wanted(self.screen(), |screen| condition(screen)))
    }

    pub(super) fn keys(&self, keys: &[&str]) {
        self.tmux(&[&["send-keys"], keys].concat());
    }

    /// Types a line into the shell.
    pub(super) fn run(&self, line: &str) {
        self.tmux(&["send-keys", "-l", line]);
        self.keys(&["Enter"]);
    }

    /// The terminal settings that `stty` prints.
    pub(super) fn settings(&self, directory: &Path) -> String {
        let file = directory.join("stty");
        let _ = fs::remove_file(&file);
        self.run(&format!("stty -g > {0}.new && mv {0}.new {0}", file.display()));
        block_for("the shell to run stty", TIMEOUT, || fs::read_to_string(&file).map_err(|_| self.screen().into()))
    }

    /// The process that runs in the shell.
    pub(super) fn child(&self) -> Pid {
        let shell = String::from_utf8(self.tmux(&["display-message", "-p", "#{pane_pid}"]).stdout).unwrap();
        let shell = shell.trim();
        let children = fs::read_to_string(format!("/proc/{shell}/task/{shell}/children")).unwrap();
        Pid::from_raw(children.split_whitespace().next().expect("the shell runs a process").parse().unwrap()).unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

pub(super) fn console(cluster: &Cluster, more: &str) -> String {
    let binary = env!("CARGO_BIN_EXE_raftdeck");
    format!("clear; XDG_CONFIG_HOME=/nowhere LC_ALL=C.UTF-8 {binary} --dir {} {more}", cluster.path("").display())
}

impl Terminal {
    /// Opens and closes the list of keys, to test that the console responds.
    #[track_caller]
    pub(super) fn assert_responds(&self) {
        self.keys(&["?"]);
        self.until("the list of keys", |screen| screen.contains("Keys (type to search"));
        self.keys(&["Escape"]);
        self.until("the list to close", |screen| !screen.contains("Keys (type to search"));
    }

    /// Waits like [`Terminal::until`], and asserts that the console stays on the screen.
    #[track_caller]
    pub(super) fn until_console(&self, what: &str, wanted: impl Fn(&str) -> bool) {
        self.until(what, |screen| {
            assert!(screen.contains("Nodes") && screen.contains("quit"), "the console is not on the screen:\n{screen}");
            wanted(screen)
        });
    }

    pub(super) fn resize(&self, (columns, rows): (u16, u16)) {
        self.tmux(&["resize-window", "-x", &columns.to_string(), "-y", &rows.to_string()]);
    }
}

//! The terminals that nodes can be opened in, one row each.
//!
//! The order is the order of the search. Multiplexers come first: a program in them inherits the variables of the terminal
//! around them, and the innermost one is meant. A variable alone proves nothing (a detached session, sudo, the shell of an
//! editor), so every row has a probe. Every terminal here gives a tab an id; without one, a tab could not be found again.
//!
//! A command is split at its spaces, then `{name}` becomes the node, `{dir}` the cluster's folder, `{at}` the address of the
//! terminal, `{id}` the tab, and `{command}` the words of the node's command.

#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The value of `--terminal`.
    pub name: &'static str,
    /// Set for programs inside the terminal. `None` if it can be started from anywhere.
    pub variable: Option<&'static str>,
    pub address: Address,
    /// The start of every command.
    pub program: &'static str,
    /// Succeeds if the terminal can be used.
    pub probe: &'static str,
    /// Older versions fail the probe.
    pub minimum_version: Option<&'static str>,
    /// Whether it keeps a tab whose command has ended.
    pub keeps_ended: bool,
    pub tab: Commands,
    pub pane: Commands,
}

/// Says which of several terminals is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// The value of a variable up to its first comma, used as `{at}`.
    Word(&'static str),
    /// The value of a variable that every command gets.
    Variable(&'static str),
    /// A terminal that belongs to the cluster.
    Own,
}

/// The commands for a tab or a pane.
#[derive(Debug, PartialEq, Eq)]
pub struct Commands {
    /// Open it without taking the focus. The first one prints the id.
    pub open: &'static [&'static str],
    /// Replaces the first command of `open` if that fails because there is no session yet.
    pub open_first: Option<&'static str>,
    /// Replaces it if it fails in an older version of the terminal. It may take the focus.
    pub open_in_older: Option<&'static str>,
    /// Starts the command again in the same place. `None`: the tab is closed and another one is opened.
    pub restart: Option<&'static str>,
    pub focus: &'static [&'static str],
    pub close: &'static str,
}

/// Lets a node name its window.
const TITLED: &str = "set-option -w -t {id} allow-rename on";

const TMUX: Commands = Commands {
    open: &["new-window -n {name} -d -P -F #{pane_id} -c {dir} -- {command}", TITLED],
    open_first: None,
    open_in_older: None,
    restart: Some("respawn-pane -k -t {id} -c {dir} -- {command}"),
    focus: &["select-window -t {id}", "select-pane -t {id}"],
    close: "kill-pane -t {id}",
};

const OWN_TMUX: Commands = Commands {
    open: &["new-window -n {name} -t raftdeck: -d -P -F #{pane_id} -c {dir} -- {command}", TITLED],
    open_first: Some("new-session -s raftdeck -n {name} -x 200 -y 50 -d -P -F #{pane_id} -c {dir} -- {command}"),
    ..TMUX
};

/// Needs zellij 0.44 or newer: older ones have no ids for tabs, and fail the probe. `--no-focus` needs 0.45.
const ZELLIJ: Commands = Commands {
    open: &["new-tab --name {name} --cwd {dir} --no-focus -- {command}"],
    open_first: None,
    open_in_older: Some("new-tab --name {name} --cwd {dir} -- {command}"),
    restart: None,
    focus: &["go-to-tab-by-id {id}"],
    close: "close-tab-by-id {id}",
};

const KITTY: Commands = Commands {
    open: &["launch --type=tab --cwd {dir} --keep-focus --hold {command}"],
    open_first: None,
    open_in_older: None,
    restart: None,
    focus: &["focus-window --match id:{id}"],
    close: "close-window --match id:{id}",
};

/// All kinds, in the order of the search.
pub const KINDS: [Kind; 4] = [
    Kind {
        name: "tmux",
        variable: Some("TMUX"),
        address: Address::Word("TMUX"),
        program: "tmux -S {at}",
        probe: "display-message -p x",
        minimum_version: None,
        keeps_ended: false,
        tab: TMUX,
        pane: Commands {
            open: &[
                // With -f, the new pane is the last one, so the nodes are in order.
                "split-window -f -h -d -P -F #{pane_id} -c {dir} -- {command}",
                "select-pane -t {id} -T {name}",
                // The first pane is that of the shell, and stays large enough for the console.
                "select-layout -t {id} main-vertical",
            ],
            ..TMUX
        },
    },
    Kind {
        name: "zellij",
        variable: Some("ZELLIJ"),
        address: Address::Variable("ZELLIJ_SESSION_NAME"),
        program: "zellij action",
        probe: "list-tabs",
        minimum_version: Some("0.44"),
        keeps_ended: true,
        tab: ZELLIJ,
        pane: Commands {
            open: &["new-pane --name {name} --cwd {dir} -- {command}"],
            open_in_older: None,
            focus: &["focus-pane-id {id}"],
            close: "close-pane --pane-id {id}",
            ..ZELLIJ
        },
    },
    Kind {
        name: "kitty",
        variable: Some("KITTY_WINDOW_ID"),
        address: Address::Variable("KITTY_LISTEN_ON"),
        program: "kitty @",
        probe: "ls",
        minimum_version: None,
        keeps_ended: true,
        tab: KITTY,
        pane: Commands {
            open: &["launch --type=window --title {name} --cwd {dir} --keep-focus --hold {command}"],
            ..KITTY
        },
    },
    Kind {
        name: "own-tmux",
        variable: None,
        address: Address::Own,
        program: "tmux -L {at}",
        probe: "-V",
        minimum_version: None,
        keeps_ended: false,
        tab: OWN_TMUX,
        pane: Commands {
            open: &[
                "split-window -f -h -t raftdeck: -d -P -F #{pane_id} -c {dir} -- {command}",
                "select-pane -t {id} -T {name}",
                "select-layout -t {id} tiled",
            ],
            ..OWN_TMUX
        },
    },
];

const WEZTERM_TAB: Commands = Commands {
    open: &["spawn --cwd {dir} -- {command}", "set-tab-title --pane-id {id} {name}"],
    open_first: None,
    open_in_older: None,
    restart: None,
    focus: &["activate-pane --pane-id {id}"],
    close: "kill-pane --pane-id {id}",
};

/// Used only when `--terminal` names it, because no test runs these commands.
const WEZTERM: Kind = Kind {
    name: "wezterm",
    variable: Some("WEZTERM_PANE"),
    address: Address::Variable("WEZTERM_UNIX_SOCKET"),
    program: "wezterm cli",
    probe: "list",
    minimum_version: None,
    keeps_ended: false,
    tab: WEZTERM_TAB,
    pane: Commands { open: &["split-pane --right --cwd {dir} -- {command}"], ..WEZTERM_TAB },
};

impl Kind {
    pub fn named(name: &str) -> Result<&'static Kind, String> {
        KINDS.iter().chain([&WEZTERM]).find(|kind| kind.name == name).ok_or_else(|| {
            let names: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
            format!("unknown terminal {name:?}: expected one of {}, background", names.join(", "))
        })
    }
}

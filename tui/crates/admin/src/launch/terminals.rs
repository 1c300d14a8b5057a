//! The table of terminals in which we can open nodes.
//!
//! The table is searched in order. Multiplexers come first, because programs inside them also inherit the variables of
//! the outer terminal. A variable may be left over from a detached session or sudo, so an entry can also have a probe.
//!
//! Commands are split into words with shell rules, but no shell runs them. These placeholders are then filled in:
//!
//! | placeholder | value |
//! |---|---|
//! | `{command}` | the program to run in the tab and its two arguments, as three words |
//! | `{line}` | the same as one quoted word, for a terminal that splits the command itself |
//! | `{name}` | the name of the node |
//! | `{at}` | the address of the terminal |
//! | `{id}` | the terminal's id for the tab |
//! | `{caller}` | its id for the tab in which this program runs |
//! | `{above}`, `{rows}` | the id of the pane of another node, and the share of its height for the new pane |
//! | `{columns}` | for the first pane, its width |
//!
//! We skip a command if any of its words ends up empty, since an empty id would refer to the user's current tab.
//!
//! We recognise our tabs by the processes in them, so we never close one of the user's tabs, even after a reboot.

/// A terminal program, and the commands that control it.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The value of `--terminal`.
    pub name: &'static str,
    pub detection: Detection,
    pub address: Address,
    /// The prefix of every command.
    pub program: &'static str,
    /// A command that succeeds if the terminal can be used.
    pub probe: Option<&'static str>,
    /// The oldest version that passes the probe, for error messages.
    pub minimum_version: Option<&'static str>,
    pub tab: OpenCommands,
    /// `None` if the terminal cannot be split, or we have never run its panes. tmux then provides them.
    pub pane: Option<OpenCommands>,
    /// The environment variable that tells a program the id of its tab.
    pub id_variable: Option<&'static str>,
    /// The commands that bring a tab to the front. Empty if the terminal has none.
    pub focus: &'static [&'static str],
}

/// How to detect that we are running in a given terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detection {
    /// This environment variable is set.
    Variable(&'static str),
    /// This program is one of our ancestor processes.
    Ancestor(&'static str),
    /// No detection is needed, since the terminal can be started from anywhere.
    Unneeded,
}

/// How to select among several running instances of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// The terminal's own program works it out.
    Implied,
    /// The value of a variable up to its first comma, used as `{at}`.
    FirstField(&'static str),
    /// The value of an environment variable, which we pass to every command.
    Variable(&'static str),
    /// A dedicated instance, named after the cluster.
    Own,
    /// The address holds the user's command template for opening a tab.
    Template,
}

/// The commands that open a tab or a pane.
#[derive(Debug, PartialEq, Eq)]
pub struct OpenCommands {
    /// Alternative commands. The next one is tried if a command fails.
    pub open: &'static [&'static str],
    /// Commands that arrange the new tab. The node starts even if they fail.
    pub then: &'static [&'static str],
}

const fn opens_with(open: &'static [&'static str]) -> OpenCommands {
    OpenCommands { open, then: &[] }
}

/// The defaults for a terminal that can only open tabs.
const BASIC: Kind = Kind {
    name: "",
    detection: Detection::Unneeded,
    address: Address::Implied,
    program: "",
    probe: None,
    minimum_version: None,
    tab: opens_with(&[]),
    pane: None,
    id_variable: None,
    focus: &[],
};

/// Overrides the user's tmux settings, so that a node can set its window title and the window closes with its program.
const TMUX_WINDOW_OPTIONS: &[&str] =
    &["set-option -w -t {id} allow-rename on", "set-option -w -t {id} remain-on-exit off"];

pub const TMUX: Kind = Kind {
    name: "tmux",
    detection: Detection::Variable("TMUX"),
    address: Address::FirstField("TMUX"),
    program: "tmux -S {at}",
    probe: Some("display-message -p x"),
    minimum_version: None,
    tab: OpenCommands { open: &["new-window -n {name} -d -- {command}"], then: TMUX_WINDOW_OPTIONS },
    pane: Some(OpenCommands {
        // Split the nodes' column off the caller's pane, so that the user's other panes stay in place.
        open: &["split-window -v -d -t {above} -l {rows} -- {command}", "split-window -h -d -l {columns} -- {command}"],
        then: &["set-option -p -t {id} remain-on-exit off"],
    }),
    id_variable: Some("TMUX_PANE"),
    focus: &["select-window -t {id}", "select-pane -t {id}"],
};

/// Starts the tmux session. This is the fallback for the first node, when no session exists yet.
const NEW_TMUX_SESSION: &str = "new-session -s raftdeck -n {name} -x 200 -y 50 -d -- {command}";

pub const OWN_TMUX: Kind = Kind {
    name: "own-tmux",
    detection: Detection::Unneeded,
    address: Address::Own,
    program: "tmux -L {at}",
    probe: Some("-V"),
    tab: OpenCommands {
        open: &["new-window -n {name} -t raftdeck: -d -- {command}", NEW_TMUX_SESSION],
        then: TMUX_WINDOW_OPTIONS,
    },
    pane: Some(OpenCommands {
        open: &["split-window -f -h -t raftdeck: -d -- {command}", NEW_TMUX_SESSION],
        then: &["select-layout -t {id} tiled", "set-option -p -t {id} remain-on-exit off"],
    }),
    ..TMUX
};

/// Any other terminal, opened with a command template from the user.
pub const TEMPLATE: Kind = Kind { name: "your terminal", address: Address::Template, ..BASIC };

pub const KINDS: [Kind; 11] = [
    TMUX,
    Kind {
        name: "zellij",
        detection: Detection::Variable("ZELLIJ"),
        address: Address::Variable("ZELLIJ_SESSION_NAME"),
        program: "zellij action",
        probe: Some("list-tabs"),
        minimum_version: Some("0.44"),
        // A tab with `--name` would ignore the node's titles. `--no-focus` needs 0.45.
        tab: opens_with(&["new-tab --close-on-exit --no-focus -- {command}", "new-tab --close-on-exit -- {command}"]),
        pane: None,
        id_variable: Some("ZELLIJ_PANE_ID"),
        focus: &["focus-pane-id {id}"],
    },
    Kind {
        name: "screen",
        detection: Detection::Variable("STY"),
        address: Address::Variable("STY"),
        program: "screen",
        probe: Some("-X select ."),
        // A new window steals the focus, so switch back.
        tab: OpenCommands { open: &["-t {name} {command}"], then: &["-X select {caller}"] },
        id_variable: Some("WINDOW"),
        focus: &["-X select {id}"],
        ..BASIC
    },
    Kind {
        name: "kitty",
        detection: Detection::Variable("KITTY_WINDOW_ID"),
        address: Address::Variable("KITTY_LISTEN_ON"),
        program: "kitty @",
        probe: Some("ls"),
        tab: opens_with(&["launch --type=tab --keep-focus {command}"]),
        pane: Some(opens_with(&["launch --type=window --keep-focus {command}"])),
        id_variable: Some("KITTY_WINDOW_ID"),
        focus: &["focus-window --match id:{id}"],
        ..BASIC
    },
    Kind {
        name: "wezterm",
        detection: Detection::Variable("WEZTERM_PANE"),
        address: Address::Variable("WEZTERM_UNIX_SOCKET"),
        program: "wezterm cli",
        probe: Some("list"),
        tab: OpenCommands { open: &["spawn -- {command}"], then: &["activate-pane --pane-id {caller}"] },
        id_variable: Some("WEZTERM_PANE"),
        focus: &["activate-pane --pane-id {id}"],
        ..BASIC
    },
    Kind {
        name: "xfce4-terminal",
        detection: Detection::Ancestor("xfce4-terminal"),
        program: "xfce4-terminal",
        probe: Some("--version"),
        tab: opens_with(&["--tab --initial-title {name} --execute {command}"]),
        ..BASIC
    },
    Kind {
        name: "gnome-terminal",
        detection: Detection::Variable("GNOME_TERMINAL_SCREEN"),
        program: "gnome-terminal",
        probe: Some("--version"),
        tab: opens_with(&["--tab -- {command}"]),
        ..BASIC
    },
    Kind {
        name: "konsole",
        detection: Detection::Variable("KONSOLE_VERSION"),
        address: Address::FirstField("KONSOLE_DBUS_SERVICE"),
        probe: Some("konsole --version"),
        // `--new-tab` opens a window unless Konsole is configured to use a single process, so we first try sending the
        // same eight arguments to the running instance. Without `tabtitle`, a tab would show its directory instead of
        // the node's title.
        tab: opens_with(&[
            "busctl --user call -- {at} /org/kde/konsole org.kde.KDBusService CommandLine assa{sv} \
             8 konsole --new-tab -p tabtitle=%w -e {command} / 0",
            "konsole --new-tab -p tabtitle=%w -e {command}",
        ]),
        ..BASIC
    },
    Kind {
        name: "iterm2",
        detection: Detection::Variable("ITERM_SESSION_ID"),
        program: "osascript",
        probe: Some("-e 'version of application \"iTerm2\"'"),
        tab: opens_with(&["-e 'on run argv' \
             -e 'tell application \"iTerm2\" to tell current window to create tab with default profile command (item 1 of argv)' \
             -e 'end run' {line}"]),
        ..BASIC
    },
    Kind {
        name: WINDOWS_TERMINAL,
        detection: Detection::Variable("WT_SESSION"),
        address: Address::FirstField("WSL_DISTRO_NAME"),
        program: "cmd.exe /c",
        probe: Some("where wt.exe"),
        tab: opens_with(&["wt.exe -w 0 new-tab wsl.exe -d {at} -e {command}"]),
        ..BASIC
    },
    OWN_TMUX,
];

const WINDOWS_TERMINAL: &str = "windows-terminal";

impl Kind {
    pub fn named(name: &str) -> Result<&'static Kind, String> {
        KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
            let names: Vec<&str> = KINDS.iter().map(|kind| kind.name).collect();
            format!(
                "unknown terminal {name:?}: expected one of {}, background, or a command with {{command}}",
                names.join(", ")
            )
        })
    }

    /// Returns the characters that this terminal would misinterpret as its own syntax in a path.
    pub fn special_characters(&self) -> &'static str {
        if self.name == WINDOWS_TERMINAL { ";&|<>^%\"" } else { "" }
    }
}

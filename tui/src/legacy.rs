//! What scripts written for release 0.1.0 expect of `raftdeck`.

use std::ffi::OsString;

use raftdeck_shared::wire::FaultEffect;
use serde_json::{Value, json};

use crate::{
    cli::Out,
    console::{self, ConsoleArgs},
    failure::Failure,
    launch::terminals::{Address, Commands, Kind},
};

const WEZTERM_TAB: Commands = Commands {
    open: &["spawn --cwd {dir} -- {command}", "set-tab-title --pane-id {id} {name}"],
    open_first: None,
    restart: None,
    focus: &["activate-pane --pane-id {id}"],
    close: "kill-pane --pane-id {id}",
};

/// Used only when `--terminal` names it, because no test runs these commands.
pub(crate) const WEZTERM: Kind = Kind {
    name: "wezterm",
    variable: Some("WEZTERM_PANE"),
    address: Address::Variable("WEZTERM_UNIX_SOCKET"),
    program: "wezterm cli",
    probe: "list",
    keeps_ended: false,
    tab: WEZTERM_TAB,
    pane: Commands { open: &["split-pane --right --cwd {dir} -- {command}"], ..WEZTERM_TAB },
};

/// `raftdeck keys` without a command: the bindings of the console. Its JSON is the page as one string.
pub(crate) fn keys(console_args: &ConsoleArgs, out: Out) -> Result<(), Failure> {
    let (page, _) = console::keys(console_args).map_err(|mistakes| mistakes.join("; "))?;
    let note = "`raftdeck bindings` prints this list too. For coordination keys, see `raftdeck keys --help`.";
    out.print(&page, || format!("{}\n\n{note}", page.trim_end()))
}

/// The variable that names the node's program, and its value. Any other value of it is the name of a node.
pub(crate) fn node_program(env: &dyn Fn(&str) -> Option<OsString>) -> Option<(&'static str, OsString)> {
    const VARIABLE: &str = "RAFTDECK_NODE";
    let is_path = |value: &OsString| value.as_encoded_bytes().contains(&b'/');
    env(VARIABLE).filter(is_path).map(|path| (VARIABLE, path))
}

/// The effect of a fault, with `readings` also under its old name.
pub(crate) fn measured(effect: FaultEffect) -> Value {
    let mut measured = json!(effect);
    measured["stamps"] = effect.readings.into();
    measured
}

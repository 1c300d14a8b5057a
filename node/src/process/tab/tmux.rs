//! Lets a node that was started by hand name its tmux window. By default, tmux names it after the program, so that all
//! nodes' tabs would look alike.

use std::{
    env,
    process::{Command, Stdio},
};

/// True for a window that has only this pane, and that nobody has named.
const IS_UNNAMED: &str = "#{&&:#{==:#{window_panes},1},#{automatic-rename}}";

pub(super) fn allow_title() {
    let Ok(pane) = env::var("TMUX_PANE") else { return };
    let mut command = Command::new("tmux");
    command.args(["set-option", "-p", "-F", "-t", &pane, "allow-rename"]);
    command.arg(format!("#{{?#{{||:#{{allow-rename}},{IS_UNNAMED}}},on,off}}"));
    let _ = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status(); // The name is a nicety.
}

//! Quitting while commands are still changing the cluster. The console waits for them, unless the operator abandons
//! them or the cluster is about to be deleted anyway.

use crossterm::event::{KeyCode, KeyEvent};
use raftdeck_admin::command::Runs;

use crate::{
    lists::commands::Output,
    model::{Dialog, Model, msg::Effect},
};

/// The key that abandons the commands. It differs from the quit keys, so that pressing quit twice abandons nothing.
pub(crate) const ABANDON: char = 'A';

/// Returns the running commands that change the cluster.
pub(crate) fn unfinished(model: &Model) -> impl Iterator<Item = &Output> {
    model.outputs.iter().filter(|output| output.is_change && output.ended.is_none())
}

/// Returns true if any running command that changes the cluster must not be interrupted.
pub(crate) fn has_uninterruptible(model: &Model) -> bool {
    unfinished(model)
        .filter_map(|output| model.pending.get(&output.command_id)?.verb)
        .any(|verb| verb.runs == Runs::Uninterrupted)
}

/// Quits, or opens a dialog that waits for the running commands if any of them changes the cluster.
pub(crate) fn quit(model: &mut Model) -> Vec<Effect> {
    if model.live.is_throwaway() || unfinished(model).next().is_none() {
        return vec![Effect::Quit];
    }
    begin(model);
    Vec::new()
}

/// Opens the waiting dialog. It remembers which commands are running, so that we can report their outcomes.
pub(crate) fn begin(model: &mut Model) {
    if !matches!(model.dialog, Some(Dialog::Leaving(_))) {
        model.dialog = Some(Dialog::Leaving(unfinished(model).map(|output| output.command_id).collect()));
    }
}

pub(crate) fn key(key: &KeyEvent) -> Vec<Effect> {
    if key.code == KeyCode::Char(ABANDON) { vec![Effect::Quit] } else { Vec::new() }
}

/// Returns true if the console was waiting to quit and the last command has finished.
pub(crate) fn is_over(model: &Model) -> bool {
    matches!(model.dialog, Some(Dialog::Leaving(_))) && unfinished(model).next().is_none()
}

/// Reports the outcome of each change that was running when the console was told to quit.
pub(crate) fn report(model: &Model) -> Vec<String> {
    let Some(Dialog::Leaving(awaited)) = &model.dialog else { return Vec::new() };
    if model.live.is_throwaway() {
        return Vec::new();
    }
    let line = |output: &Output| {
        let Output { title, progress, .. } = output;
        match &output.ended {
            Some(Ok(())) => format!("done: {title}"),
            Some(Err(why)) => format!("failed: {title}: {why}"),
            None if progress.is_empty() => format!("left unfinished: {title}"),
            None => format!("left unfinished: {title} ({progress})"),
        }
    };
    let mut lines =
        Vec::from_iter(model.outputs.iter().filter(|output| awaited.contains(&output.command_id)).map(line));
    if unfinished(model).next().is_some() {
        lines.push(
            "partial effects are possible: check with `raftdeck status`, and repeat the command for the rest"
                .to_owned(),
        );
    }
    lines
}

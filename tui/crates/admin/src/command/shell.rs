//! Runs a command that comes from a shell, and shows its plan there.
//!
//! A person is asked if the plan has warnings, and otherwise gets its preview below the reply. A script is never asked, and
//! its command also runs without the facts that only a preview needs.

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use raftdeck_shared::plain::plain;
use rustix::{process, termios};

use super::{
    change::Risk,
    context::{Context, Need, Needs},
    execute::Shown,
    parsed::Command,
    preview::Preview,
};
use crate::failure::{Failure, print_to_stderr};

/// The preview below a reply delays a command by at most this long for each fact.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(mut command: Command, context: &Context) -> Result<(), Failure> {
    if command.names_leader() {
        command = command.with_leader(&context.target()?.snapshot().await?, None)?;
    }
    if !command.changes_cluster() {
        return command.execute(context).await;
    }
    // JSON is for programs, which may have a terminal too.
    let is_typed = !context.out.json && is_typed_by_person();
    let may_ask = is_typed && !command.has_yes();
    let shows_preview = is_typed && command.verb.shown == Shown::Message && command.risk() == Risk::Ordinary;
    let mut needs = Needs::SCRIPT;
    if may_ask {
        needs.warning = Need::Required;
    }
    if shows_preview {
        needs.preview = Need::Optional(PREVIEW_TIMEOUT);
    }

    let planned = command.plan(&context.needing(needs)).await?;
    let preview = planned.preview.clone();
    let has_warnings = !preview.warnings.is_empty();
    if may_ask && has_warnings {
        confirm(&command, &preview, context)?;
        return planned.apply_and_reply(&context.confirmed()).await;
    }
    planned.apply_and_reply(context).await?;
    if shows_preview || has_warnings {
        add_to_reply(preview, context);
    }
    Ok(())
}

/// Only an interactive shell gives a command a foreground process group of its own within the shell's session.
fn is_typed_by_person() -> bool {
    // A script that runs in a terminal leads the foreground process group itself, so its commands do not.
    let leads_foreground = termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group == process::getpid());
    if !leads_foreground || !io::stdout().is_terminal() {
        return false;
    }
    // Under `ssh -t` or `docker exec -t`, the terminal was made for this command, which therefore leads the session. Only then is
    // this call refused; otherwise it changes nothing. The id of the session is no help, because a container may hide it.
    process::setpgid(None, None).is_ok()
}

/// Shows the plan, and fails unless the person says yes.
fn confirm(command: &Command, preview: &Preview, context: &Context) -> Result<(), Failure> {
    let lines = preview.lines(context.cluster_name().as_deref(), "now").join("\n");
    let question = if preview.is_described() { preview.question.clone() } else { format!("Run {}?", command.title()) };
    // The question goes to stdout, because only that is known to be the terminal.
    context.out.bytes(format!("{lines}\n{} [y/N] ", plain(&question)).as_bytes())?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if !matches!(&*answer.trim().to_lowercase(), "y" | "yes") {
        return Err("cancelled: nothing was changed".into());
    }
    Ok(())
}

/// Prints the parts of the preview that the reply has not shown.
fn add_to_reply(mut preview: Preview, context: &Context) {
    if !preview.is_described() {
        return;
    }
    preview.warnings.clear();
    preview.hints.clear();
    if !context.out.json {
        preview.changes.clear();
    }
    for line in preview.lines(context.cluster_name().as_deref(), "before") {
        print_to_stderr(&line);
    }
}

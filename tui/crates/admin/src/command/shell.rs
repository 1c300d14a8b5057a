//! Runs a command that was started from a shell, with a confirmation prompt or preview where appropriate.
//!
//! If a person typed the command, we ask for confirmation when the plan has warnings, and otherwise print the preview
//! below the reply. A script cannot be asked, so it needs `--yes` for a plan that does more than the command names. It
//! skips the facts that only a preview needs.

use std::{
    convert::Infallible,
    env,
    future::pending,
    io::{self, IsTerminal as _},
    time::Duration,
};

use raftdeck_shared::{cluster_time, plain::plain, wire::ClusterClock};
use raftdeck_text::values::now_ms;
use rustix::{process, termios};
use tokio::time::sleep;

use super::{
    change::Risk,
    context::{Context, Need, Needs},
    execute::Shown,
    parsed::Command,
    preview::Preview,
};
use crate::{
    connect::time,
    failure::{Failure, print_to_stderr},
    terminal_input::IN_CONSOLE_VARIABLE,
};

/// Timeout for each fact that is only needed for the preview below the reply.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(command: Command, context: &Context) -> Result<(), Failure> {
    tokio::select! {
        biased;
        done = Box::pin(confirm_and_run(command, context)) => done,
        never = Box::pin(follow_clock(context)) => match never {},
    }
}

/// Follows the cluster's clock if the command has not finished promptly, and says once that it is stopped.
async fn follow_clock(context: &Context) -> Infallible {
    sleep(time::REAL_TIME_GRACE).await;
    let mut has_told = false;
    let on_setting = |setting: ClusterClock| {
        if waits_for_clock() {
            cluster_time::follow_nodes(Some(setting));
        }
        if setting.speed_at(now_ms()) == 0 && !has_told {
            has_told = true;
            print_to_stderr(time::TIME_STANDS);
        }
    };
    if let Some(target) = context.resolved_target().filter(|target| time::may_stop(target)) {
        time::watch(target, on_setting).await;
    }
    pending().await
}

/// Returns true if this command waits while time is stopped. A script keeps its timeouts, since nobody may be watching.
pub(super) fn waits_for_clock() -> bool {
    env::var_os(IN_CONSOLE_VARIABLE).is_some() || is_typed_by_person()
}

async fn confirm_and_run(mut command: Command, context: &Context) -> Result<(), Failure> {
    if command.names_leader() {
        command = command.with_leader(&context.target()?.snapshot().await?, None)?;
    }
    if !command.changes_cluster() {
        return command.execute(context).await;
    }
    // Treat `--json` as a script, even if it has a terminal.
    let is_interactive = !context.out.json && is_typed_by_person();
    let may_prompt = is_interactive && !command.has_yes();
    let shows_preview = is_interactive && command.verb.shown == Shown::Message && command.risk() == Risk::Ordinary;
    // Decide which optional facts to read. If we may prompt, we must know about every warning.
    let mut needs = Needs::SCRIPT;
    if may_prompt {
        needs.warning = Need::Required;
    }
    if shows_preview {
        needs.preview = Need::Optional(PREVIEW_TIMEOUT);
    }

    let planned = command.plan(&context.with_needs(needs)).await?;
    let preview = planned.preview.clone();
    let has_warnings = !preview.warnings.is_empty();
    if may_prompt && has_warnings {
        confirm(&command, &preview, context)?;
        return planned.apply_and_reply(&context.confirmed()).await;
    }
    if !command.has_yes() {
        planned.refuse_unnamed()?;
    }
    planned.apply_and_reply(context).await?;
    if shows_preview || has_warnings {
        add_to_reply(preview, context);
    }
    Ok(())
}

/// Returns true if the command was typed at an interactive shell. Only such a shell gives each command its own
/// foreground process group within the shell's session.
fn is_typed_by_person() -> bool {
    // In a script, the script itself leads the foreground process group, so its commands don't.
    let leads_foreground = termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group == process::getpid());
    if !leads_foreground || !io::stdout().is_terminal() {
        return false;
    }
    // Under `ssh -t` or `docker exec -t`, the terminal was created for this command, which makes it the session leader.
    // `setpgid` fails for session leaders, and is a no-op here otherwise. We can't use the session id instead, because
    // a container may hide it.
    process::setpgid(None, None).is_ok()
}

/// Shows the plan and asks for confirmation. Fails unless the answer is yes.
fn confirm(command: &Command, preview: &Preview, context: &Context) -> Result<(), Failure> {
    let lines = preview.lines(context.cluster_name().as_deref(), "now").join("\n");
    let prompt = if preview.has_description() { preview.prompt.clone() } else { format!("Run {}?", command.title()) };
    // Prompt on stdout, since that is the only output we know to be a terminal.
    context.out.bytes(format!("{lines}\n{} [y/N] ", plain(&prompt)).as_bytes())?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if !matches!(&*answer.trim().to_lowercase(), "y" | "yes") {
        return Err("cancelled: nothing was changed".into());
    }
    Ok(())
}

/// Prints the parts of the preview that the reply has not shown.
fn add_to_reply(mut preview: Preview, context: &Context) {
    if !preview.has_description() {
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

//! Runs a command that comes from a shell, and shows its preview there.
//!
//! A person is asked if the preview has warnings, and otherwise gets the preview below the reply. A script is never asked, and
//! its command runs whatever becomes of the preview.

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use raftdeck_shared::plain::plain;
use tokio::time::timeout;

use super::{cluster::Cluster, command::Command, context::Context, execute::Shown, preview::Preview};
use crate::failure::{Failure, print_to_stderr};

/// A preview delays a command by at most this long, unless a person may have to be asked.
const GUARDED_TIMEOUT: Duration = Duration::from_secs(5);
const INFORMATIVE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(mut command: Command, context: &Context) -> Result<(), Failure> {
    if command.names_leader() {
        command = command.with_leader(&Cluster::gather(&context.target()?).await?, None)?;
    }
    if !command.changes_cluster() {
        return command.execute(context).await;
    }
    // JSON is for programs, which may have a terminal too, as under `ssh -t`.
    let is_typed = !context.out.json && is_typed_by_person();
    if command.is_guarded() && is_typed && !command.is_confirmed() {
        ask_and_run(command, context).await
    } else if command.is_guarded() {
        warn_and_run(command, context).await
    } else if is_typed && command.verb.shown == Shown::Message && command.asks() {
        let preview = preview_with_timeout(INFORMATIVE_TIMEOUT, &command, context).await;
        command.execute(context).await?;
        if let Ok(preview) = preview {
            add_to_reply(preview, context);
        }
        Ok(())
    } else {
        command.execute(context).await
    }
}

/// A script that runs in a terminal leads the foreground process group itself, so its commands do not.
fn is_typed_by_person() -> bool {
    let leads_foreground =
        rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group == rustix::process::getpid());
    leads_foreground && io::stdout().is_terminal()
}

async fn ask_and_run(command: Command, context: &Context) -> Result<(), Failure> {
    let (bound, preview) = command.plan(context).await?;
    if preview.warnings.is_empty() {
        bound.execute(context).await?;
        add_to_reply(preview, context);
        return Ok(());
    }
    // The question goes to stdout, because only that is known to be the terminal.
    let lines = preview.lines(context.cluster_name().as_deref(), "now").join("\n");
    context.out.bytes(format!("{lines}\n{} [y/N] ", plain(&preview.question)).as_bytes())?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if !matches!(&*answer.trim().to_lowercase(), "y" | "yes") {
        return Err("cancelled: nothing was changed".into());
    }
    bound.execute(context).await
}

async fn warn_and_run(command: Command, context: &Context) -> Result<(), Failure> {
    let preview = preview_with_timeout(GUARDED_TIMEOUT, &command, context).await;
    let changes = preview.as_ref().map_or(&[][..], |preview| &preview.changes);
    // The warnings follow the change, so that a failure stays one line.
    command.execute_with(changes, context).await?;
    match preview {
        Ok(preview) if preview.warnings.is_empty() => {}
        Ok(mut preview) => {
            for warning in std::mem::take(&mut preview.warnings) {
                context.out.warn(&warning);
            }
            add_to_reply(preview, context);
        }
        Err(why) => context.out.warn(&format!("this change had no preview: {}", why.message())),
    }
    Ok(())
}

async fn preview_with_timeout(limit: Duration, command: &Command, context: &Context) -> Result<Preview, Failure> {
    let planned = timeout(limit, command.plan(&context.silent())).await;
    let (_, preview) = planned.map_err(|_| format!("no answer within {} s", limit.as_secs()))??;
    Ok(preview)
}

fn add_to_reply(mut preview: Preview, context: &Context) {
    // A reply in words has listed the changes already.
    if !context.out.json {
        preview.changes.clear();
    }
    for line in preview.lines(context.cluster_name().as_deref(), "before") {
        print_to_stderr(&line);
    }
}

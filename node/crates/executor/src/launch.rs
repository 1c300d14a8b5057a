//! Determines whether a failed process exited before the handler's program even started.
//!
//! `prlimit`, `env` and the dynamic loader all run before the program. Their exit codes and messages are not proof,
//! because a script that is halfway through its work could pass on the same ones from a child. We therefore only treat
//! them as a hint, and confirm it with a check that does not run the program.

use std::{fs, process::Stdio, sync::LazyLock, time::Duration};

use raftdeck_shared::cluster::Handler;
use tokio::{process::Command, time::timeout};

use crate::{groups, process::handler_environment, readiness, sandbox::Account};

/// The process name for `prlimit`, which prefixes its error messages. It is random and hidden from the program, so a
/// program that echoes its input cannot impersonate `prlimit`.
pub(super) static PRLIMIT_NAME: LazyLock<String> =
    LazyLock::new(|| format!("prlimit-{}", uuid::Uuid::new_v4().simple()));

/// The exit codes that `env` and the loader use when they cannot run a program.
const EXIT_NOT_RUN: [i32; 2] = [126, 127];

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the reason why a failed process never started its program, or `None` if we cannot be sure of that.
pub(super) async fn failure(handler: &Handler, code: Option<i32>, last_error: Option<String>) -> Option<String> {
    if let Some(error) = last_error.as_ref().and_then(|line| line.strip_prefix(&*PRLIMIT_NAME)) {
        return Some(format!("prlimit{error}"));
    }
    if !EXIT_NOT_RUN.contains(&code?) {
        return None;
    }
    // Confirm the hint: look for a program or a shared library that is missing.
    for program in readiness::programs(handler).ok()? {
        // Search PATH as the handler's user, who may find a different file than the node does, or none.
        let found = probe(handler, Command::new("/bin/sh").args(["-c", r#"command -v "$0""#, &program])).await?;
        if found.is_empty() {
            return Some(format!("the user of the handler cannot run {program:?}"));
        }
        let path =
            fs::canonicalize(handler.working_directory.clone().unwrap_or_default().join(found.trim_end())).ok()?;
        let libraries = probe(handler, Command::new("/usr/bin/ldd").arg(&path)).await?;
        if let Some(library) = libraries.lines().find_map(|line| line.trim().strip_suffix(" => not found")) {
            return Some(format!("{} lacks the shared library {library}", path.display()));
        }
    }
    None
}

/// Runs a command with the handler's user and environment. Returns its output, or `None` if it could not run.
async fn probe(handler: &Handler, command: &mut Command) -> Option<String> {
    command.env_clear().envs(handler_environment(handler).ok()?).stdin(Stdio::null()).kill_on_drop(true);
    if let Some(directory) = &handler.working_directory {
        command.current_dir(directory);
    }
    if let Some(user) = &handler.user {
        let Account { uid, gid } = Account::find(user).ok()?;
        command.uid(uid).gid(gid);
    }
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let child = groups::spawn(command, handler.user.as_deref()).ok()?;
    let output = timeout(PROBE_TIMEOUT, child.wait_with_output()).await.ok()?.ok()?;
    output.status.code().and(String::from_utf8(output.stdout).ok())
}

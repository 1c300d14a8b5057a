//! Finds out afterwards whether a process has ended before its program began.
//!
//! `prlimit`, `env` and the dynamic loader run in the process first. Their exit codes and messages prove nothing, because a script
//! that has done half of its work can pass on those of a child. So they only prompt a check that runs none of the program.

use std::{fs, process::Stdio, sync::LazyLock, time::Duration};

use raftdeck_shared::cluster::Handler;
use tokio::{process::Command, time::timeout};

use crate::{process::handler_environment, readiness, sandbox::Account};

/// `prlimit` runs under this name, which begins its errors. It is random, and gone once the program begins, so a program that prints its input cannot
/// pass for `prlimit`.
pub(super) static PRLIMIT_NAME: LazyLock<String> =
    LazyLock::new(|| format!("prlimit-{}", uuid::Uuid::new_v4().simple()));

/// The exit codes of `env` and of the loader for a program that they cannot run.
const EXIT_NOT_RUN: [i32; 2] = [126, 127];

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns why the program of a process that has failed never began, if that is certain.
pub(super) async fn failure(handler: &Handler, code: Option<i32>, last_error: Option<String>) -> Option<String> {
    if let Some(error) = last_error.as_ref().and_then(|line| line.strip_prefix(&*PRLIMIT_NAME)) {
        return Some(format!("prlimit{error}"));
    }
    if !EXIT_NOT_RUN.contains(&code?) {
        return None;
    }
    for program in readiness::programs(handler).ok()? {
        // The handler's user may find another file in PATH than the node does, or none.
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

/// Runs a command as the user of a handler, with its environment. Returns the output, unless the command itself cannot run.
async fn probe(handler: &Handler, command: &mut Command) -> Option<String> {
    command.env_clear().envs(handler_environment(handler).ok()?).stdin(Stdio::null()).kill_on_drop(true);
    if let Some(directory) = &handler.working_directory {
        command.current_dir(directory);
    }
    if let Some(user) = &handler.user {
        let Account { uid, gid } = Account::find(user).ok()?;
        command.uid(uid).gid(gid);
    }
    let output = timeout(PROBE_TIMEOUT, command.output()).await.ok()?.ok()?;
    output.status.code().and(String::from_utf8(output.stdout).ok())
}

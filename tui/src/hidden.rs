//! Commands that Raftdeck's own programs and manifests run. They are not for people, so the help and the console omit them.

use std::{env, path::Path};

use raftdeck_admin::{failure::Failure, launch::keeper, signals::Signals};

/// Runs the hidden command that the arguments name, if they name one.
pub(crate) fn run() -> Option<Result<(), Failure>> {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    match &arguments[..] {
        [command, home] if command == keeper::COMMAND => Some(block_on(keeper::keep(Path::new(home)))),
        [command] if command == "idle" => Some(block_on(idle())),
        _ => None,
    }
}

/// Waits for a signal. This is the first process of the console's pod, whose image has no `sleep`.
async fn idle() -> Result<(), Failure> {
    Signals::listen()?.next().await;
    Ok(())
}

fn block_on(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

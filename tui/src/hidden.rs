//! Internal commands, run by Raftdeck's own programs and manifests. The help and the console don't list them.

use std::{env, path::Path};

use raftdeck_admin::{failure::Failure, keys::watcher, launch::keeper, signals::Signals};

/// Runs the internal command given on the command line. Returns `None` if there isn't one.
pub(crate) fn run() -> Option<Result<(), Failure>> {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    match &arguments[..] {
        [command, home] if command == keeper::COMMAND => Some(block_on(keeper::keep(Path::new(home)))),
        [command] if command == watcher::COMMAND => {
            watcher::run();
            Some(Ok(()))
        }
        [command] if command == "idle" => Some(block_on(idle())),
        _ => None,
    }
}

/// Waits for a signal. The console's Kubernetes pod runs this as its main process, since the image has no `sleep`.
async fn idle() -> Result<(), Failure> {
    Signals::listen()?.next().await;
    Ok(())
}

fn block_on(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

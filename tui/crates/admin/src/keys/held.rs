//! Runs a command while holding a lock, an election, or a key that announces a service.
//!
//! The key is attached to a lease, which we renew while the command runs. If renewal fails for a whole TTL, someone
//! else may have taken over, so we kill the command and all its descendants. We do the same if the key is deleted.
//! If this process is killed, its [watcher](super::watcher) does it.

use std::{ffi::OsString, os::unix::process::ExitStatusExt as _, time::Duration};

use raftdeck_shared::{
    client::{Lock, LockError},
    etcd::etcdserverpb::KeyValue,
};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::watcher::Watcher;
use crate::{
    connect::Target,
    failure::{Failure, print_to_stderr},
    launch::process::{Process, kill_with_descendants, with_descendants},
    signals::Signals,
};

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);

const POLL_EVERY: Duration = Duration::from_millis(20);

/// What a command holds while it runs.
pub struct LockSpec<'a> {
    /// The key to hold. With a limit, the prefix of the keys of all holders and waiters.
    pub key: &'a str,
    /// Maximum number of concurrent holders; further commands wait. With `None`, we fail instead of waiting if the key
    /// exists.
    pub limit: Option<u32>,
    pub value: String,
    pub ttl: Duration,
    /// How messages to the user refer to it, such as `lock nightly`.
    pub description: String,
}

/// Acquires the lock or key, runs the command, and releases it again.
pub async fn run(target: &Target, spec: &LockSpec<'_>, command: &[OsString]) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let mut lock = Lock::new(&target.keys()?, spec.ttl).await?;
    // Run the rest in an inner block, so that we release the lock below however the block ends.
    let result = async {
        let token = signals.or(&spec.description, acquire(&mut lock, spec)).await?;
        let mut running = RunningCommand::start(command, token)?;
        let status = tokio::select! {
            ended = running.child.wait() => ended?,
            why = lock.lost() => return Err(format!("{} was lost: {why}", spec.description).into()),
            why = signals.next() => {
                // Stop the command gracefully, but kill it immediately if we lose the lock in the meantime.
                tokio::select! { () = running.stop() => {}, _ = lock.lost() => {} }
                return Err(format!("{}: {why}", spec.description).into());
            }
        };
        // A shell reports the end by a signal in the same way.
        match status.code().or(status.signal().map(|signal| 128 + signal)).map_or(Ok(1), u8::try_from).unwrap_or(1) {
            0 => Ok(()),
            code => Err(Failure::Exited(format!("{} ended with {status}", command[0].display()), code)),
        }
    };
    let result = result.await;
    let _ = lock.release().await; // If this fails, the lease expires.
    result
}

/// Acquires the lock or key, and returns the fencing token.
async fn acquire(
    lock: &mut Lock,
    LockSpec { key, limit, value, description, .. }: &LockSpec<'_>,
) -> Result<i64, Failure> {
    let on_wait = |keys: &[KeyValue]| print_to_stderr(&format!("waiting, {description} is held by {}", holders(keys)));
    let acquired = match limit {
        Some(limit) => lock.acquire(key, value, *limit as usize, on_wait).await,
        None => lock.hold_key(key, value).await,
    };
    acquired.map_err(|error| match error {
        LockError::OrdinaryKey(plain) => {
            format!("{description} needs all keys below {key}/, but {plain} is an ordinary key").into()
        }
        LockError::OtherLimit(other) => {
            format!("{description} is held with the limit {other}, not {}", limit.unwrap_or(1)).into()
        }
        LockError::Lost(why) => format!("{description} was lost: {why}").into(),
        other => other.to_string().into(),
    })
}

/// Lists the holders of a lock. A holder is named by the value of its key, or by the key if the value is empty.
fn holders(keys: &[KeyValue]) -> String {
    let names = keys.iter().map(|key| {
        if key.value.is_empty() {
            String::from_utf8_lossy(&key.key).into_owned()
        } else {
            String::from_utf8_lossy(&key.value).into_owned()
        }
    });
    names.collect::<Vec<_>>().join(", ")
}

/// A running command. Dropping this kills the command and all its descendants. We do not give the command its own
/// process group, because it could then not read from the terminal.
struct RunningCommand {
    child: Child,
    /// The command, and the processes that we sent SIGTERM. We remember those because descendants cannot be found once
    /// the command has exited.
    processes: Vec<Process>,
    watcher: Watcher,
}

impl RunningCommand {
    fn start(command: &[OsString], token: i64) -> Result<RunningCommand, Failure> {
        let watcher = Watcher::start().map_err(|error| format!("cannot start the watcher of the command: {error}"))?;
        let child = Command::new(&command[0]).args(&command[1..]).env("FENCE_TOKEN", token.to_string()).spawn();
        let child = child.map_err(|error| format!("{}: {error}", command[0].display()))?;
        let own = Vec::from_iter(child.id().and_then(Process::of));
        let mut running = RunningCommand { child, processes: Vec::new(), watcher };
        running.remember(own);
        Ok(running)
    }

    fn remember(&mut self, processes: Vec<Process>) {
        processes.iter().for_each(|process| self.watcher.watch(process));
        self.processes = processes;
    }

    /// Sends SIGTERM to the command and its descendants, and waits up to [`GRACE`] for them to exit.
    async fn stop(&mut self) {
        self.remember(with_descendants(&self.processes));
        self.processes.iter().for_each(Process::terminate);
        let all_ended = async {
            let _ = self.child.wait().await;
            // A shell exits immediately, while the program that it started may still be cleaning up.
            while self.processes.iter().any(Process::is_alive) {
                sleep(POLL_EVERY).await;
            }
        };
        let _ = timeout(GRACE, all_ended).await;
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        kill_with_descendants(&self.processes);
    }
}

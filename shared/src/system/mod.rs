//! Code that depends on the operating system. Used by Raftdeck's own programs; not part of the public API.
//!
//! `linux.rs` and `macos.rs` provide the same items and pass the same tests. A value that the system cannot provide is
//! `None`.

pub mod flush;
#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
#[cfg(any(target_os = "linux", target_os = "macos"))]
mod os;
#[cfg(test)]
mod tests;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Raftdeck runs on Linux and macOS");

use std::{fs::File, io, path::PathBuf, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::os::*;

/// The environment variable that names a file locked by a temporary node's owner. The node exits when it is unlocked.
pub const OWNER_LOCK_VARIABLE: &str = "RAFTDECK_OWNER_LOCK";

/// The name of that file, in the directory of a temporary cluster.
pub const OWNER_LOCK_FILE: &str = "owner";

/// Returns what process `pid` writes into its lock file to declare that it runs this cluster as a demo. The text begins
/// with the pid. Returns `None` if the process has exited.
#[must_use]
pub fn demo_declaration(pid: u32, cluster_id: &str) -> Option<String> {
    Some(format!("{pid} {} demo {cluster_id}\n", started(pid)?))
}

/// Returns true if this process is a node of a throwaway cluster, which ends with the command that started it.
#[must_use]
pub fn is_throwaway_node() -> bool {
    std::env::var_os(OWNER_LOCK_VARIABLE).is_some()
}

/// Returns this machine's name.
#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Calls a function on another thread as soon as no process holds an exclusive lock on a file, or the file is gone.
pub fn when_unlocked(path: PathBuf, then: impl FnOnce() + Send + 'static) {
    thread::spawn(move || {
        if let Ok(file) = File::open(path) {
            while file.lock_shared().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
        }
        then();
    });
}

/// Returns these processes and all their descendants, each after its parent.
pub fn with_descendants(pids: impl IntoIterator<Item = u32>) -> Vec<u32> {
    let parents = parents();
    let mut pids = Vec::from_iter(pids);
    let mut found = Vec::new();
    while let Some(pid) = pids.pop() {
        found.push(pid);
        pids.extend(parents.iter().filter(|(_, parent)| *parent == pid).map(|(child, _)| child));
    }
    found
}

/// Returns this process's ancestors, starting with its parent.
#[must_use]
pub fn ancestors() -> Vec<u32> {
    let parents = parents();
    let parent_of = |pid: &u32| parents.iter().find(|(child, _)| child == pid).map(|(_, parent)| *parent);
    // Bound the walk. Pids may be reused while we read the list, which could create a cycle.
    std::iter::successors(parent_of(&std::process::id()), parent_of).take(parents.len()).collect()
}

/// Returns how many files and connections this process may have open, or `None` if there is no limit.
#[must_use]
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the open file limit of this process and its future children as far as the system allows.
///
/// # Errors
/// The system refuses; the limit has not changed.
pub fn raise_open_files_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let maximum = limit.maximum.into_iter().chain(OPEN_FILES_MAX).min();
    if limit.current.unwrap_or(u64::MAX) < maximum.unwrap_or(u64::MAX) {
        setrlimit(Resource::Nofile, Rlimit { current: maximum, ..limit })?;
    }
    Ok(())
}

fn cores() -> String {
    format!("{} cores", std::thread::available_parallelism().map_or(0, usize::from))
}

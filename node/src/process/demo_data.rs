//! Decides whether the node's data belongs to a demo. Such a node skips flushes and keeps no disk reserve.
//!
//! No setting, flag or variable selects this mode. It belongs to a data directory, from its creation:
//!
//! 1. A demo names its process and its cluster in the lock file of its directory.
//! 2. A node of that cluster that creates its data in that directory copies the declaration into its file
//!    `demo-owner`. Data that exists already never gets this file.
//! 3. A directory with this file opens only while that very process runs, and the node exits with that process.
//!
//! So data that was not flushed is never read after a power loss, and nobody can keep it, not even as a copy.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{anyhow, bail};
use raftdeck_replica::storage::{LOG, MARK, STATE};
use raftdeck_shared::system::{self, flush};

/// The file that marks the data directory of a demo's node.
const MARKER: &str = "demo-owner";

/// A running demo.
#[derive(Debug)]
struct Demo {
    lock_file: PathBuf,
    declaration: String,
}

/// Turns off flushes if the data belongs to a running demo. Fails if it belongs to a demo that has ended.
pub(super) fn apply(data: &Path, cluster_id: &str) -> anyhow::Result<()> {
    if let Some(demo) = demo_of(data, cluster_id)? {
        system::when_unlocked(demo.lock_file, || std::process::exit(1));
        flush::skip_from_now_on();
    }
    Ok(())
}

/// Returns the demo that owns the data. Marks the directory if it is new.
fn demo_of(data: &Path, cluster_id: &str) -> anyhow::Result<Option<Demo>> {
    let demo = running_demo(data, cluster_id);
    let marker = data.join(MARKER);
    let is_new = ![LOG, MARK, STATE].iter().any(|name| data.join(name).exists());
    if is_new && let Some(demo) = &demo {
        mark(data, &demo.declaration).map_err(|error| anyhow!("cannot write {}: {error}", marker.display()))?;
    }
    if !marker.is_file() {
        return Ok(None);
    }
    let marked = fs::read_to_string(&marker).map_err(|error| anyhow!("cannot read {}: {error}", marker.display()))?;
    match demo {
        Some(demo) if demo.declaration == marked => Ok(Some(demo)),
        _ => bail!(
            "{}: this is the data of a demo, and opens only in that demo; \
             to keep a demo's jobs, take a backup while it runs",
            data.display()
        ),
    }
}

/// Returns the demo that runs this cluster in the directory above `data`.
fn running_demo(data: &Path, cluster_id: &str) -> Option<Demo> {
    // Follow links, because the demo removes only what is really in its directory.
    let data = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let lock_file = data.parent()?.join(system::OWNER_LOCK_FILE);
    let declaration = fs::read_to_string(&lock_file).ok()?;
    let pid = declaration.split(' ').next()?.parse().ok()?;
    let expected = system::demo_declaration(pid, cluster_id)?;
    (declaration == expected).then_some(Demo { lock_file, declaration })
}

/// Writes the marker, and flushes it so that no power loss leaves the data without it.
fn mark(data: &Path, declaration: &str) -> io::Result<()> {
    fs::create_dir_all(data)?;
    let mut file = File::create(data.join(MARKER))?;
    file.write_all(declaration.as_bytes())?;
    file.sync_all()?;
    File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, process};

    use tempfile::TempDir;

    use super::*;

    /// Returns a directory in which this process runs the cluster `shop` as a demo.
    fn demo_directory() -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        declare(directory.path(), process::id());
        directory
    }

    fn declare(directory: &Path, pid: u32) {
        fs::write(directory.join(system::OWNER_LOCK_FILE), system::demo_declaration(pid, "shop").unwrap()).unwrap();
    }

    fn is_demo(data: &Path, cluster_id: &str) -> bool {
        demo_of(data, cluster_id).unwrap().is_some()
    }

    #[test]
    fn data_that_was_created_in_a_demo_opens_only_in_that_demo() {
        let (directory, elsewhere) = (demo_directory(), tempfile::tempdir().unwrap());
        let data = directory.path().join("n1");
        assert!(is_demo(&data, "shop"));
        fs::write(data.join(LOG), "").unwrap();
        assert!(is_demo(&data, "shop"), "the node can restart");

        let moved = elsewhere.path().join("n1");
        fs::rename(&data, &moved).unwrap();
        assert!(demo_of(&moved, "shop").is_err());
        declare(elsewhere.path(), std::os::unix::process::parent_id());
        assert!(demo_of(&moved, "shop").is_err(), "another process cannot take the data over");
    }

    #[test]
    fn data_that_exists_already_never_becomes_a_demo() {
        for name in [LOG, MARK, STATE] {
            let directory = demo_directory();
            let data = directory.path().join("n1");
            fs::create_dir(&data).unwrap();
            fs::write(data.join(name), "").unwrap();
            assert!(!is_demo(&data, "shop"), "{name}");
        }
    }

    #[test]
    fn a_demo_covers_only_its_own_cluster_and_directory() {
        let (directory, elsewhere) = (demo_directory(), tempfile::tempdir().unwrap());
        assert!(!is_demo(&directory.path().join("n1"), "production"));
        let link = directory.path().join("n2");
        symlink(elsewhere.path(), &link).unwrap();
        assert!(!is_demo(&link, "shop"));
    }

    /// Benchmarks must flush, and `chaos` keeps the data of a failed run.
    #[test]
    fn another_temporary_cluster_is_no_demo() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(system::OWNER_LOCK_FILE), "").unwrap();
        assert!(!is_demo(&directory.path().join("n1"), "shop"));
    }
}

//! A temporary cluster, which only lives as long as the command that started it.

use std::{
    env, fs,
    io::Write as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::cluster::ClusterFile;
use raftdeck_text::shell_path;

use crate::{
    connect::{Target, ready, time},
    launch::{
        directory::ClusterDirectory,
        owner::{self, Owner},
    },
};

/// The file that lists the injected faults, one per line.
const FAULTS_FILE: &str = "faults";

/// A cluster that stops its nodes and removes its directory when dropped. If this process is killed, the nodes exit by
/// themselves.
#[derive(Debug)]
pub struct Temporary {
    pub directory: ClusterDirectory,
    dir: tempfile::TempDir,
    owner: Owner,
}

impl Temporary {
    /// Creates the cluster directory under `parent` or the system's temporary directory, without starting any nodes.
    pub fn create(verb: &str, parent: Option<&Path>, file: &ClusterFile) -> Result<Temporary, String> {
        let parent = parent.map_or_else(env::temp_dir, Path::to_owned);
        let dir = tempfile::Builder::new().prefix(&prefix(verb)).tempdir_in(&parent);
        let dir =
            dir.map_err(|e| format!("{verb}: cannot create a directory in {}: {}", parent.display(), cause(&e)))?;
        let directory = ClusterDirectory::create(dir.path(), file)?;
        let owner = Owner::take(dir.path())?;
        Ok(Temporary { directory, dir, owner })
    }

    /// Creates a demo's directory. Its nodes skip flushes and keep no disk reserve, so its data cannot be kept.
    pub fn create_demo(file: &ClusterFile) -> Result<Temporary, String> {
        remove_abandoned_demos(&env::temp_dir());
        let demo = Temporary::create("demo", None, file)?;
        demo.owner.declare_demo(&file.cluster_id)?;
        Ok(demo)
    }

    /// Returns the faults that were injected so far, from any terminal.
    pub fn faults(&self) -> Vec<String> {
        let text = fs::read_to_string(self.directory.dir.join(FAULTS_FILE)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// Starts all nodes and waits until a leader is elected.
    pub async fn start(&self) -> Result<Snapshot, String> {
        let nodes: Vec<_> = self.directory.file.nodes.iter().collect();
        ready::start_all(&self.directory, &nodes, None).await
    }

    /// Starts all nodes without waiting for an election. In slow motion, their timers have only just started on return.
    pub async fn start_without_leader(&self) -> Result<(), String> {
        let nodes: Vec<_> = self.directory.file.nodes.iter().collect();
        if !self.directory.file.timing.is_slow_motion() {
            return ready::start(&self.directory, &nodes).await;
        }
        let start = async {
            ready::start(&self.directory, &nodes).await?;
            ready::wait_for_links(&self.directory).await;
            Ok(())
        };
        time::stopped_during(&Target::of_directory(&self.directory), start).await
    }

    /// Stops the nodes but keeps their logs and data. Returns the directory.
    pub fn keep(mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.directory.dir.clone()
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // Reread the cluster file, since nodes may have been added.
        let directory = ClusterDirectory::open(&self.directory.dir).unwrap_or_else(|_| self.directory.clone());
        let all: Vec<_> = directory.file.nodes.iter().collect();
        let _ = directory.stop_now(&all);
        all.iter().for_each(|node| directory.close_tab(node));
    }
}

fn prefix(verb: &str) -> String {
    format!("raftdeck-{verb}-")
}

/// Returns this user's demo directories in `parent`.
fn own_demos(parent: &Path) -> impl Iterator<Item = PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let is_own_demo = move |entry: &fs::DirEntry| {
        entry.file_name().to_string_lossy().starts_with(&prefix("demo"))
            && entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user)
    };
    fs::read_dir(parent).into_iter().flatten().flatten().filter(is_own_demo).map(|entry| entry.path())
}

/// Removes the data of demos that were killed.
fn remove_abandoned_demos(parent: &Path) {
    for directory in own_demos(parent).filter(|directory| owner::has_ended(directory)) {
        let _ = fs::remove_dir_all(directory); // The new demo works anyway.
    }
}

/// Returns the directories of this user's running demos.
pub fn running_demos() -> Vec<PathBuf> {
    let mut demos = Vec::from_iter(own_demos(&env::temp_dir()));
    demos.retain(|directory| owner::held_lock(directory).is_some());
    demos.sort();
    demos
}

/// Returns the directory of this user's running demo. Fails unless there is exactly one.
pub fn running_demo() -> Result<PathBuf, String> {
    let demos = running_demos();
    match &demos[..] {
        [] => Err("no demo is running; start one with `raftdeck demo`".into()),
        [only] => Ok(only.clone()),
        _ => {
            let options = Vec::from_iter(demos.iter().map(|dir| format!("--dir {}", shell_path(dir))));
            Err(format!("{} demos are running; name one with {}", demos.len(), options.join(" or ")))
        }
    }
}

/// Records a fault for [`Temporary::faults`]. Does nothing if the cluster isn't temporary.
pub fn note_fault(target: &Target, fault: &str) {
    let Some(directory) = &target.directory else { return };
    if owner::held_lock(&directory.dir).is_some() {
        let file = fs::OpenOptions::new().create(true).append(true).open(directory.dir.join(FAULTS_FILE));
        let _ = file.and_then(|mut file| file.write_all(format!("{fault}\n").as_bytes())); // Best effort.
    }
}

/// Returns the system's message, without the random name that `tempfile` adds.
fn cause(error: &std::io::Error) -> String {
    error.raw_os_error().map_or_else(|| error.to_string(), |code| std::io::Error::from_raw_os_error(code).to_string())
}

#[cfg(test)]
mod tests {
    use raftdeck_test_support::wait::{TIMEOUT, block_for, wanted};

    use super::*;

    #[test]
    fn only_demos_whose_owner_has_ended_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let names = ["demo-killed", "demo-running", "demo-starting", "chaos-kept"];
        let [killed, running, starting, kept] = names.map(|name| parent.path().join(format!("raftdeck-{name}")));
        for directory in [&killed, &running, &starting, &kept] {
            fs::create_dir(directory).unwrap();
        }
        let _owner = Owner::take(&running).unwrap();
        drop((Owner::take(&killed).unwrap(), Owner::take(&kept).unwrap()));
        // A process that another test is starting may hold a copy of the lock for a moment.
        block_for("the removal of the killed demo", TIMEOUT, || {
            remove_abandoned_demos(parent.path());
            wanted(killed.exists(), |exists| !exists)
        });
        assert!(running.exists() && starting.exists() && kept.exists());
    }
}

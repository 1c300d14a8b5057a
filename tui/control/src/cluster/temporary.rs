//! A cluster that ends with the call that started it.

use std::path::{Path, PathBuf};

use raftdeck_shared::cluster::ClusterFile;

use super::{Target, View, ready, time};
use crate::launch::directory::ClusterDirectory;

/// A cluster whose nodes are stopped, and whose folder is removed, when this value is dropped.
#[derive(Debug)]
pub struct Temporary {
    pub directory: ClusterDirectory,
    dir: tempfile::TempDir,
}

impl Temporary {
    /// Creates the folder of the cluster, in `parent` or the system's temporary directory. No node runs yet.
    pub fn create(verb: &str, parent: Option<&Path>, file: &ClusterFile) -> Result<Temporary, String> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let dir = tempfile::Builder::new().prefix(&format!("raftdeck-{verb}-")).tempdir_in(&parent);
        let dir = dir.map_err(|e| format!("{verb}: cannot make a folder in {}: {}", parent.display(), cause(&e)))?;
        Ok(Temporary { directory: ClusterDirectory::create(dir.path(), file)?, dir })
    }

    /// Starts all nodes and waits until a leader is elected.
    pub async fn start(&self) -> Result<View, String> {
        let nodes: Vec<_> = self.directory.file.nodes.iter().collect();
        ready::start_all(&self.directory, &nodes, None).await
    }

    /// Starts all nodes, and does not wait for their first election. In slow motion, their timers have only just begun then.
    pub async fn start_without_leader(&self) -> Result<(), String> {
        let nodes: Vec<_> = self.directory.file.nodes.iter().collect();
        if !self.directory.file.timing.is_slow_motion() {
            return ready::start(&self.directory, &nodes, None).await;
        }
        let start = async {
            ready::start(&self.directory, &nodes, None).await?;
            ready::connected(&self.directory).await;
            Ok(())
        };
        time::stopped_during(&Target::of_directory(&self.directory), start).await
    }

    /// Stops the nodes, and leaves their logs and data in the returned folder.
    pub fn keep(mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.directory.dir.clone()
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // The cluster file on disk also has the nodes that were added since.
        let directory = ClusterDirectory::open(&self.directory.dir).unwrap_or_else(|_| self.directory.clone());
        let all: Vec<_> = directory.file.nodes.iter().collect();
        let _ = directory.stop_now(&all);
    }
}

/// Returns the system's message, without the random name that `tempfile` adds.
fn cause(error: &std::io::Error) -> String {
    error.raw_os_error().map_or_else(|| error.to_string(), |code| std::io::Error::from_raw_os_error(code).to_string())
}

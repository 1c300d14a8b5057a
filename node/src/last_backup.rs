//! Tracks the time of the last complete backup.
//!
//! This is not replicated through Raft, because a restored cluster must not inherit it. Instead, the client that took
//! the backup tells every node it can reach, and each node stores the time in its data directory. New nodes, and nodes
//! that were down, learn it from their peers.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use raftdeck_shared::{system::flush, task};
use raftdeck_types::WallTime;

const FILE: &str = "last-backup";

#[derive(Debug)]
pub struct LastBackup {
    /// The lock serialises writes to the file.
    path: Mutex<PathBuf>,
    at_ms: AtomicU64,
}

impl LastBackup {
    /// Loads the time from the data directory. An unreadable file is treated as no backup.
    pub(crate) fn load(data: &Path) -> LastBackup {
        let path = data.join(FILE);
        let at_ms = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        LastBackup { path: Mutex::new(path), at_ms: AtomicU64::new(at_ms) }
    }

    pub(crate) fn at_ms(&self) -> Option<WallTime> {
        let at_ms = self.at_ms.load(Ordering::Relaxed);
        (at_ms > 0).then_some(WallTime(at_ms))
    }

    /// Records a backup. If the write fails, the node still reports the new time until it restarts.
    pub(crate) async fn record(self: &Arc<Self>, at_ms: WallTime) -> io::Result<()> {
        self.at_ms.store(at_ms.0, Ordering::Relaxed);
        let this = Arc::clone(self);
        task::spawn_blocking(move || this.write()).await?
    }

    /// Replaces the file atomically.
    fn write(&self) -> io::Result<()> {
        let path = self.path.lock().expect("no holder panics");
        let next = path.with_extension("next");
        let mut file = File::create(&next)?;
        writeln!(file, "{}", self.at_ms.load(Ordering::Relaxed))?;
        flush::all(&file)?;
        fs::rename(next, &*path)
    }
}

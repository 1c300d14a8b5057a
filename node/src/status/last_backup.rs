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
    time::Duration,
};

use futures_util::future::join_all;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::NodeId;
use raftdeck_shared::task;
use tokio::time::sleep;
use tracing::warn;

use crate::context::NodeContext;

const FILE: &str = "last-backup";

const POLL_INTERVAL: Duration = Duration::from_secs(120);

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

    pub(crate) fn at_ms(&self) -> Option<u64> {
        let at_ms = self.at_ms.load(Ordering::Relaxed);
        (at_ms > 0).then_some(at_ms)
    }

    /// Records a backup. If the write fails, the node still reports the new time until it restarts.
    pub(crate) async fn record(self: &Arc<Self>, at_ms: u64) -> io::Result<()> {
        self.at_ms.store(at_ms, Ordering::Relaxed);
        let this = Arc::clone(self);
        task::spawn_blocking(move || this.write()).await?
    }

    /// Replaces the file atomically.
    fn write(&self) -> io::Result<()> {
        let path = self.path.lock().expect("no holder panics");
        let next = path.with_extension("next");
        let mut file = File::create(&next)?;
        writeln!(file, "{}", self.at_ms.load(Ordering::Relaxed))?;
        file.sync_all()?;
        fs::rename(next, &*path)
    }
}

/// Polls the peers for backups that this node missed. Runs until the node stops.
pub(crate) async fn follow_peers(context: Arc<NodeContext>) {
    // A node with an outdated time could raise a false alarm, so it polls immediately. A node with no time can wait.
    if context.last_backup.at_ms().is_none() {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        let mut peers: Vec<NodeId> = context.book.members().iter().map(|member| NodeId(member.node)).collect();
        peers.retain(|peer| *peer != context.node);
        let statuses = join_all(peers.into_iter().map(|peer| context.status_of(peer))).await;
        // Ignore times in the future. A fast clock could otherwise hide that backups have stopped.
        let newest =
            statuses.iter().flatten().map(|status| status.last_backup_ms).filter(|at_ms| *at_ms <= wall_ms()).max();
        if let Some(at_ms) = newest
            && at_ms > context.last_backup.at_ms().unwrap_or(0)
            && let Err(error) = context.last_backup.record(at_ms).await
        {
            warn!("cannot store the time of the last backup: {error}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

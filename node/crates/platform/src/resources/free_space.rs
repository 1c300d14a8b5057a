//! Monitors the free space on the node's data disk, and keeps a reserve so that the node can start on a full disk.
//!
//! We measure free space once a second, and after every state database or snapshot write. Below a limit, the node is
//! *low on disk space*. It reports this in its status, its log and to the leader, which may then refuse submits
//! (`group::disk_space`). It also reclaims the space of deleted jobs sooner.
//!
//! Another program can still fill the disk. A write then fails, the process exits, and the next one would be unable to
//! open its databases. To prevent this, the `reserve` file in the data directory holds some space, and is deleted when
//! starting on a full disk. The node can then rejoin its cluster, where a purge can free more space. The file is
//! recreated once there is room. A node of a demo has no reserve.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raftdeck_shared::{
    cluster::DiskSettings,
    system::flush,
    wire::{DiskSpace, MB, observation::What},
};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::time::interval;
use tracing::{info, warn};

use crate::{faults::Faults, telemetry::observer::Observer};

const RESERVE: &str = "reserve";

/// The reserve's size: enough to open both databases, follow the log, and delete jobs in batches.
const RESERVE_BYTES: u64 = 32 * MB;

const MEASURED_EVERY: Duration = Duration::from_secs(1);

/// The default low-space limit is this percentage of the disk, within the bounds below. Only new jobs and snapshots
/// make a node write more than that.
const LIMIT_PERCENT: u64 = 2;
const LIMIT_BYTES_MIN: u64 = 200 * MB;
const LIMIT_BYTES_MAX: u64 = 1000 * MB;

/// Tracks the free space on a node's disk.
#[derive(Debug)]
pub struct FreeSpace {
    directory: PathBuf,
    settings: DiskSettings,
    faults: Arc<Faults>,
    observer: Arc<Observer>,
    measured: Mutex<DiskSpace>,
    /// Set if creating the reserve failed, so that we do not keep trying.
    has_reserve_failed: AtomicBool,
}

impl FreeSpace {
    /// Creates a monitor for the disk that holds `directory`, and takes a first measurement.
    #[must_use]
    pub fn new(directory: &Path, settings: DiskSettings, faults: Arc<Faults>, observer: Arc<Observer>) -> FreeSpace {
        let space = FreeSpace {
            directory: directory.to_owned(),
            settings,
            faults,
            observer,
            measured: Mutex::default(),
            has_reserve_failed: AtomicBool::new(false),
        };
        space.measure();
        space
    }

    /// Returns the last measurement.
    #[must_use]
    pub fn last_measurement(&self) -> DiskSpace {
        *self.measured.lock().expect("no holder panics")
    }

    /// Returns the last measurement if this node is low on disk space.
    #[must_use]
    pub fn low(&self) -> Option<DiskSpace> {
        Some(self.last_measurement()).filter(DiskSpace::is_low)
    }

    /// Periodically measures the free space and maintains the reserve, until the process exits.
    pub async fn watch(self: Arc<FreeSpace>) {
        let mut clock = interval(MEASURED_EVERY);
        let mut faults = self.faults.changed();
        loop {
            tokio::select! {
                _ = clock.tick() => {}
                _ = faults.changed() => {}
            }
            let space = Arc::clone(&self);
            let measuring = tokio::task::spawn_blocking(move || {
                space.measure();
                space.ensure_reserve();
            });
            if measuring.await.is_err() {
                return; // The process is exiting.
            }
        }
    }

    /// Measures the free space now. This may block.
    pub fn measure(&self) {
        // If the directory is gone, a separate check stops the node.
        let Ok(disk) = statvfs(&self.directory) else { return };
        let limit_bytes = limit_bytes(&self.settings, disk.f_blocks * disk.f_frsize);
        let free_bytes = if self.faults.hides_free_space() { 0 } else { disk.f_bavail * disk.f_frsize };
        let now = DiskSpace { free_bytes, limit_bytes };
        let before = std::mem::replace(&mut *self.measured.lock().expect("no holder panics"), now);
        if now.is_low() == before.is_low() {
            return;
        }
        if now.is_low() {
            warn!("low on disk space: {now}. If a majority of the nodes is, submits are refused");
        } else {
            info!("no longer low on disk space: {now}");
        }
        self.observer.record(What::DiskSpace(now));
    }

    /// Creates the reserve file if it is missing and there is room for it above the limit.
    fn ensure_reserve(&self) {
        if flush::is_skipped() {
            return; // The data will be thrown away, so it needs no rescue.
        }
        let path = self.directory.join(RESERVE);
        let has_room =
            self.last_measurement().free_bytes >= self.last_measurement().limit_bytes.saturating_add(RESERVE_BYTES);
        if !has_room || self.has_reserve_failed.load(Ordering::Relaxed) || path.exists() {
            return;
        }
        if let Err(error) = make_reserve(&path) {
            warn!("no disk space is reserved for a start on a full disk: {error}");
            let _ = fs::remove_file(&path); // It may not exist.
            self.has_reserve_failed.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns the amount of free space below which the node is low on disk space.
fn limit_bytes(settings: &DiskSettings, disk_bytes: u64) -> u64 {
    let default = (disk_bytes / 100 * LIMIT_PERCENT).clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX);
    settings.free_min_mb.map_or(default, |mb| mb.saturating_mul(MB))
}

/// Returns the disk's size minus the limit and the reserve. Returns `None` if the size is unknown or below the limit.
#[must_use]
pub fn usable_bytes(directory: &Path, settings: &DiskSettings) -> Option<u64> {
    let disk = statvfs(directory).ok()?;
    let disk_bytes = disk.f_blocks * disk.f_frsize;
    Some(disk_bytes.checked_sub(limit_bytes(settings, disk_bytes))?.saturating_sub(RESERVE_BYTES))
}

fn make_reserve(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    if fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES).is_err() {
        // Not all file systems support fallocate, so write zeros instead.
        io::copy(&mut io::Read::take(io::repeat(0), RESERVE_BYTES), &mut file)?;
    }
    file.sync_all()
}

/// Returns whether the disk is full and there is a reserve to delete.
#[must_use]
pub fn can_release_reserve(directory: &Path) -> bool {
    let is_full = statvfs(directory).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < RESERVE_BYTES);
    is_full && directory.join(RESERVE).exists()
}

/// Deletes the reserve if the disk is full. Call this before opening the databases.
pub fn release_reserve(directory: &Path) {
    if can_release_reserve(directory) && fs::remove_file(directory.join(RESERVE)).is_ok() {
        warn!("the disk is full: released the reserve of {} MB", RESERVE_BYTES / MB);
    }
}

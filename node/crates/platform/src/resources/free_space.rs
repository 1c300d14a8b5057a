//! The free space of the disk with a node's data, and a reserve for a start without any.
//!
//! Each node measures its free space once a second, and after each write of a state database or a snapshot. With less than a limit it is *low on disk space*: it says so to the
//! leader, which may then refuse submits (`group::disk_space`), in its status, and in its own log. It also returns the space
//! of deleted jobs sooner.
//!
//! Another program may fill the disk all the same. Then a write fails, the process ends, and the next one could not open its
//! databases. So the file `reserve` in the data directory occupies some space, and a start without free space removes it: the
//! node can join its cluster, and a purge frees more. The file is made again when there is room.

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
    wire::{DiskSpace, MB, observation::What},
};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::time::interval;
use tracing::{info, warn};

use crate::{faults::Faults, telemetry::observer::Observer};

const RESERVE: &str = "reserve";

/// Enough to open both databases, to follow the log, and to delete jobs in steps.
const RESERVE_BYTES: u64 = 32 * MB;

const MEASURED_EVERY: Duration = Duration::from_secs(1);

/// The limit if the cluster file has none: a part of the disk, within these bounds. A node writes more than that only for
/// new jobs and for snapshots.
const LIMIT_PERCENT: u64 = 2;
const LIMIT_BYTES_MIN: u64 = 200 * MB;
const LIMIT_BYTES_MAX: u64 = 1000 * MB;

/// The free space of a node's disk.
#[derive(Debug)]
pub struct FreeSpace {
    directory: PathBuf,
    settings: DiskSettings,
    faults: Arc<Faults>,
    observer: Arc<Observer>,
    measured: Mutex<DiskSpace>,
    /// The file system does not let this process make the reserve.
    has_no_reserve: AtomicBool,
}

impl FreeSpace {
    /// Measures the disk that has this data directory.
    #[must_use]
    pub fn new(directory: &Path, settings: DiskSettings, faults: Arc<Faults>, observer: Arc<Observer>) -> FreeSpace {
        let (directory, measured, has_no_reserve) = (directory.to_owned(), Mutex::default(), AtomicBool::new(false));
        let space = FreeSpace { directory, settings, faults, observer, measured, has_no_reserve };
        space.measure();
        space
    }

    /// The space as it was measured last.
    #[must_use]
    pub fn now(&self) -> DiskSpace {
        *self.measured.lock().expect("no holder panics")
    }

    /// As [`FreeSpace::now`], if this node is low on disk space.
    #[must_use]
    pub fn low(&self) -> Option<DiskSpace> {
        Some(self.now()).filter(DiskSpace::is_low)
    }

    /// Measures the space and keeps the reserve, until the process ends.
    pub async fn watch(self: Arc<FreeSpace>) {
        let (mut clock, mut faults) = (interval(MEASURED_EVERY), self.faults.changed());
        loop {
            tokio::select! {
                _ = clock.tick() => {}
                _ = faults.changed() => {}
            }
            let space = Arc::clone(&self);
            let measuring = tokio::task::spawn_blocking(move || {
                space.measure();
                space.keep_reserve();
            });
            if measuring.await.is_err() {
                return; // The process ends.
            }
        }
    }

    /// May block.
    pub fn measure(&self) {
        // The node ends for another reason if its directory is gone.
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

    fn keep_reserve(&self) {
        let path = self.directory.join(RESERVE);
        let has_room = self.now().free_bytes >= self.now().limit_bytes.saturating_add(RESERVE_BYTES);
        if !has_room || self.has_no_reserve.load(Ordering::Relaxed) || path.exists() {
            return;
        }
        if let Err(error) = make_reserve(&path) {
            warn!("no disk space is reserved for a start on a full disk: {error}");
            let _ = fs::remove_file(&path); // It may not exist.
            self.has_no_reserve.store(true, Ordering::Relaxed);
        }
    }
}

fn limit_bytes(settings: &DiskSettings, disk_bytes: u64) -> u64 {
    let default = (disk_bytes / 100 * LIMIT_PERCENT).clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX);
    settings.free_min_mb.map_or(default, |mb| mb.saturating_mul(MB))
}

/// The size of the disk with this directory, less the limit and the reserve. `None` if it is unknown or leaves nothing.
#[must_use]
pub fn usable_bytes(directory: &Path, settings: &DiskSettings) -> Option<u64> {
    let disk = statvfs(directory).ok()?;
    let disk_bytes = disk.f_blocks * disk.f_frsize;
    Some(disk_bytes.checked_sub(limit_bytes(settings, disk_bytes))?.saturating_sub(RESERVE_BYTES))
}

fn make_reserve(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    if fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES).is_err() {
        // Not every file system can do that.
        io::copy(&mut io::Read::take(io::repeat(0), RESERVE_BYTES), &mut file)?;
    }
    file.sync_all()
}

/// Whether the disk is full and the reserve would free some of it.
#[must_use]
pub fn can_release_reserve(directory: &Path) -> bool {
    let is_full = statvfs(directory).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < RESERVE_BYTES);
    is_full && directory.join(RESERVE).exists()
}

/// Removes the reserve if the disk is full, before any other file is opened.
pub fn release_reserve(directory: &Path) {
    if can_release_reserve(directory) && fs::remove_file(directory.join(RESERVE)).is_ok() {
        warn!("the disk is full: released the reserve of {} MB", RESERVE_BYTES / MB);
    }
}

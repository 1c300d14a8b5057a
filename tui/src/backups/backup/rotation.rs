//! `backup --keep`: writes dated files to a directory, and deletes the oldest ones.
//!
//! Invariant: a backup is deleted only after a newer one is on disk, and only if its name belongs to this cluster's
//! series. We never delete the last backup taken before the cluster restarted empty, or before a group was recovered.

use std::{
    fs::{self, DirBuilder},
    io::Seek as _,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use raftdeck_raft::{NodeId, Origin};
use raftdeck_replica::storage::snapshot::backup::read_header;
use raftdeck_shared::wire::BackupHeader;
use raftdeck_text::{clock, day};
use tempfile::NamedTempFile;

use super::DRAFT_PREFIX;

/// The pattern of a file name's suffix, with zeros in place of digits. The names sort chronologically.
const SUFFIX_SHAPE: &str = "0000-00-00T000000.000Z.backup";

/// A *draft* is the temporary file of a backup in progress. If one has not been modified for this long, we assume that
/// a killed process left it behind.
const ABANDONED_AFTER: Duration = Duration::from_secs(12 * 60 * 60);

/// Creates the directory if needed, deletes abandoned drafts in it, and returns a new draft.
pub(super) fn new_draft(directory: &Path) -> anyhow::Result<NamedTempFile> {
    anyhow::ensure!(!directory.is_file(), "--keep needs a directory, but this is a file");
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    for entry in fs::read_dir(directory)?.flatten() {
        let age = entry.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
        if entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX) && age > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path()); // Failing to free space must not stop the backup.
        }
    }
    Ok(tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(directory)?)
}

/// Returns the header of each group in a backup, stopping at the first unreadable one.
fn headers_of(path: &Path) -> Vec<BackupHeader> {
    let mut headers = Vec::new();
    let Ok(mut file) = fs::File::open(path) else { return headers };
    while let Ok(header) = read_header(&mut file) {
        let has_skipped = i64::try_from(header.bytes).is_ok_and(|bytes| file.seek_relative(bytes).is_ok());
        headers.push(header);
        if !has_skipped {
            break;
        }
    }
    headers
}

/// Returns true if `next` may lack the history in `earlier`, so that we must keep `earlier`.
///
/// A backup's *origin* identifies the history that it belongs to, and contains a timestamp. Releases up to 0.4.0
/// recorded no origin. For their backups, we check whether the origin of `next` is newer than the backup.
fn starts_new_history(earlier: &BackupHeader, next: &BackupHeader) -> bool {
    let is_other_origin = match earlier.origin {
        0 => earlier.jobs > 0 && next.origin > Origin::new(0, earlier.at_ms, NodeId(0)).id,
        origin => origin != next.origin,
    };
    is_other_origin || next.index < earlier.index
}

/// The backups of one cluster in a directory.
pub(super) struct Series {
    directory: PathBuf,
    prefix: String,
    keep: usize,
}

impl Series {
    pub(super) fn new(directory: &Path, cluster_id: &str, keep: usize) -> Series {
        // The id comes from a node, so make sure it can't escape the directory.
        let name = cluster_id.replace(|c: char| c == '/' || c.is_control(), "_");
        Series { directory: directory.to_owned(), prefix: format!("{name}-"), keep }
    }

    pub(super) fn path_at(&self, at_ms: u64) -> PathBuf {
        self.directory.join(format!("{}{}T{}Z.backup", self.prefix, day(at_ms), clock(at_ms).replace(':', "")))
    }

    /// Deletes the oldest files. Always keeps the newly `written` file, even if the clock has gone backwards.
    pub(super) fn prune(&self, written: &Path) -> anyhow::Result<()> {
        let mut others = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if self.has_name(&entry.file_name().to_string_lossy()) && entry.path() != written {
                others.push(entry.path());
            }
        }
        others.sort();
        let surplus = (others.len() + 1).saturating_sub(self.keep);
        others.push(written.to_owned());
        // Compare each surplus backup with its successor, and keep it if the successor starts a new history.
        for pair in others.windows(2).take(surplus) {
            let path = &pair[0];
            if !headers_of(path)
                .iter()
                .zip(&headers_of(&pair[1]))
                .any(|(earlier, next)| starts_new_history(earlier, next))
            {
                fs::remove_file(path).with_context(|| path.display().to_string())?;
            }
        }
        Ok(())
    }

    fn has_name(&self, name: &str) -> bool {
        let suffix = name.strip_prefix(self.prefix.as_str());
        suffix.is_some_and(|suffix| suffix.replace(|c: char| c.is_ascii_digit(), "0") == SUFFIX_SHAPE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_files_of_the_same_cluster_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let series = Series::new(directory.path(), "shop", 2);
        let earlier = [1, 2, 3, 4].map(|days| series.path_at(days * 86_400_000));
        let foreign = [Series::new(directory.path(), "shop-2", 2).path_at(0), directory.path().join("shop-1.backup")];
        for path in earlier.iter().chain(&foreign) {
            fs::write(path, "").unwrap();
        }
        // The clock has gone back, so the new file has the oldest name.
        series.prune(&earlier[0]).unwrap();
        assert_eq!(earlier.map(|path| path.exists()), [true, false, false, true]);
        assert!(foreign.iter().all(|path| path.exists()));
    }

    #[test]
    fn the_last_backup_before_the_cluster_started_empty_stays() {
        let day_ms = 86_400_000;
        let bootstrapped = |at_ms| Origin::new(0, at_ms, NodeId(1)).id;
        for first_origin in [0, bootstrapped(1)] {
            let directory = tempfile::tempdir().unwrap();
            let series = Series::new(directory.path(), "shop", 2);
            let paths = [1, 2, 3, 4, 5, 6].map(|day| {
                let origin = if day <= 2 { first_origin } else { bootstrapped(2 * day_ms + 1) };
                let header =
                    BackupHeader { origin, at_ms: day * day_ms, index: day, jobs: 1, ..BackupHeader::default() };
                let path = series.path_at(header.at_ms);
                fs::write(&path, raftdeck_replica::storage::snapshot::backup::preface(&header)).unwrap();
                series.prune(&path).unwrap();
                path
            });
            assert_eq!(paths.map(|path| path.exists()), [false, true, false, false, true, true]);
        }
    }

    #[test]
    fn the_last_backup_before_the_recovery_of_any_group_stays() {
        let directory = tempfile::tempdir().unwrap();
        let series = Series::new(directory.path(), "shop", 1);
        let group = |origin| {
            let header = BackupHeader { origin, bytes: 4, ..BackupHeader::default() };
            [&raftdeck_replica::storage::snapshot::backup::preface(&header)[..], b"data"].concat()
        };
        let paths = [(1, 7), (2, 7), (3, 8), (4, 8)].map(|(at_ms, origin)| {
            let path = series.path_at(at_ms);
            fs::write(&path, [group(1), group(origin)].concat()).unwrap();
            series.prune(&path).unwrap();
            path
        });
        assert_eq!(paths.map(|path| path.exists()), [false, true, false, true]);
    }

    #[test]
    fn a_cluster_id_names_no_other_directory() {
        let path = Series::new(Path::new("backups"), "/../x", 1).path_at(0);
        assert_eq!(path, Path::new("backups/_.._x-1970-01-01T000000.000Z.backup"));
    }
}

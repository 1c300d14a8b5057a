//! `backup --keep`: dated files in a folder, of which the oldest are deleted.
//!
//! Invariant: a backup is deleted only after a newer one is on the disk, and only if its name is one that this cluster's series gives.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use raftdeck_control::text::{clock, day};
use tempfile::NamedTempFile;

use super::DRAFT_PREFIX;

/// The end of a name, with zeros for its digits. Such names sort by their time.
const SUFFIX_SHAPE: &str = "0000-00-00T000000.000Z.backup";

/// A draft that has not changed for this long was left by a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(12 * 60 * 60);

/// Creates the folder if needed, and a draft in it.
pub(super) fn new_draft(folder: &Path) -> anyhow::Result<NamedTempFile> {
    anyhow::ensure!(!folder.is_file(), "--keep needs a folder, and this is a file");
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    for entry in fs::read_dir(folder)?.flatten() {
        let age = entry.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
        if entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX) && age > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path()); // The backup matters more than the space.
        }
    }
    Ok(tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(folder)?)
}

/// The backups of one cluster in a folder.
pub(super) struct Series {
    folder: PathBuf,
    prefix: String,
    keep: usize,
}

impl Series {
    pub(super) fn new(folder: &Path, cluster_id: &str, keep: usize) -> Series {
        // The id comes from a node, and must not lead out of the folder.
        let name = cluster_id.replace(|c: char| c == '/' || c.is_control(), "_");
        Series { folder: folder.to_owned(), prefix: format!("{name}-"), keep }
    }

    pub(super) fn path_at(&self, at_ms: u64) -> PathBuf {
        self.folder.join(format!("{}{}T{}Z.backup", self.prefix, day(at_ms), clock(at_ms).replace(':', "")))
    }

    /// Deletes the oldest files. The one that was just `written` stays, even if the clock has gone back.
    pub(super) fn prune(&self, written: &Path) -> anyhow::Result<()> {
        let mut others = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if self.has_name(&entry.file_name().to_string_lossy()) && entry.path() != written {
                others.push(entry.path());
            }
        }
        others.sort();
        for path in others.iter().rev().skip(self.keep.saturating_sub(1)) {
            fs::remove_file(path).with_context(|| path.display().to_string())?;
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
        let folder = tempfile::tempdir().unwrap();
        let series = Series::new(folder.path(), "shop", 2);
        let own = [1, 2, 3, 4].map(|days| series.path_at(days * 86_400_000));
        let foreign = [Series::new(folder.path(), "shop-2", 2).path_at(0), folder.path().join("shop-1.backup")];
        for path in own.iter().chain(&foreign) {
            fs::write(path, "").unwrap();
        }
        // The clock has gone back, so the new file has the oldest name.
        series.prune(&own[0]).unwrap();
        assert_eq!(own.map(|path| path.exists()), [true, false, false, true]);
        assert!(foreign.iter().all(|path| path.exists()));
    }

    #[test]
    fn a_cluster_id_names_no_other_folder() {
        let path = Series::new(Path::new("backups"), "/../x", 1).path_at(0);
        assert_eq!(path, Path::new("backups/_.._x-1970-01-01T000000.000Z.backup"));
    }
}

//! A simulated file, which tracks both what readers see and what would survive a power failure.
//!
//! Readers see every write immediately, as they would through a page cache, but we keep the old content until the next
//! sync. A crash reverts each unsynced sector, independently, to any content it has had since that sync. The file's
//! length also reverts to any value it has had since then. This models a disk that reorders writes and tears them at
//! sector boundaries. Occasionally a write is torn within a sector too. Bytes that were not written never change, which
//! SQLite relies on ("powersafe overwrite").

use std::collections::BTreeMap;

use rand::{RngExt as _, rngs::StdRng};

/// The unit that a disk usually writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

/// Which unsynced writes survive a crash.
#[derive(Debug)]
pub enum Survivors<'a> {
    /// None of them.
    None,
    /// All of them.
    All,
    /// A random choice for each sector.
    Drawn(&'a mut StdRng),
}

/// A write since the last sync. Bytes beyond the old end of the file count as zeros.
#[derive(Clone, Debug)]
struct Change {
    offset: usize,
    len: usize,
    /// The offset of the overwritten bytes in `File::old_bytes`. `old_len` is their length.
    old_at: usize,
    old_len: usize,
}

impl Change {
    fn sectors(&self) -> std::ops::RangeInclusive<usize> {
        self.offset / SECTOR_BYTES..=(self.offset + self.len - 1) / SECTOR_BYTES
    }
}

/// The state of a sector after a crash.
#[derive(Clone, Debug, Default)]
struct Sector {
    /// The number of changes to this sector that the undo pass has not reached yet.
    changes: usize,
    /// How many of the changes reached the disk, counting from the oldest.
    surviving: usize,
    /// The fraction of the next change that also reached the disk.
    torn: f64,
}

/// A file with its unsynced changes.
#[derive(Clone, Debug)]
pub(super) struct File {
    /// The content that a reader sees.
    bytes: Vec<u8>,
    /// The writes and truncations since the last sync, in order.
    changes: Vec<Change>,
    /// The bytes that the changes overwrote, concatenated in order.
    old_bytes: Vec<u8>,
    /// Every length that the file has had since the last sync, starting with the synced length.
    lengths: Vec<usize>,
    /// Sectors that a failed sync wrongly marked as clean, each with the content that is really on disk.
    lost: BTreeMap<usize, Vec<u8>>,
}

impl File {
    /// Creates a file without unsynced changes.
    pub(super) fn new(bytes: Vec<u8>) -> File {
        let lengths = vec![bytes.len()];
        File { bytes, changes: Vec::new(), old_bytes: Vec::new(), lengths, lost: BTreeMap::new() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        if self.bytes.len() < offset {
            self.bytes.resize(offset, 0);
        }
        let overwritten = data.len().min(self.bytes.len() - offset);
        self.record_change(offset, data.len(), overwritten);
        self.bytes[offset..offset + overwritten].copy_from_slice(&data[..overwritten]);
        if overwritten < data.len() {
            self.bytes.extend_from_slice(&data[overwritten..]);
            self.lengths.push(self.bytes.len());
        }
    }

    /// Truncates the file. Growing is ignored: SQLite only does that as a size hint before it writes.
    pub(super) fn shorten(&mut self, len: usize) {
        if len < self.bytes.len() {
            let cut = self.bytes.len() - len;
            self.record_change(len, cut, cut);
            self.bytes.truncate(len);
            self.lengths.push(len);
        }
    }

    /// Records a change of `len` bytes, and keeps the first `old_len` bytes that it overwrites.
    fn record_change(&mut self, offset: usize, len: usize, old_len: usize) {
        self.changes.push(Change { offset, len, old_at: self.old_bytes.len(), old_len });
        self.old_bytes.extend_from_slice(&self.bytes[offset..offset + old_len]);
    }

    /// Makes all changes durable. A sector that a failed sync lost is only restored if it has been written again.
    pub(super) fn sync(&mut self) {
        if !self.lost.is_empty() {
            for sector in self.changes.iter().flat_map(Change::sectors) {
                self.lost.remove(&sector);
            }
        }
        self.forget_changes();
    }

    fn forget_changes(&mut self) {
        self.changes.clear();
        self.old_bytes.clear();
        self.lengths.clear();
        self.lengths.push(self.bytes.len());
    }

    /// Simulates a failed sync. Some sectors are not written, but all are marked as clean, so later syncs skip them
    /// unless they change again. Readers keep seeing the new bytes until these are evicted from the cache.
    pub(super) fn fail_sync(&mut self, mut is_lost: impl FnMut() -> bool) {
        let mut on_disk = self.clone();
        on_disk.crash(&mut Survivors::None);
        on_disk.bytes.resize(self.bytes.len().next_multiple_of(SECTOR_BYTES).max(on_disk.bytes.len()), 0);
        for sector in self.changes.iter().flat_map(Change::sectors) {
            let at = sector * SECTOR_BYTES;
            let end = (at + SECTOR_BYTES).min(on_disk.bytes.len());
            if at < end && is_lost() {
                self.lost.entry(sector).or_insert_with(|| on_disk.bytes[at..end].to_vec());
            }
        }
        self.forget_changes();
    }

    /// Evicts clean pages from the cache, which reveals the sectors lost by a failed sync.
    pub(super) fn evict(&mut self) {
        for (sector, content) in std::mem::take(&mut self.lost) {
            overwrite(&mut self.bytes, sector * SECTOR_BYTES, &content);
        }
    }

    /// Simulates a power failure, which loses some of the unsynced changes.
    pub(super) fn crash(&mut self, survivors: &mut Survivors<'_>) {
        if self.changes.is_empty() {
            self.evict();
            return;
        }
        let cached = self.bytes.len();
        let longest = self.lengths.iter().copied().max().unwrap_or(0).max(cached);
        self.bytes.resize(longest, 0);
        // Choose how many changes survive in each sector, and which length survives.
        let mut sectors = vec![Sector::default(); longest.div_ceil(SECTOR_BYTES)];
        for sector in self.changes.iter().flat_map(Change::sectors) {
            sectors[sector].changes += 1;
        }
        for sector in sectors.iter_mut().filter(|s| s.changes > 0) {
            match survivors {
                Survivors::None => {}
                Survivors::All => sector.surviving = sector.changes,
                Survivors::Drawn(rng) => {
                    sector.surviving = rng.random_range(0..=sector.changes);
                    sector.torn = if rng.random_bool(0.2) { rng.random_range(0.0..1.0) } else { 0.0 };
                }
            }
        }
        let len = match survivors {
            Survivors::None => self.lengths[0],
            Survivors::All => cached,
            Survivors::Drawn(rng) => self.lengths[rng.random_range(0..self.lengths.len())],
        };
        // A sector lost by a failed sync is no longer lost if a later write to it reached the disk.
        self.lost.retain(|number, _| sectors.get(*number).is_none_or(|s| s.surviving == 0));
        // Undo the other changes, newest first.
        for change in self.changes.iter().rev() {
            for number in change.sectors() {
                let sector = &mut sectors[number];
                sector.changes -= 1;
                if sector.changes >= sector.surviving {
                    // Only the oldest change that we undo can be torn, so that part of it stays on disk.
                    let torn_fraction = if sector.changes == sector.surviving { sector.torn } else { 0.0 };
                    undo(&mut self.bytes, change, &self.old_bytes, number, torn_fraction);
                }
            }
        }
        self.evict();
        self.bytes.truncate(len);
        self.forget_changes();
    }

    /// Flips one bit. Returns false if the byte does not exist.
    pub(super) fn flip(&mut self, byte: usize, bit: u8) -> bool {
        let Some(byte) = self.bytes.get_mut(byte) else { return false };
        *byte ^= 1 << (bit % 8);
        true
    }
}

/// Undoes a change within one sector, except for its leading `torn_fraction`, which reached the disk.
#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "below 512")]
fn undo(bytes: &mut [u8], change: &Change, old_bytes: &[u8], sector: usize, torn_fraction: f64) {
    let from = change.offset.max(sector * SECTOR_BYTES);
    let until = (change.offset + change.len).min((sector + 1) * SECTOR_BYTES);
    let from = from + ((until - from) as f64 * torn_fraction) as usize;
    // Anything beyond the old end of the file reverts to zeros.
    let old_end = (change.offset + change.old_len).clamp(from, until);
    if from < old_end {
        let old_at = change.old_at + (from - change.offset);
        bytes[from..old_end].copy_from_slice(&old_bytes[old_at..old_at + (old_end - from)]);
    }
    bytes[old_end..until].fill(0);
}

/// Overwrites existing bytes. Content beyond the end is ignored.
fn overwrite(bytes: &mut [u8], offset: usize, content: &[u8]) {
    let end = (offset + content.len()).min(bytes.len());
    if let Some(target) = bytes.get_mut(offset..end) {
        target.copy_from_slice(&content[..target.len()]);
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    /// Applies random writes and truncations. If none survive the crash, the file must be as it was at the last sync.
    #[test]
    fn a_crash_leaves_the_synced_content_or_any_mixture_of_sectors() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut mixtures = 0;
        for _ in 0..2_000 {
            let mut file = File::new(Vec::new());
            for stage in 1..4_u8 {
                for _ in 0..rng.random_range(0..6) {
                    let (at, len) = (rng.random_range(0..4_000), rng.random_range(0..2_000));
                    if rng.random_bool(0.2) { file.shorten(at) } else { file.write(at, &vec![stage; len]) }
                }
                if stage < 3 {
                    file.sync();
                }
            }
            let cached = file.bytes.clone();
            let synced = {
                let mut none = file.clone();
                none.crash(&mut Survivors::None);
                none.bytes
            };
            assert!(synced.iter().all(|byte| *byte < 3), "the last stage was not synced");
            let mut all = file.clone();
            all.crash(&mut Survivors::All);
            assert_eq!(all.bytes, cached);
            file.crash(&mut Survivors::Drawn(&mut rng));
            assert!(file.changes.is_empty());
            mixtures += usize::from(file.bytes != cached && file.bytes != synced);
        }
        assert!(mixtures > 500, "expected more than 500 mixtures, got {mixtures}");
    }

    #[test]
    fn a_failed_sync_loses_sectors_that_no_later_sync_writes() {
        let mut file = File::new(vec![1; 2_048]);
        file.write(0, &[2; 2_048]);
        file.fail_sync(|| true);
        assert_eq!(file.bytes, [2; 2_048], "a reader does not see the loss");
        file.write(512, &[3; 512]);
        file.sync();
        file.crash(&mut Survivors::All);
        let sectors = [0, 512, 1_024, 1_536].map(|at| file.bytes[at]);
        assert_eq!(sectors, [1, 3, 1, 1], "only the sector that was written again is on the disk");
    }
}

//! The *ledger* records who needs which segment, and decides which one is removed or emptied next.
//!
//! The log and each state database *claim* the segments that their rows refer to. A claim begins before the commit that
//! adds a reference, and ends after the flush that removes the last one. A segment without claims is removed.
//!
//! A few long-lived jobs can keep many segments. If too much is garbage, the emptiest segment becomes the *victim*: each
//! group moves what it still needs from there into its rows. A group's only voter moves its payloads out of all segments.
//!
//! The ledger is only in memory. A start builds it from the databases.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use raftdeck_raft::{GroupId, Index};

use super::{DIRECTORY, Place, list, name, pins};
use crate::storage::{error::StorageError, files::Files};

/// Garbage may take this fraction of the live bytes, and some whole segments on top. On a low disk, it gets less.
const GARBAGE_SHARE: u64 = 4;
const GARBAGE_SEGMENTS: u64 = 2;
const GARBAGE_SHARE_ON_LOW_DISK: u64 = 16;

/// What goes into segments. No invariant depends on this, and the simulator varies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// A shorter entry or payload is stored in its row.
    pub referred_bytes_min: usize,
    /// A batch goes to a segment if its longer entries have this many bytes together.
    pub batch_bytes_min: usize,
    /// A segment is closed once it has this size.
    pub segment_bytes: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { referred_bytes_min: 512, batch_bytes_min: 24 << 10, segment_bytes: 16 << 20 }
    }
}

/// What the ledger wants a group to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// There are segments that nobody needs.
    pub removal: bool,
    /// The group must move its log entries out of the victim.
    pub moves_entries: bool,
    /// The group must move its payloads out of a segment.
    pub moves_payloads: bool,
    /// What all groups together have in the fuller of these segments.
    pub moved_bytes: u64,
    /// Something waits for a second try: see [`Segments::retry`].
    pub has_obstacles: bool,
}

/// The disk space of a node's segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: u64,
    /// What the log and the states refer to.
    pub live_bytes: u64,
    /// The rest of the segments that are kept for databases that were set aside.
    pub set_aside_bytes: u64,
}

/// One group's view of the ledger. Clones and the views of other groups share it.
#[derive(Clone, Debug)]
pub struct Segments {
    ledger: Arc<Mutex<Ledger>>,
    group: GroupId,
}

#[derive(Debug, Default)]
struct Ledger {
    limits: Limits,
    segments: BTreeMap<u64, Segment>,
    /// The highest number so far.
    newest: u64,
    /// The segment that the log appends to.
    open: Option<u64>,
    groups: Vec<Claims>,
    pinned: Vec<Range<u64>>,
    is_disk_low: bool,
    /// These two follow from the other fields: see [`Ledger::plan`].
    has_unused: bool,
    victim: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Segment {
    /// 0 if the file is missing.
    bytes: u64,
    /// The sum of all claims. The log and a state may claim the same bytes, and each would need a copy.
    claimed_bytes: u64,
}

/// The claims of one group.
#[derive(Clone, Debug, Default)]
struct Claims {
    /// The entries whose rows refer to a segment.
    entries: BTreeMap<Index, Place>,
    /// For each segment, the bytes that the state database refers to.
    payloads: BTreeMap<u64, u64>,
    /// Whether a snapshot or a backup reads the state as it was.
    is_frozen: bool,
    /// No peer could repair the payloads, so the state must not share them with the log.
    is_only_voter: bool,
    /// The segments that this group could not leave.
    skipped: BTreeSet<u64>,
}

/// Returns what an entry adds to the claims on its segment. An empty entry must count too.
fn claimed_bytes(place: Place) -> u64 {
    u64::from(place.length).max(1)
}

impl Ledger {
    fn claim(&mut self, segment: u64, bytes: u64) {
        self.newest = self.newest.max(segment);
        self.segments.entry(segment).or_default().claimed_bytes += bytes;
    }

    fn release(&mut self, segment: u64, bytes: u64) {
        self.segments.get_mut(&segment).expect("a claimed segment is in the ledger").claimed_bytes -= bytes;
    }

    fn is_pinned(&self, segment: u64) -> bool {
        self.pinned.iter().any(|pinned| pinned.contains(&segment))
    }

    fn is_unused(&self, number: u64, segment: Segment) -> bool {
        segment.claimed_bytes == 0 && self.open != Some(number) && !self.is_pinned(number)
    }

    /// Whether emptying a segment would free it.
    fn can_be_emptied(&self, number: u64) -> bool {
        let is_held = |claims: &Claims| {
            claims.skipped.contains(&number) || (claims.is_frozen && claims.payloads.contains_key(&number))
        };
        (self.open != Some(number) || self.is_disk_low) && !self.is_pinned(number) && !self.groups.iter().any(is_held)
    }

    /// Returns the segment from which a group moves its payloads next.
    fn next_to_leave(&self, group: GroupId) -> Option<u64> {
        let claims = &self.groups[group.position()];
        let victim = self.victim.filter(|victim| claims.payloads.contains_key(victim));
        if victim.is_some() || !claims.is_only_voter || claims.is_frozen || self.is_disk_low {
            return victim;
        }
        claims.payloads.keys().copied().find(|segment| !claims.skipped.contains(segment))
    }

    /// Looks for unused segments, and chooses the victim.
    fn plan(&mut self) {
        let mut has_unused = false;
        let mut live_bytes = 0;
        let mut garbage_bytes = 0;
        let mut emptiest: Option<(u64, Segment)> = None;
        for (&number, &segment) in &self.segments {
            if self.is_unused(number, segment) {
                has_unused = true;
                continue;
            }
            live_bytes += segment.claimed_bytes.min(segment.bytes);
            if segment.claimed_bytes < segment.bytes && self.can_be_emptied(number) {
                garbage_bytes += segment.bytes - segment.claimed_bytes;
                let is_emptier = |(_, other): (u64, Segment)| {
                    segment.claimed_bytes * other.bytes < other.claimed_bytes * segment.bytes
                };
                if emptiest.is_none_or(is_emptier) {
                    emptiest = Some((number, segment));
                }
            }
        }
        let garbage_bytes_max = if self.is_disk_low {
            live_bytes / GARBAGE_SHARE_ON_LOW_DISK
        } else {
            live_bytes / GARBAGE_SHARE + GARBAGE_SEGMENTS * self.limits.segment_bytes
        };
        self.has_unused = has_unused;
        self.victim = if garbage_bytes > garbage_bytes_max { emptiest.map(|(number, _)| number) } else { None };
    }
}

/// A ledger of one group without segments.
impl Default for Segments {
    fn default() -> Segments {
        Segments::of_groups(1)
    }
}

impl Segments {
    fn of_groups(groups: usize) -> Segments {
        let ledger = Ledger { groups: vec![Claims::default(); groups], ..Ledger::default() };
        Segments { ledger: Arc::new(Mutex::new(ledger)), group: GroupId::FIRST }
    }

    /// Creates the ledger of a data directory. The log and all states must make their claims before any task runs.
    pub(crate) fn open(files: &dyn Files, groups: usize) -> Result<Segments, StorageError> {
        let segments = Segments::of_groups(groups);
        for number in list(files)? {
            let bytes = files.size(&name(number)).map_err(StorageError::io(DIRECTORY))?.unwrap_or(0);
            segments.extend_segment(number, bytes);
        }
        Ok(segments)
    }

    pub(crate) fn of_group(&self, group: GroupId) -> Segments {
        Segments { group, ..self.clone() }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no holder panics")
    }

    /// Changes the ledger, and plans again.
    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.ledger();
        let result = change(&mut ledger);
        ledger.plan();
        result
    }

    #[must_use]
    pub fn limits(&self) -> Limits {
        self.ledger().limits
    }

    pub fn set_limits(&self, limits: Limits) {
        self.change(|ledger| ledger.limits = limits);
    }

    #[must_use]
    pub fn usage(&self) -> Usage {
        let ledger = self.ledger();
        let mut usage = Usage::default();
        for (number, segment) in &ledger.segments {
            let live_bytes = segment.claimed_bytes.min(segment.bytes);
            usage.bytes += segment.bytes;
            usage.live_bytes += live_bytes;
            if ledger.is_pinned(*number) {
                usage.set_aside_bytes += segment.bytes - live_bytes;
            }
        }
        usage
    }
}

/// The side of the log.
impl Segments {
    /// Opens the next segment, and returns its number, which is above `after`.
    pub(super) fn begin_segment(&self, after: u64) -> u64 {
        self.change(|ledger| {
            ledger.newest = ledger.newest.max(after) + 1;
            ledger.open = Some(ledger.newest);
            ledger.newest
        })
    }

    /// Records a segment's size. Returns the oldest segment that the log needs, if it goes on to need this one.
    pub(super) fn extend_segment(&self, segment: u64, bytes: u64) -> u64 {
        let mut ledger = self.ledger();
        ledger.newest = ledger.newest.max(segment);
        ledger.segments.entry(segment).or_default().bytes = bytes;
        let firsts = ledger.groups.iter().filter_map(|claims| claims.entries.values().next());
        firsts.map(|place| place.segment).fold(segment, u64::min)
    }

    pub(crate) fn close_segment(&self) {
        self.change(|ledger| ledger.open = None);
    }

    /// Claims an entry's bytes. Their segment must be open or claimed, or no task may have run yet.
    pub(crate) fn claim_entry(&self, group: GroupId, index: Index, place: Place) {
        let mut ledger = self.ledger();
        ledger.claim(place.segment, claimed_bytes(place));
        let replaced = ledger.groups[group.position()].entries.insert(index, place);
        assert_eq!(replaced, None, "entry {index} is in two places");
    }

    /// Ends the claims of entries whose rows are durably gone, compacted, or have their own bytes.
    pub(crate) fn release_entries(&self, group: GroupId, indexes: Range<Index>) {
        let mut ledger = self.ledger();
        let released = Vec::from_iter(ledger.groups[group.position()].entries.extract_if(indexes, |_, _| true));
        for (_, place) in &released {
            ledger.release(place.segment, claimed_bytes(*place));
        }
        if !released.is_empty() {
            ledger.plan();
        }
    }

    /// Returns a group's entries in a segment.
    pub(crate) fn entries_in(&self, group: GroupId, segment: u64) -> Vec<Index> {
        let ledger = self.ledger();
        let entries = ledger.groups[group.position()].entries.iter();
        entries.filter(|(_, place)| place.segment == segment).map(|(index, _)| *index).collect()
    }
}

/// The side of a group's state database. Only its thread calls these.
impl Segments {
    /// Returns where an entry is, and claims its bytes until the next [`Segments::report`].
    pub(super) fn refer_to(&self, index: Index) -> Option<Place> {
        let mut ledger = self.ledger();
        let claims = &mut ledger.groups[self.group.position()];
        let place = *claims.entries.get(&index)?;
        *claims.payloads.entry(place.segment).or_default() += claimed_bytes(place);
        ledger.claim(place.segment, claimed_bytes(place));
        Some(place)
    }

    /// Replaces the claims by what the database durably refers to. A frozen database keeps its earlier segments.
    pub(crate) fn report(&self, mut payloads: BTreeMap<u64, u64>, is_frozen: bool) {
        self.change(|ledger| {
            for (segment, bytes) in std::mem::take(&mut ledger.groups[self.group.position()].payloads) {
                ledger.release(segment, bytes);
                if is_frozen {
                    payloads.entry(segment).or_insert(bytes);
                }
            }
            for (segment, bytes) in &payloads {
                ledger.claim(*segment, *bytes);
            }
            let claims = &mut ledger.groups[self.group.position()];
            claims.payloads = payloads;
            claims.is_frozen = is_frozen;
        });
    }

    pub(crate) fn has_payloads(&self) -> bool {
        !self.ledger().groups[self.group.position()].payloads.is_empty()
    }

    /// Returns how many bytes deleting the database would free in segments. The log keeps those of its entries.
    pub(crate) fn bytes_of_state_alone(&self) -> u64 {
        let ledger = self.ledger();
        let claims = &ledger.groups[self.group.position()];
        let logged: BTreeSet<u64> = claims.entries.values().map(|place| place.segment).collect();
        claims.payloads.iter().filter(|(segment, _)| !logged.contains(segment)).map(|(_, bytes)| bytes).sum()
    }

    /// Returns the segments that the database refers to, each with the number of bytes.
    #[must_use]
    pub fn payloads(&self) -> BTreeMap<u64, u64> {
        self.ledger().groups[self.group.position()].payloads.clone()
    }
}

/// The side of the scheduler and its tasks.
impl Segments {
    /// Returns this group's next work.
    #[must_use]
    pub fn wanted(&self, is_disk_low: bool) -> Wanted {
        let mut ledger = self.ledger();
        if ledger.is_disk_low != is_disk_low {
            ledger.is_disk_low = is_disk_low;
            ledger.plan();
        }
        let claims = &ledger.groups[self.group.position()];
        let has_obstacles = !claims.skipped.is_empty() || !ledger.pinned.is_empty();
        // A group's entries are in the order of their segments.
        let mut logged = claims.entries.values().map(|place| place.segment);
        let has_entries_in = |victim: u64| logged.find(|segment| *segment >= victim) == Some(victim);
        let left = ledger.next_to_leave(self.group);
        let sources = ledger.victim.iter().chain(&left);
        Wanted {
            removal: ledger.has_unused,
            moves_entries: ledger.victim.is_some_and(has_entries_in)
                || ledger.open.is_some() && ledger.open == ledger.victim,
            moves_payloads: left.is_some(),
            moved_bytes: sources.map(|segment| ledger.segments[segment].claimed_bytes).max().unwrap_or(0),
            has_obstacles,
        }
    }

    pub(crate) fn set_only_voter(&self, is_only_voter: bool) {
        self.ledger().groups[self.group.position()].is_only_voter = is_only_voter;
    }

    /// Returns the segment from which this group moves its payloads next.
    pub(crate) fn next_to_leave(&self) -> Option<u64> {
        self.ledger().next_to_leave(self.group)
    }

    pub(crate) fn victim(&self) -> Option<u64> {
        self.ledger().victim
    }

    /// Lets another segment go next, because this group cannot leave this one now.
    pub(crate) fn skip(&self, segment: u64) {
        self.change(|ledger| ledger.groups[self.group.position()].skipped.insert(segment));
    }

    /// Undoes this group's calls of [`Segments::skip`].
    pub(crate) fn retry(&self) {
        self.change(|ledger| ledger.groups[self.group.position()].skipped.clear());
    }

    /// Reads again which segments are kept for databases that were set aside.
    pub(crate) fn read_pins(&self, files: &dyn Files) -> Result<(), StorageError> {
        let groups = self.ledger().groups.len();
        let pinned = pins::read(files, groups)?;
        self.change(|ledger| ledger.pinned = pinned);
        Ok(())
    }

    /// Removes the segments that nobody needs. `files` is the whole data directory.
    pub(crate) fn remove_unused(&self, files: &dyn Files) -> Result<(), StorageError> {
        // A database is pinned before its claims end, so look at the claims first. A segment without claims gets none.
        let (unclaimed, groups) = {
            let ledger = self.ledger();
            let closed = ledger.segments.iter().filter(|(number, _)| ledger.open != Some(**number));
            let unclaimed = closed.filter(|(_, segment)| segment.claimed_bytes == 0).map(|(number, _)| *number);
            (Vec::from_iter(unclaimed), ledger.groups.len())
        };
        let pinned = pins::read(files, groups)?;
        let unused = Vec::from_iter(unclaimed.into_iter().filter(|n| !pinned.iter().any(|range| range.contains(n))));
        self.change(|ledger| {
            ledger.pinned = pinned;
            for number in &unused {
                ledger.segments.remove(number);
            }
        });
        unused.into_iter().try_for_each(|number| files.remove(&name(number))).map_err(StorageError::io(DIRECTORY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a ledger with closed segments of 100 bytes, of which the state claims these numbers of bytes.
    fn claimed(bytes: &[u64]) -> Segments {
        let segments = Segments::of_groups(2);
        segments.set_limits(Limits { segment_bytes: 100, ..Limits::default() });
        for number in 1..=bytes.len() as u64 {
            segments.extend_segment(number, 100);
        }
        segments.report((1..).zip(bytes.iter().copied()).collect(), false);
        segments
    }

    #[test]
    fn the_emptiest_segment_is_the_victim_once_garbage_exceeds_its_share() {
        let segments = claimed(&[20, 10, 30, 100]);
        assert_eq!(segments.victim(), None, "240 bytes are a quarter of the live ones and two segments");
        let segments = claimed(&[20, 9, 30, 100]);
        assert_eq!(segments.victim(), Some(2));
        assert_eq!(segments.wanted(false), Wanted { moves_payloads: true, moved_bytes: 9, ..Wanted::default() });
        assert!(!segments.of_group(GroupId(2)).wanted(false).moves_payloads);
    }

    #[test]
    fn a_low_disk_also_empties_the_open_segment() {
        let segments = claimed(&[]);
        segments.extend_segment(segments.begin_segment(0), 50);
        assert_eq!(segments.wanted(false), Wanted::default());
        assert!(segments.wanted(true).moves_entries);
        segments.close_segment();
        assert_eq!(segments.wanted(true), Wanted { removal: true, ..Wanted::default() });
    }

    #[test]
    fn a_segment_that_cannot_be_emptied_does_not_hold_up_the_others() {
        let segments = claimed(&[5, 1, 6, 7]);
        segments.skip(2);
        assert_eq!(segments.victim(), Some(1));
        segments.retry();
        assert_eq!(segments.victim(), Some(2));
    }

    #[test]
    fn the_only_voter_leaves_every_segment_that_it_can_unless_the_disk_is_low() {
        let segments = claimed(&[100, 100]);
        assert_eq!(segments.next_to_leave(), None);
        segments.set_only_voter(true);
        assert_eq!(segments.wanted(true), Wanted::default());
        assert_eq!(segments.wanted(false), Wanted { moves_payloads: true, moved_bytes: 100, ..Wanted::default() });
        segments.skip(1);
        assert_eq!(segments.next_to_leave(), Some(2));
    }

    #[test]
    fn a_frozen_database_keeps_its_segments() {
        let segments = claimed(&[1, 1, 1, 1]);
        segments.report(BTreeMap::new(), true);
        assert_eq!(segments.wanted(false), Wanted::default());
        segments.report(BTreeMap::new(), false);
        assert!(segments.wanted(false).removal);
    }
}

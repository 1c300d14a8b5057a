//! Varies what a node writes to segments, and checks the rules of segments after its tasks.
//!
//! Each node draws its own limits. The usual comparison of state hashes and replies therefore also shows that neither
//! depends on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use raftdeck_raft::{HardState, Index};
use raftdeck_replica::storage::{
    self, Files as _, STATE, StateStore,
    segments::{self, Limits},
    snapshot::sealed,
    tasks::{Done, FileDone, LogDone, StateDone},
};
use raftdeck_state_machine::Feature;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};
use tokio_rusqlite::rusqlite::{self, Connection};

use super::{
    CHUNK_BYTES, Disk,
    vfs::{Drive, Survivors},
};
use crate::violation::Violation;

/// A simulated power cut opens a whole copy of the disk, so each disk gets only a few, at random moments.
const POWER_CUTS_MAX: u32 = 6;
const POWER_CUTS_PER_APPEND: f64 = 0.02;
const POWER_CUTS_PER_REMOVAL: f64 = 0.1;

/// What the checks remember of a disk.
#[derive(Debug)]
pub(super) struct SegmentChecks {
    rng: StdRng,
    pub(super) limits: Limits,
    power_cuts: u32,
    /// The last term and vote that were written.
    pub(super) hard: Option<HardState>,
    /// The segments before the last task.
    before: BTreeSet<u64>,
    /// How often each situation was checked.
    pub(super) reached: BTreeMap<&'static str, u64>,
}

impl SegmentChecks {
    /// Draws the limits, unless `segment_bytes` is `None`. A node uses segments never, always, or for some batches.
    pub(super) fn new(seed: u64, segment_bytes: Option<RangeInclusive<u64>>) -> SegmentChecks {
        let mut rng = StdRng::seed_from_u64(seed.rotate_left(24));
        let limits = segment_bytes.map_or_else(Limits::default, |segment_bytes| {
            let (referred_bytes_min, batch_bytes_min) = match rng.random_range(0..5) {
                0 => (512, usize::MAX),
                1 | 2 => (1, 1),
                _ => (rng.random_range(30..600), rng.random_range(1..1_000)),
            };
            Limits { referred_bytes_min, batch_bytes_min, segment_bytes: rng.random_range(segment_bytes) }
        });
        SegmentChecks { rng, limits, power_cuts: 0, hard: None, before: BTreeSet::new(), reached: BTreeMap::new() }
    }

    fn draws_power_cut(&mut self, probability: f64) -> bool {
        let is_drawn = self.power_cuts < POWER_CUTS_MAX && self.rng.random_bool(probability);
        self.power_cuts += u32::from(is_drawn);
        is_drawn
    }

    fn reach(&mut self, situation: &'static str) {
        *self.reached.entry(situation).or_default() += 1;
    }
}

fn require(holds: bool, invariant: &'static str, evidence: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::Feature { invariant, evidence: evidence() }) }
}

/// Returns the segment, the offset and the length in a row of `payloads`, if it is a reference.
pub(super) fn place_in(row: &[u8]) -> Option<(u64, u64, u64)> {
    let [0xC4, _, place @ ..] = row else { return None };
    let number = |at: usize| Some(u64::from_le_bytes(*place.get(at..)?.first_chunk()?));
    Some((number(0)?, number(8)?, number(16)? & u64::from(u32::MAX)))
}

/// Counts the bytes that a database refers to in each segment, from the references themselves.
fn recount(conn: &Connection) -> rusqlite::Result<BTreeMap<u64, u64>> {
    let mut counted = BTreeMap::new();
    let mut select = conn.prepare("select bytes from payloads where length(bytes) < 32")?;
    for row in select.query_map([], |row| row.get::<_, Vec<u8>>(0))? {
        if let Some((segment, _, length)) = place_in(&row?) {
            *counted.entry(segment).or_default() += length;
        }
    }
    Ok(counted)
}

/// Like [`recount`], for a database on a drive. Returns nothing if it cannot be read.
pub(crate) fn referred_by(drive: &Drive, database: &str) -> BTreeMap<u64, u64> {
    let copy = drive.fork();
    copy.reopen();
    copy.limit(None);
    copy.connect(database).and_then(|conn| recount(&conn)).unwrap_or_default()
}

/// Returns the names of the segments that are kept for files that were set aside.
pub(crate) fn pinned(drive: &Drive) -> BTreeSet<String> {
    let copy = drive.fork();
    copy.reopen();
    let ranges = segments::pins::read(&copy, 1).unwrap_or_default();
    let all = segments::list(&copy).unwrap_or_default().into_iter();
    all.filter(|segment| ranges.iter().any(|range| range.contains(segment))).map(segments::name).collect()
}

/// Deletes a segment of a node that is down, or gives it the content of another one.
pub(crate) fn lose(drive: &Drive, name: &str, rng: &mut StdRng) {
    let mut image = drive.save();
    image.remove(name);
    let others = image.iter().filter(|(other, _)| other.starts_with(segments::DIRECTORY));
    if let Some((_, foreign)) = others.choose(rng)
        && rng.random_bool(0.5)
    {
        image.insert(name.to_owned(), foreign.clone());
    }
    drive.restore(&image);
}

impl Disk {
    fn segments_on_disk(&self) -> BTreeSet<u64> {
        segments::list(&self.drive).unwrap_or_default().into_iter().collect()
    }

    /// Call this before a task that may remove segments.
    pub(super) fn note_segments(&mut self) {
        self.segment_checks.before = self.segments_on_disk();
    }

    /// Checks the disk after a task. `is_settled` means that the log and the state database belong together, which
    /// they do not while either is being replaced.
    pub(crate) fn check_segments(&mut self, done: &Done, is_settled: bool) -> Result<(), Violation> {
        let Some(open) = &self.open else { return Ok(()) };
        if self.drive.is_dead() || open.state.segments.usage().bytes == 0 && self.segment_checks.before.is_empty() {
            return Ok(());
        }
        let is_sound = !self.is_corrupted.get();
        match done {
            Done::Log(LogDone::Appended(_) | LogDone::Moved)
                if is_sound && is_settled && self.segment_checks.draws_power_cut(POWER_CUTS_PER_APPEND) =>
            {
                self.check_power_cut()?;
            }
            Done::File(FileDone::SegmentsRemoved) if self.segments_on_disk() != self.segment_checks.before => {
                self.segment_checks.reach("segment-removed");
                self.check_set_aside_state()?;
                if is_sound {
                    self.check_frozen_state()?;
                }
                if is_sound && is_settled && self.segment_checks.draws_power_cut(POWER_CUTS_PER_REMOVAL) {
                    self.check_power_cut()?;
                }
            }
            Done::File(FileDone::Sealed(sealed)) if is_sound => {
                let frozen = self.drive.connect_frozen(STATE).ok().and_then(|conn| recount(&conn).ok());
                let referred: u64 = frozen.unwrap_or_default().values().sum();
                let expected = self.drive.file_bytes(STATE).unwrap_or(0) as u64 + referred;
                require(sealed.bytes == expected, "a snapshot has only the payloads of its jobs", || {
                    format!("it has {} bytes, expected {expected}", sealed.bytes)
                })?;
                if referred > 0 {
                    self.segment_checks.reach("snapshot-with-trailer");
                }
            }
            Done::State(StateDone::Installed | StateDone::Rewritten) => self.check_self_contained()?,
            Done::State(StateDone::Written { changes: Some(changes), .. }) => {
                let may_refer = changes.records.format.has(Feature::PayloadsInSegments);
                let referred = open.state.segments.payloads();
                require(may_refer || referred.is_empty(), "a state refers to segments only in its log format", || {
                    format!("in format {:?}, it refers to {referred:?}", changes.records.format)
                })?;
            }
            Done::State(StateDone::Moved(_)) => self.segment_checks.reach("payloads-moved"),
            _ => {}
        }
        Ok(())
    }

    /// Checks that a power cut now would keep exactly the written entries, term and vote, and every payload.
    fn check_power_cut(&mut self) -> Result<(), Violation> {
        self.segment_checks.reach("power-cut-beside-segments");
        let copy = self.drive.fork();
        copy.crash(Survivors::None);
        copy.reopen();
        copy.limit(None);
        let broken = |invariant| move |error| Violation::Feature { invariant, evidence: format!("{error}") };
        let opened = storage::open(&copy, &self.identity).map_err(broken("a node starts after a power cut"))?;
        let found = &opened.found;
        let end = found.entries.last().map_or(found.start.index, |last| last.index);
        let has_written_entries = found.entries.iter().all(|entry| self.log_terms.has(entry.index, entry.term));
        // A snapshot may have been installed, and not have reached the log yet.
        if Index(opened.machine.applied()) <= self.log_terms.end() && found.start.index <= self.log_terms.start.0 {
            require(end == self.log_terms.end() && has_written_entries, "a power cut keeps the written log", || {
                format!("it ends at {end}, expected {}", self.log_terms.end())
            })?;
            let written = self.segment_checks.hard.unwrap_or(found.hard);
            require(found.hard == written, "a power cut keeps term and vote", || {
                format!("{:?}, expected {written:?}", found.hard)
            })?;
        }
        StateStore::check_all(&opened.state).map_err(broken("every reference leads to flushed bytes"))
    }

    /// Checks that a frozen state database can still be sent.
    fn check_frozen_state(&mut self) -> Result<(), Violation> {
        let is_frozen = |conn: &Connection, _: &StateStore| {
            conn.pragma_query_value(None, "wal_autocheckpoint", |row| row.get::<_, i64>(0)) == Ok(0)
        };
        if self.read_state(is_frozen) != Some(true) {
            return Ok(());
        }
        self.segment_checks.reach("segment-removed-in-freeze");
        match sealed::seal(&self.drive, STATE, CHUNK_BYTES) {
            Err(error) if error.is_corruption() => {
                Err(Violation::Feature { invariant: "a freeze keeps its segments", evidence: error.to_string() })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the last task removed no segment of a state database that was set aside.
    fn check_set_aside_state(&mut self) -> Result<(), Violation> {
        let name = format!("{STATE}.damaged");
        if self.drive.file_bytes(&name).is_none() {
            return Ok(());
        }
        let referred = referred_by(&self.drive, &name);
        let now = self.segments_on_disk();
        let removed = Vec::from_iter(self.segment_checks.before.difference(&now));
        require(
            !removed.iter().any(|gone| referred.contains_key(gone)),
            "a file that is set aside keeps its segments",
            || format!("{removed:?} were removed, and it refers to {referred:?}"),
        )
    }

    fn check_self_contained(&self) -> Result<(), Violation> {
        let referred = self.read_state(|conn, _| recount(conn).unwrap_or_default()).unwrap_or_default();
        require(referred.is_empty(), "an installed database refers to no segment", || format!("{referred:?}"))
    }

    /// Checks the counts and the garbage of a node that has been at rest for a while.
    pub(crate) fn check_settled_segments(&self) -> Result<(), Violation> {
        if self.is_corrupted.get() || self.drive.is_dead() {
            return Ok(());
        }
        let Some(open) = &self.open else { return Ok(()) };
        let claimed = open.state.segments.payloads();
        let counted = recount(&open.state_conn).unwrap_or_default();
        require(claimed == counted, "the counts of segments equal a recount", || format!("{claimed:?}, {counted:?}"))?;
        let size = |segment| self.drive.file_bytes(&segments::name(segment)).unwrap_or(0) as u64;
        let sizes = Vec::from_iter(self.segments_on_disk().into_iter().map(size));
        let bytes: u64 = sizes.iter().sum();
        let segment_bytes = sizes.into_iter().fold(self.segment_checks.limits.segment_bytes, u64::max);
        let usage = open.state.segments.usage();
        let bytes_max = usage.live_bytes + usage.live_bytes / 4 + usage.set_aside_bytes + 4 * segment_bytes;
        require(bytes == usage.bytes && bytes <= bytes_max, "segments hold little garbage", || {
            format!("{bytes} bytes in segments of {segment_bytes}: {usage:?}")
        })
    }

    pub(crate) fn reached(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.segment_checks.reached.iter().map(|(situation, times)| (*situation, *times))
    }
}

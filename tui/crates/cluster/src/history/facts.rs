//! The console's history, which lets the user go back to any earlier moment. It stores every *fact* (a node's report or
//! an operator's action) that was applied to the [`World`], our model of the cluster. It also stores periodic copies of
//! the world, called *checkpoints*.
//!
//! Facts are ordered by their hybrid logical clock rather than by arrival, because one node's stream is always a little
//! ahead of another's. Each fact has a [`Moment`]. For an *observation* (a single event on a node, such as a vote),
//! this comes from the node's timestamp. Other facts are placed right after everything that was known when they
//! arrived. The world at a past moment is the result of exactly the facts up to that moment.
//!
//! To show a moment, we take the last checkpoint before it and replay the facts from there. A running cluster's history
//! is bounded. When it is full, we *thin* it by dropping the least important facts. Old facts expire in *segments*,
//! each of which runs from one checkpoint to the next. A recording's history is kept in full.
//!
//! Invariants:
//! - past worlds are built by the same function as the live world. A fact that arrives late is also applied to the
//!   checkpoints after it;
//! - there is always a checkpoint at or before the first record, so every retained position can be shown.

use std::collections::VecDeque;

use raftdeck_shared::wire::observation::What;

use super::{
    significance::{Significance, significance_of},
    thinning::{self, AROUND_SHOWN_MS, Candidate},
};
use crate::world::{
    NODES_MAX, World,
    clock::Clock,
    events::Stamp,
    fact::{Fact, NodeMsg, Record, Time},
    messages::traffic,
};

/// How far back the history of a running cluster goes.
pub const KEPT_MS: u64 = 600_000;

/// Maximum size of a running cluster's history, as estimated by [`estimated_bytes`].
const LIVE_BYTES_MAX: usize = 24 << 20;

/// Maximum size of a simulation's history. This is larger, because more happens in a simulation.
const SIMULATED_BYTES_MAX: usize = 96 << 20;

/// The number of facts between checkpoints. This bounds how many facts a step back has to replay.
const CHECKPOINT_EVERY: u64 = 8192;

/// Maximum number of checkpoints in the thinned part of a history.
const THINNED_CHECKPOINTS: u64 = 6;

/// Maximum number of checkpoints for a recording. A long recording has them further apart.
const CHECKPOINTS_MAX: u64 = 48;

/// A fault is reported by its command and by both ends of its link. Reports within this time count as one.
const SAME_FAULT_MS: u64 = 250;

/// A position in hybrid time. Facts with the same stamp are ordered by arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    stamp: Stamp,
    /// The number of facts that had arrived, including this one.
    arrivals: u64,
}

impl Moment {
    pub fn at_ms(self) -> u64 {
        self.stamp.at_ms
    }

    /// Converts the moment to run time and Unix time, using `arrived_at`, the time at which its fact arrived.
    fn time(self, arrived_at: Time) -> Time {
        let at_ms = self.at_ms();
        Time { run_ms: arrived_at.run_ms.saturating_add(at_ms).saturating_sub(arrived_at.unix_ms), unix_ms: at_ms }
    }
}

/// A record in the history, with its place in time and its significance.
#[derive(Clone, Debug)]
struct StoredRecord {
    moment: Moment,
    /// The time at which a past world applies this record. Never later than the next record's.
    applied_at: Time,
    record: Record,
    significance: Significance,
}

impl StoredRecord {
    fn time(&self) -> Time {
        self.moment.time(self.record.at)
    }
}

#[derive(Clone, Debug)]
pub struct History {
    /// Position of the oldest record.
    pub(super) first: u64,
    records: VecDeque<StoredRecord>,
    /// Each checkpoint is the world just before the record at that position. The first is at or before `first`.
    checkpoints: VecDeque<(u64, World)>,
    checkpoint_every: u64,
    bytes: usize,
    bytes_since_checkpoint: usize,
    /// The Unix time of the moment on screen. The facts around it do not expire, and are thinned last.
    pub shown_ms: Option<u64>,
    /// The age and size limits, beyond which the oldest records are dropped.
    max_ms: u64,
    max_bytes: usize,
    /// The number of broken invariants seen so far.
    broken: usize,
    /// When a fault last began or ended.
    fault_run_ms: Option<u64>,
    pub(super) arrivals: u64,
    newest: Stamp,
    /// When each node became known. We place its older observations at that moment, because it has no row before then.
    members: Vec<Stamp>,
    /// The latest known clock settings. Nodes report a setting slightly late, so we use these for past worlds too.
    pub(super) clock: Clock,
}

impl Default for History {
    fn default() -> History {
        History::of_live(World::default())
    }
}

impl History {
    pub fn of_live(world: World) -> History {
        History::new(world, KEPT_MS, LIVE_BYTES_MAX)
    }

    pub fn of_simulation(world: World) -> History {
        History::new(world, u64::MAX, SIMULATED_BYTES_MAX)
    }

    /// Builds a recording's history. Also returns the world at the end of the recording.
    pub fn of_records(records: impl ExactSizeIterator<Item = Record>) -> (History, World) {
        let mut world = World::default();
        let mut history = History::new(world.clone(), u64::MAX, usize::MAX);
        history.checkpoint_every = CHECKPOINT_EVERY.max(records.len() as u64 / CHECKPOINTS_MAX);
        for record in records {
            world.apply(record.at, &record.fact);
            history.push(record, &world);
        }
        (history, world)
    }

    fn new(world: World, max_ms: u64, max_bytes: usize) -> History {
        History {
            first: 0,
            records: VecDeque::new(),
            checkpoints: VecDeque::from([(0, world)]),
            checkpoint_every: CHECKPOINT_EVERY,
            bytes: 0,
            bytes_since_checkpoint: 0,
            shown_ms: None,
            max_ms,
            max_bytes,
            broken: 0,
            fault_run_ms: None,
            arrivals: 0,
            newest: Stamp::default(),
            members: Vec::new(),
            clock: Clock::default(),
        }
    }

    /// Returns the position after the newest record.
    pub fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    /// Returns the times of the oldest and the newest record.
    pub fn span(&self) -> Option<(Time, Time)> {
        Some((self.records.front()?.time(), self.records.back()?.time()))
    }

    /// Adds a record and returns its moment. `after` is the live world, with the record already applied.
    pub fn push(&mut self, record: Record, after: &World) -> Moment {
        let bytes = estimated_bytes(&record.fact);
        self.bytes += bytes;
        self.bytes_since_checkpoint += bytes;
        let now_ms = record.at.run_ms;
        let broken = after.checks.broken.len();
        let mut significance = if broken > self.broken { Significance::Broken } else { significance_of(&record.fact) };
        if significance == Significance::TurningPoint {
            let is_repeat = self.note_fault_report(&record);
            if is_repeat {
                significance = Significance::Event;
            }
        }
        self.broken = broken;
        self.clock.clone_from(&after.clock);
        let moment = self.moment(&record);
        // Use a binary search: a node that was unreachable for a minute reports that whole minute at once, and each of
        // those facts belongs some ten thousand records back.
        let index = self.records.partition_point(|stored| stored.moment <= moment);
        let position = self.first + index as u64;
        // Apply the record at its arrival time or its own timestamp, whichever is earlier. Cap that at the next
        // record's time, so that time never runs backwards during a replay.
        let next = self.records.get(index).map(|next| next.applied_at);
        let times = [Some(record.at), Some(moment.time(record.at)), next].into_iter().flatten();
        let applied_at = times.min_by_key(|time| time.run_ms).unwrap_or(record.at);
        // If the record arrived late, the checkpoints after it do not include it yet.
        for (at, world) in self.checkpoints.iter_mut().rev().take_while(|(at, _)| *at > position) {
            *at += 1;
            world.apply(applied_at, &record.fact);
        }
        self.records.insert(index, StoredRecord { moment, applied_at, record, significance });
        // We can only drop records up to a checkpoint. Add one early if large facts are filling up the history.
        let is_filling = self.bytes_since_checkpoint > self.max_bytes / 6;
        if is_filling || self.end() >= self.checkpoints.back().map_or(0, |(at, _)| *at) + self.checkpoint_every {
            self.checkpoints.push_back((self.end(), after.clone()));
            self.bytes_since_checkpoint = 0;
        }
        let is_full = self.bytes > self.max_bytes;
        if is_full {
            self.thin();
        }
        self.drop_old(now_ms, if is_full { self.thinned_bytes() } else { self.max_bytes });
        moment
    }

    /// Returns the size to which we shrink a full history. The headroom avoids thinning again on every new fact.
    fn thinned_bytes(&self) -> usize {
        self.max_bytes / 4 * 3
    }

    /// Drops the least valuable facts. The newest segments are not thinned and keep their positions, because a
    /// recording or a simulation's search may not have processed them yet.
    fn thin(&mut self) {
        let Some(&(unthinned_from, _)) = self.checkpoints.iter().nth_back(1) else { return };
        let older = self.records.range(..(unthinned_from - self.first) as usize);
        let candidates = Vec::from_iter(older.map(|StoredRecord { moment, record, significance, .. }| Candidate {
            at_ms: moment.at_ms(),
            fact: &record.fact,
            significance: *significance,
            bytes: estimated_bytes(&record.fact),
        }));
        let is_dropped = thinning::choose(&candidates, self.shown_ms, self.bytes - self.thinned_bytes());
        // Shift the positions of the older records forward over the gaps, so that newer records keep their positions.
        let first = self.first;
        let dropped_from = |position: u64| {
            is_dropped.iter().skip((position - first) as usize).filter(|dropped| **dropped).count() as u64
        };
        self.first += dropped_from(first);
        for (position, _) in &mut self.checkpoints {
            *position += dropped_from(*position);
        }
        let mut is_dropped = is_dropped.into_iter();
        self.records.retain(|_| is_dropped.next() != Some(true));
        self.bytes = self.records.iter().map(|stored| estimated_bytes(&stored.record.fact)).sum();

        // A checkpoint takes as much memory as thousands of facts, so merge segments that have become short.
        let segment_len_min = self.records.len() as u64 / THINNED_CHECKPOINTS;
        let mut next_from = 0;
        self.checkpoints.retain(|(position, _)| {
            let stays = *position >= next_from.min(unthinned_from);
            if stays {
                next_from = position + segment_len_min;
            }
            stays
        });
    }

    /// Remembers when a fault was last reported. Returns true if this record only repeats a recent report.
    fn note_fault_report(&mut self, record: &Record) -> bool {
        let is_observed = match &record.fact {
            Fact::Did { .. } => false,
            Fact::Node(_, NodeMsg::Observed(o))
                if matches!(o.what, Some(What::FaultStarted(_) | What::FaultEnded(_))) =>
            {
                true
            }
            _ => return false,
        };
        let before = self.fault_run_ms.replace(record.at.run_ms);
        is_observed && before.is_some_and(|before| record.at.run_ms.saturating_sub(before) <= SAME_FAULT_MS)
    }

    /// Drops the oldest segment between checkpoints, until the history fits and has no expired segment at its start.
    fn drop_old(&mut self, now_ms: u64, max_bytes: usize) {
        while let Some(upto) = self.checkpoints.get(1).map(|(at, _)| *at) {
            let has_expired = self.at(upto.saturating_sub(1)).is_none_or(|newest| {
                let is_before_shown = |shown_ms| newest.moment.at_ms().saturating_add(AROUND_SHOWN_MS) < shown_ms;
                now_ms.saturating_sub(newest.applied_at.run_ms) > self.max_ms
                    && self.shown_ms.is_none_or(is_before_shown)
            });
            if self.bytes <= max_bytes && !has_expired {
                return;
            }
            self.checkpoints.pop_front();
            for dropped in self.records.drain(..(upto - self.first) as usize) {
                self.bytes -= estimated_bytes(&dropped.record.fact);
            }
            self.first = upto;
        }
    }

    /// Assigns a moment to a fact that has just arrived.
    fn moment(&mut self, record: &Record) -> Moment {
        // Tick our own hybrid clock, so that `now` is later than every fact so far.
        let Stamp { at_ms, logical, .. } = self.newest;
        let now = match record.at.unix_ms {
            unix_ms if unix_ms > at_ms => Stamp { at_ms: unix_ms, ..Stamp::default() },
            _ => Stamp { at_ms, logical: logical.saturating_add(1), ..Stamp::default() },
        };
        let stamp = match &record.fact {
            Fact::Node(slot, NodeMsg::Observed(o)) => {
                Stamp::of(o).max(self.members.get(slot.0).copied().unwrap_or_default())
            }
            Fact::Node(slot, NodeMsg::Sent(message)) => {
                traffic::stamp(message).max(self.members.get(slot.0).copied().unwrap_or_default())
            }
            _ => now,
        };
        if matches!(record.fact, Fact::Member { .. }) && self.members.len() < NODES_MAX {
            self.members.push(now);
        }
        if matches!(record.fact, Fact::Group(_)) {
            self.members.fill(now); // Before this moment, a world would ignore the group's observations.
        }
        self.newest = self.newest.max(stamp);
        self.arrivals += 1;
        Moment { stamp, arrivals: self.arrivals }
    }

    /// Rebuilds the world as it was after applying the records before `position`.
    pub fn world_at(&self, position: u64) -> World {
        let position = position.clamp(self.first, self.end());
        let checkpoint = self.checkpoints.iter().rev().find(|(at, _)| *at <= position).unwrap_or(&self.checkpoints[0]);
        let mut world = checkpoint.1.clone();
        self.forward(&mut world, checkpoint.0, position);
        world
    }

    /// Advances a world by applying the records between two positions.
    pub fn forward(&self, world: &mut World, from: u64, to: u64) {
        for position in from.max(self.first)..to.min(self.end()) {
            let StoredRecord { applied_at, record, .. } = &self.records[(position - self.first) as usize];
            world.apply(*applied_at, &record.fact);
        }
    }

    /// Returns the position after all records up to a moment.
    pub fn position(&self, upto: Moment) -> u64 {
        self.first + self.records.partition_point(|stored| stored.moment <= upto) as u64
    }

    /// Returns the hybrid time at the end of the millisecond `run_ms`.
    pub fn moment_at(&self, run_ms: u64) -> Moment {
        // Use the preceding record to convert from run time to Unix time.
        let at = self.records.partition_point(|stored| stored.time().run_ms <= run_ms);
        let Some(near) = self.records.get(at.saturating_sub(1)) else { return Moment::default() };
        let Time { run_ms: near_ms, unix_ms } = near.time();
        let at_ms = unix_ms.saturating_add(run_ms).saturating_sub(near_ms);
        Moment { stamp: Stamp { at_ms, logical: u32::MAX, node: u64::MAX, seq: u64::MAX }, arrivals: u64::MAX }
    }

    /// Finds the first matching record at or after `position`. With `backwards`, finds the last one before `position`.
    pub fn find(&self, position: u64, backwards: bool, matches: impl Fn(&Fact, Significance) -> bool) -> Option<u64> {
        let at = usize::try_from(position.clamp(self.first, self.end()) - self.first).ok()?;
        let matches = |at: &usize| matches(&self.records[*at].record.fact, self.records[*at].significance);
        let found = if backwards { (0..at).rev().find(matches) } else { (at..self.records.len()).find(matches) };
        found.map(|at| self.first + at as u64)
    }

    fn at(&self, position: u64) -> Option<&StoredRecord> {
        self.records.get(usize::try_from(position.checked_sub(self.first)?).ok()?)
    }

    pub(super) fn fact(&self, position: u64) -> Option<(&Fact, Significance)> {
        self.at(position).map(|stored| (&stored.record.fact, stored.significance))
    }

    pub fn time_and_moment(&self, position: u64) -> Option<(Time, Moment)> {
        self.at(position).map(|stored| (stored.time(), stored.moment))
    }

    /// Returns the records that arrived after the first `arrivals` records, in order of arrival.
    pub fn since(&self, arrivals: u64) -> Vec<&Record> {
        let new = usize::try_from(self.arrivals - arrivals).unwrap_or(usize::MAX);
        // New facts are near the end of the history, so this ends early.
        let mut found: Vec<&StoredRecord> =
            self.records.iter().rev().filter(|stored| stored.moment.arrivals > arrivals).take(new).collect();
        found.sort_by_key(|stored| stored.moment.arrivals);
        found.into_iter().map(|stored| &stored.record).collect()
    }

    /// Converts a time of day, in milliseconds since midnight, to the run time of its latest occurrence in the history.
    pub fn run_ms_of_day(&self, of_day_ms: u64) -> Option<u64> {
        const DAY_MS: u64 = 86_400_000;
        let (first, last) = self.span()?;
        // How long before the newest record the clock last showed that time of day.
        let ago_ms = (last.unix_ms % DAY_MS + DAY_MS - of_day_ms % DAY_MS) % DAY_MS;
        let at = last.run_ms.checked_sub(ago_ms)?;
        (at >= first.run_ms).then_some(at)
    }
}

fn estimated_bytes(fact: &Fact) -> usize {
    // The ring buffer doubles when it grows, so it may be half empty.
    2 * size_of::<StoredRecord>()
        + match fact {
            Fact::Node(_, NodeMsg::Snapshot(status) | NodeMsg::Status(status)) => status.weight(),
            // Add an allowance for the reference counts, the boot id and a short list.
            Fact::Node(_, NodeMsg::Observed(o) | NodeMsg::Earlier(o)) => size_of_val(&**o) + 96,
            Fact::Journal(page) => {
                let groups = page.records.iter().flat_map(|record| &record.figures).flat_map(|sample| &sample.groups);
                size_of_val(&page.records[..]) + groups.map(|group| 64 * (1 + group.queues.len())).sum::<usize>()
            }
            Fact::Jobs(page) => 400 * page.jobs.len(),
            Fact::Job(job) => 1_000 + 120 * job.history.len(),
            Fact::Keys(_, Some(Ok(summary))) => {
                200 * (1 + summary.locks.len() + summary.keys.len() + summary.leases.len() + summary.watches.len())
            }
            _ => 60,
        }
}

#[cfg(test)]
mod tests {
    use raftdeck_scenario::action::ActionKind;
    use raftdeck_text::tone::Tone;

    use super::*;

    fn record(run_ms: u64, by_operator: bool) -> Record {
        let text = format!("at {run_ms}");
        let fact =
            if by_operator { Fact::Did { text, action: ActionKind::Request } } else { Fact::Own(Tone::Plain, text) };
        Record { at: Time { run_ms, unix_ms: 86_400_000 * 9 + run_ms }, fact }
    }

    fn texts(world: &World) -> Vec<String> {
        world.filtered_events(true, None).into_iter().map(|l| l.text).collect()
    }

    #[test]
    fn history_restores_the_state_at_any_position() {
        let mut world = World::default();
        let mut history = History { checkpoint_every: 4, ..History::of_live(world.clone()) };
        let mut live = vec![texts(&world)];
        for at in 0..23 {
            let record = record(at * 10, false);
            world.apply(record.at, &record.fact);
            history.push(record, &world);
            live.push(texts(&world));
        }
        for (position, then) in live.iter().enumerate() {
            assert_eq!(texts(&history.world_at(position as u64)), *then, "{position}");
        }
        let position = |run_ms| history.position(history.moment_at(run_ms));
        assert_eq!((position(45), position(0), position(9_999)), (5, 1, 23));
        assert_eq!(history.run_ms_of_day(100), Some(100));
        assert_eq!(history.run_ms_of_day(100_000), None);
    }

    #[test]
    fn old_records_are_dropped_and_the_others_can_still_be_shown() {
        let mut world = World::default();
        let mut history = History { checkpoint_every: 4, ..History::of_live(world.clone()) };
        for at in 0..100 {
            let record = record(at * KEPT_MS / 50, false);
            world.apply(record.at, &record.fact);
            history.push(record, &world);
        }
        assert!((46..56).contains(&history.records.len()), "{}", history.records.len());
        assert_eq!(texts(&history.world_at(0)).len() as u64, history.first, "the oldest position that is kept");
        assert_eq!(texts(&history.world_at(100)), texts(&world));
    }

    #[test]
    fn the_kept_time_does_not_shrink_when_records_are_rare() {
        let mut world = World::default();
        // A checkpoint is written every twenty minutes.
        let mut history = History { checkpoint_every: 100, ..History::of_live(world.clone()) };
        for at in 0..1_000 {
            let record = record(at * KEPT_MS / 50, false);
            world.apply(record.at, &record.fact);
            history.push(record, &world);
            let (first, last) = history.span().expect("the history is not empty");
            assert!(first.run_ms == 0 || last.run_ms - first.run_ms >= KEPT_MS, "{first:?} {last:?}");
        }
        assert!(history.records.len() < 200, "{}", history.records.len());
    }

    /// Returns a history of an hour of routine facts, 50 a second, with a command of the operator at 10 s and at 3,300 s.
    fn busy_hour(shown_ms: Option<u64>) -> History {
        let world = World::default();
        let shown_ms = shown_ms.map(|run_ms| record(run_ms, false).at.unix_ms);
        let mut history = History { max_bytes: 2 << 20, shown_ms, ..History::of_live(world.clone()) };
        for run_ms in (0..3_600_000).step_by(20) {
            let mut record = record(run_ms, true);
            if ![10_000, 3_300_000].contains(&run_ms) {
                record.fact = Fact::Keys(crate::world::fact::Slot(0), None);
            }
            history.push(record, &world);
            assert!(history.bytes <= history.max_bytes && history.checkpoints.len() <= 12);
        }
        history
    }

    fn kept_in(history: &History, run_ms: std::ops::Range<u64>) -> usize {
        history.records.iter().filter(|stored| run_ms.contains(&stored.record.at.run_ms)).count()
    }

    #[test]
    fn a_pause_keeps_its_moment_within_the_memory_bound() {
        let history = busy_hour(Some(10_000));
        assert_eq!(kept_in(&history, 0..20_000), 1000);
        assert_eq!(texts(&history.world_at(history.position(history.moment_at(10_000)))), ["at 10000"]);
    }

    #[test]
    fn routine_facts_are_dropped_before_a_fault() {
        let history = busy_hour(None);
        assert_eq!(kept_in(&history, 3_299_000..3_301_000), 100);
        assert_eq!(kept_in(&history, 3_310_000..3_400_000), 0);
    }

    #[test]
    fn find_searches_marks_in_both_directions() {
        let acts = [false, true, false, false, true];
        let (history, _) = History::of_records(
            acts.iter().enumerate().map(|(at, act)| record(at as u64, *act)).collect::<Vec<_>>().into_iter(),
        );
        let turn = |_: &Fact, significance: Significance| significance >= Significance::TurningPoint;
        assert_eq!(history.find(0, false, turn), Some(1));
        assert_eq!(history.find(2, false, turn), Some(4));
        assert_eq!(history.find(5, false, turn), None);
        assert_eq!(history.find(4, true, turn), Some(1));
        assert_eq!(history.find(4, true, |_, significance| significance >= Significance::Event), Some(3));
    }
}

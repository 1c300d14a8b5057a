//! Log time: the time that a leader stamps into its entries.
//!
//! Delays, schedules and retries run on log time, so no single clock may control it. Nodes attach wall clock readings
//! to their messages. Log time is the time that a majority of the voters' clocks has reached, just as the commit index
//! is the index that a majority of the logs has reached. A minority of fast clocks cannot advance it.
//!
//! - A reading only counts while we hear from its node. A dead node's clock is unknown.
//! - If the majority's clocks jump forwards, so does log time. The next entry records how much time really passed on
//!   the leader's monotonic clock, and leases only count that time ([`raftdeck_state_machine::Skipped`]). A leader's
//!   first entry also records the elapsed time, measured from the previous entry's arrival or from startup.
//! - If the majority's clocks are slightly behind log time, log time stands still until they reach it.
//! - If they are further behind, log time advances with the leader's monotonic clock, so that leases and delays end
//!   whatever the wall clocks show. If that lasts, the leader sets log time back with an entry. The stamps keep rising,
//!   and are ahead of log time from then on ([`Machine::stamp_offset_ms`](super::Machine::stamp_offset_ms)).
//! - A node whose clock is off avoids leading. A leader hands over to a voter with a correct clock, and a follower lets
//!   the others campaign first. After four election timeouts without a leader, the follower campaigns anyway, and leads
//!   until another node can. That is safe, because log time does not depend on its clock.
//!
//! A leader's clock is off if a majority of the clocks agree with each other but not with the leader's. A follower only
//! hears the leader, so it compares its clock with the leader's. When only two of three clocks are known, the slower
//! one counts: a delay may end late, but never early.

use std::{cmp::Reverse, collections::BTreeMap};

use raftdeck_raft::{Membership, NodeId, Raft, RoleKind, Term};
use raftdeck_state_machine::Command;
use raftdeck_types::{LogTime, Millis, ReplicaTime, Stamp};

/// A clock that differs by this much is off. Synchronised clocks differ by milliseconds, and a busy machine delays a
/// reading by tenths of a second. The shortest lease is 1 s.
const SKEW_MAX_MS: Millis = Millis(2_000);

/// How long a leader's clock must be off before the leader acts. If all clocks are set back, one reading may arrive a
/// second after the others.
const LEADER_WAITS_MS: Millis = Millis(1_500);

/// The same for a follower. It is longer so that the leader hands over first if the leader's clock is the wrong one.
const FOLLOWER_WAITS_MS: Millis = Millis(4_000);

/// Pause between two attempts to hand over. Nothing can be proposed during an attempt.
const HAND_OVER_EVERY_MS: Millis = Millis(10_000);

/// How long the majority's clocks must be behind before log time goes back. A delayed reading looks just the same.
const REWIND_WAITS_MS: Millis = Millis(1_500);

/// The same if the leader's own clock, whose readings are never delayed, is not behind.
const DOUBTFUL_REWIND_WAITS_MS: Millis = Millis(10_000);

/// An estimate of a node's wall clock. A delayed reading is always too low, so we use the highest reading of the last
/// one to two [`WallClock::PERIOD_MS`]. A reading that is [`SKEW_MAX_MS`] lower takes effect immediately, because the
/// clock may have been corrected.
#[derive(Clone, Copy, Debug)]
struct WallClock {
    /// The highest readings of the current period (`current`) and the previous one (`previous`). We store a reading as
    /// the unix time (ms) at which our replica started according to that clock. This value is constant while the clock
    /// runs normally, so readings from different moments can be compared.
    current: i64,
    previous: i64,
    since_ms: ReplicaTime,
    /// The ticks since the last reading.
    silent_ticks: u64,
}

impl WallClock {
    const PERIOD_MS: Millis = Millis(1_000);

    fn new(started: i64, now: ReplicaTime) -> WallClock {
        WallClock { current: started, previous: started, since_ms: now, silent_ticks: 0 }
    }

    /// Adds a reading. Starts afresh if the clock was set back, and starts a new period if the current one is over.
    fn record_reading(&mut self, started: i64, now: ReplicaTime) {
        if started.saturating_add_unsigned(SKEW_MAX_MS.0) <= self.started() {
            *self = WallClock::new(started, now);
        } else if now - self.since_ms >= Self::PERIOD_MS {
            *self = WallClock { previous: self.current, ..WallClock::new(started, now) };
        } else {
            self.current = self.current.max(started);
            self.silent_ticks = 0;
        }
    }

    /// Returns the unix time (ms) at which our replica started, according to this clock.
    fn started(&self) -> i64 {
        self.current.max(self.previous)
    }
}

/// The stamp that an entry would have got at `at_ms`.
#[derive(Clone, Copy, Debug)]
struct Anchor {
    stamp_ms: Stamp,
    at_ms: ReplicaTime,
}

/// A replica's log time, and the clocks that it is derived from.
#[derive(Clone, Debug)]
pub(super) struct LogClock {
    /// The stamp from which this node continues if it leads.
    last: Anchor,
    /// The state machine's stamp, and when it got that.
    applied: Anchor,
    /// The state machine's stamp offset.
    offset_ms: Millis,
    /// Since when this leader's log time has been ahead of the majority's clocks.
    ahead_since_ms: Option<ReplicaTime>,
    /// The last command in the log was stamped at this value of `now`, or earlier.
    command_at_ms: ReplicaTime,
    /// The term and the stamp of the last command that this node proposed.
    proposed: Option<(Term, Stamp)>,
    clocks: BTreeMap<NodeId, WallClock>,
    /// By how much this node's clock is ahead; 0 if it is not off.
    off_by_ms: i64,
    off_since_ms: Option<ReplicaTime>,
    hand_over_after_ms: ReplicaTime,
    /// True if, since its clock went wrong, this node has already handed over leadership without a majority agreeing on
    /// the time.
    has_handed_over_unconfirmed: bool,
    leaderless_ticks: u64,
    election_ticks_max: u64,
}

impl LogClock {
    /// Creates the log time of a replica that starts now. The stamp and its offset are those of its state machine.
    pub(super) fn new(stamp_ms: Stamp, offset_ms: Millis, election_ticks_max: u32) -> LogClock {
        let applied = Anchor { stamp_ms, at_ms: ReplicaTime::ZERO };
        LogClock {
            last: applied,
            applied,
            offset_ms,
            ahead_since_ms: None,
            command_at_ms: ReplicaTime::ZERO,
            proposed: None,
            clocks: BTreeMap::new(),
            off_by_ms: 0,
            off_since_ms: None,
            hand_over_after_ms: ReplicaTime::ZERO,
            has_handed_over_unconfirmed: false,
            leaderless_ticks: 0,
            election_ticks_max: election_ticks_max.into(),
        }
    }

    /// Records a reading of a node's wall clock.
    pub(super) fn record_reading(&mut self, node: NodeId, unix_ms: LogTime, now: ReplicaTime) {
        let started = unix_ms.0.cast_signed().saturating_sub(now.0.cast_signed());
        self.clocks.entry(node).or_insert(WallClock::new(started, now)).record_reading(started, now);
    }

    /// Counts ticks, and forgets the clocks of nodes that have been silent for an election timeout.
    pub(super) fn count_ticks(&mut self, count: u64) {
        self.leaderless_ticks += count; // `compare` resets it if there is a leader.
        self.clocks.values_mut().for_each(|clock| clock.silent_ticks += count);
        self.clocks.retain(|_, clock| clock.silent_ticks <= self.election_ticks_max);
    }

    /// Forgets the clocks of these nodes.
    pub(super) fn forget(&mut self, is_unknown: impl Fn(NodeId) -> bool) {
        self.clocks.retain(|node, _| !is_unknown(*node));
        if self.clocks.is_empty() {
            self.ahead_since_ms = None; // After a pause, the first readings are old ones.
        }
    }

    /// Records that another node's commands may have entered the log.
    pub(super) fn received(&mut self, now: ReplicaTime) {
        self.command_at_ms = now;
    }

    /// Records that this leader appended commands. `stamp_ms` is the stamp of the last one.
    pub(super) fn proposed(&mut self, term: Term, stamp_ms: Stamp, now: ReplicaTime) {
        self.proposed = Some((term, stamp_ms));
        self.command_at_ms = now;
    }

    /// Sets `elapsed_ms` on each command whose stamp may have advanced by more than the time that really passed since
    /// the previous command. If `term` is `None`, the first command always gets it.
    pub(super) fn add_elapsed<'a, O: raftdeck_state_machine::Operation>(
        &self,
        commands: impl Iterator<Item = &'a mut Command<O>>,
        term: Option<Term>,
        now: ReplicaTime,
    ) {
        let mut before_ms =
            self.proposed.filter(|(proposed_in, _)| Some(*proposed_in) == term).map(|(_, stamp_ms)| stamp_ms);
        let mut elapsed_ms = now - self.command_at_ms;
        for command in commands {
            let is_step = before_ms.is_none_or(|before_ms| command.stamp_ms > before_ms + elapsed_ms);
            command.elapsed_ms = is_step.then_some(elapsed_ms);
            before_ms = Some(command.stamp_ms);
            elapsed_ms = Millis::ZERO;
        }
    }

    fn clock_of(&self, node: NodeId) -> Option<i64> {
        self.clocks.get(&node).map(WallClock::started)
    }

    /// Returns the latest time that a majority of the voters' clocks has reached, or `None` if too few are known.
    fn majority_time(&self, membership: &Membership) -> Option<i64> {
        if membership.voters.is_empty() { None } else { membership.majority_value(|voter| self.clock_of(voter)) }
    }

    /// Like [`LogClock::majority_time`], but only if a majority of the clocks agrees with that time.
    fn agreed_time(&self, membership: &Membership) -> Option<i64> {
        self.majority_time(membership)
            .filter(|reference| membership.majority_of(|voter| self.is_clock_near(voter, *reference)))
    }

    /// Returns whether a node's clock is within [`SKEW_MAX_MS`] of the time `reference`.
    fn is_clock_near(&self, node: NodeId, reference: i64) -> bool {
        self.clock_of(node).is_some_and(|clock| clock.abs_diff(reference) < SKEW_MAX_MS.0)
    }

    /// Estimates the current stamp, assuming that no clock was adjusted since the last [`LogClock::now`].
    pub(super) fn estimate(&self, now: ReplicaTime) -> Stamp {
        self.last.stamp_ms + (now - self.last.at_ms)
    }

    /// Returns the stamp for the time that a clock shows now. `started` is as in [`WallClock::started`].
    fn stamp_of(&self, started: i64, now: ReplicaTime) -> Stamp {
        LogTime(now.0.saturating_add_signed(started)).to_stamp(self.offset_ms)
    }

    /// Advances and returns the stamp for a leader's entries.
    pub(super) fn now(&mut self, membership: &Membership, now: ReplicaTime) -> Stamp {
        // Follow the majority's clocks (`right`), or wait for them. If they are too far behind for that, or too few are
        // known, advance with our monotonic clock.
        let monotonic = self.estimate(now);
        let stamp_ms = match self.majority_time(membership).map(|started| self.stamp_of(started, now)) {
            Some(right) if monotonic - right < SKEW_MAX_MS => right.max(self.last.stamp_ms),
            Some(_) | None => monotonic,
        };
        self.last = Anchor { stamp_ms, at_ms: now };
        stamp_ms
    }

    /// Returns by how much log time is ahead of a majority of the voters' clocks. An unknown clock may be right, so it
    /// does not count as behind.
    fn ahead_of_majority_ms(&self, membership: &Membership, now: ReplicaTime) -> Millis {
        if membership.voters.is_empty() {
            return Millis::ZERO;
        }
        let latest = membership.majority_value(|voter| self.clock_of(voter).map(Reverse));
        latest.map_or(Millis::ZERO, |Reverse(started)| self.ahead_of_ms(started, now))
    }

    fn ahead_of_ms(&self, started: i64, now: ReplicaTime) -> Millis {
        self.estimate(now) - self.stamp_of(started, now)
    }

    /// Returns the stamp offset that sets log time back to the majority's clocks, if this node leads and has waited
    /// long enough. The wait then begins again, in case the entry is lost. Call this at each tick.
    pub(super) fn take_rewind(&mut self, raft: &Raft, now: ReplicaTime) -> Option<Millis> {
        let ahead_ms = self.ahead_of_majority_ms(raft.membership(), now);
        if raft.role() != RoleKind::Leader || ahead_ms < SKEW_MAX_MS {
            self.ahead_since_ms = None;
            return None;
        }
        let since_ms = *self.ahead_since_ms.get_or_insert(now);
        let is_own_behind = self.clock_of(raft.id()).is_some_and(|own| self.ahead_of_ms(own, now) >= SKEW_MAX_MS);
        let waits_ms = if is_own_behind { REWIND_WAITS_MS } else { DOUBTFUL_REWIND_WAITS_MS };
        if now - since_ms < waits_ms {
            return None;
        }
        self.ahead_since_ms = None;
        Some(self.offset_ms + ahead_ms)
    }

    /// Adopts the state machine's stamp offset.
    pub(super) fn set_offset(&mut self, offset_ms: Millis) {
        self.offset_ms = offset_ms;
    }

    /// Adopts the state machine's stamp after entries were applied. A leader keeps its own if that is later, because it
    /// stamped these entries a while ago.
    pub(super) fn applied(&mut self, stamp_ms: Stamp, leads: bool, now: ReplicaTime) {
        self.applied = Anchor { stamp_ms, at_ms: now };
        if !leads || self.estimate(now) < stamp_ms {
            self.last = self.applied;
        }
    }

    /// Compares this node's clock with the others, at each tick. `is_behind` says whether it is catching up.
    pub(super) fn compare(&mut self, raft: &Raft, is_behind: bool, now: ReplicaTime) {
        let leads = raft.role() == RoleKind::Leader;
        let Some(leader) = raft.leader() else {
            return; // The last comparison holds until there is a leader.
        };
        self.leaderless_ticks = 0;
        if leads {
            self.now(raft.membership(), now); // Advance now: the readings may expire before the next entry.
        } else {
            self.last = self.applied; // A time that this node reached as leader, but never logged, may have been wrong.
        }
        let reference = if leads { self.agreed_time(raft.membership()) } else { self.clock_of(leader) };
        let (Some(reference), Some(own)) = (reference, self.clock_of(raft.id())) else { return };
        let ahead_ms = own.saturating_sub(reference);
        if ahead_ms.unsigned_abs() < SKEW_MAX_MS.0 {
            self.off_by_ms = 0;
            self.off_since_ms = None;
            self.has_handed_over_unconfirmed = false;
            return;
        }
        // The leader's readings wait behind the entries that we lack, so they make our clock seem ahead.
        if is_behind && ahead_ms > 0 {
            self.off_since_ms.take_if(|_| self.off_by_ms == 0);
            return;
        }
        let since_ms = *self.off_since_ms.get_or_insert(now);
        let waits_ms = if leads { LEADER_WAITS_MS } else { FOLLOWER_WAITS_MS };
        // Readings jitter by milliseconds, so only report a large change.
        if now - since_ms >= waits_ms && ahead_ms.abs_diff(self.off_by_ms) >= SKEW_MAX_MS.0 {
            self.off_by_ms = ahead_ms;
        }
    }

    /// By how much this node's clock is ahead, or behind if negative; 0 if it is right.
    pub(super) fn off_by_ms(&self) -> i64 {
        self.off_by_ms
    }

    /// Whether this node's clock differed from the others at the last comparison, even if only briefly.
    pub(super) fn is_own_clock_suspect(&self) -> bool {
        self.off_since_ms.is_some()
    }

    /// Returns whether this node should let the others campaign first.
    pub(super) fn should_delay_campaign(&self) -> bool {
        self.off_by_ms != 0 && self.leaderless_ticks < 4 * self.election_ticks_max
    }

    /// Returns the node to hand leadership over to, if this leader's clock is off and a handover is due.
    pub(super) fn successor(&mut self, raft: &Raft, now: ReplicaTime) -> Option<NodeId> {
        if self.off_by_ms == 0 || raft.role() != RoleKind::Leader || now < self.hand_over_after_ms {
            return None;
        }
        // If no majority agrees, rely on the last comparison, but only once: two nodes may each think that their own
        // clock is wrong.
        let own_clock = if self.has_handed_over_unconfirmed { None } else { self.clock_of(raft.id()) };
        let agreed_time = self.agreed_time(raft.membership());
        let reference = agreed_time.or(own_clock.map(|own| own.saturating_sub(self.off_by_ms)))?;
        // Choose the most up-to-date follower that may lead, is in contact, and has a correct clock.
        let candidates = raft.followers().filter(|(node, view)| {
            let is_in_contact = view.last_contact_ticks_ago.is_some_and(|ticks| ticks <= self.election_ticks_max);
            raft.may_lead(*node) && is_in_contact && self.is_clock_near(*node, reference)
        });
        let (successor, _) = candidates.max_by_key(|(node, view)| (view.matched, Reverse(*node)))?;
        self.hand_over_after_ms = now + HAND_OVER_EVERY_MS;
        self.has_handed_over_unconfirmed |= agreed_time.is_none();
        Some(successor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NOON_MS: u64 = 1_700_000_000_000;

    /// A group of three, seen from the first, whose log time was noon when it started.
    struct Group(LogClock, Membership);

    impl Group {
        fn new() -> Group {
            Group(LogClock::new(Stamp(NOON_MS), Millis::ZERO, 60), Membership::from_voters([1, 2, 3].map(NodeId)))
        }

        /// Reads these clocks and returns the log time after noon.
        fn at(&mut self, now: u64, clocks: [Option<u64>; 3]) -> u64 {
            for (node, clock) in (1..).map(NodeId).zip(clocks) {
                if let Some(unix_ms) = clock {
                    self.0.record_reading(node, LogTime(unix_ms), ReplicaTime(now));
                }
            }
            self.0.now(&self.1, ReplicaTime(now)).0 - NOON_MS
        }
    }

    #[test]
    fn a_minority_of_the_clocks_does_not_move_log_time() {
        let mut group = Group::new();
        let reference = Some(NOON_MS + 50);
        assert_eq!(group.at(50, [Some(NOON_MS + HOUR_MS), None, None]), 50, "only one clock is known");
        assert_eq!(group.at(50, [None, reference, None]), 50);
        assert_eq!(group.at(50, [None, None, Some(0)]), 50);
        let later = Some(NOON_MS + HOUR_MS);
        assert_eq!(group.at(60, [None, later, None]), HOUR_MS, "two clocks are a majority");
    }

    #[test]
    fn stamps_continue_when_the_clocks_are_behind_and_follow_them_after_a_rewind() {
        let mut group = Group::new();
        let clocks = |now| [Some(NOON_MS - HOUR_MS + now); 3];
        assert_eq!(group.at(0, clocks(0)), 0);
        assert_eq!(group.at(10_000, clocks(10_000)), 10_000);
        assert_eq!(group.0.ahead_of_majority_ms(&group.1, ReplicaTime(10_000)), Millis(HOUR_MS));
        group.0.set_offset(Millis(HOUR_MS));
        assert_eq!(group.0.ahead_of_majority_ms(&group.1, ReplicaTime(10_000)), Millis::ZERO);
        assert_eq!(group.at(11_000, clocks(20_000)), 20_000, "a step forwards is not held back");
    }

    #[test]
    fn log_time_waits_for_clocks_that_are_slightly_behind() {
        let mut group = Group::new();
        let stamps = [0, 400, 800, 1_200].map(|now| group.at(now, [Some(NOON_MS - 700 + now); 3]));
        assert_eq!(stamps, [0, 0, 100, 500]);
    }

    #[test]
    fn one_of_two_known_clocks_does_not_set_log_time_back() {
        let mut group = Group::new();
        assert_eq!(group.at(0, [Some(NOON_MS), Some(NOON_MS - HOUR_MS), None]), 0);
        assert_eq!(group.0.ahead_of_majority_ms(&group.1, ReplicaTime::ZERO), Millis::ZERO);
        group.at(0, [None, None, Some(NOON_MS - 2 * HOUR_MS)]);
        assert_eq!(group.0.ahead_of_majority_ms(&group.1, ReplicaTime::ZERO), Millis(HOUR_MS));
    }

    #[test]
    fn a_delayed_reading_does_not_count() {
        let mut group = Group::new();
        let clocks = |shown_ms| [Some(NOON_MS + shown_ms); 3];
        group.at(100, clocks(100));
        // After a pause, messages arrive that were sent long ago, and then newer ones.
        group.at(60_000, clocks(200));
        group.at(60_000, clocks(60_000));
        assert_eq!(group.0.clock_of(NodeId(2)), Some(NOON_MS.cast_signed()));
        // A clock that was set back shows less all the time.
        group.at(61_000, clocks(1_000));
        group.at(62_000, clocks(2_000));
        assert_eq!(group.0.clock_of(NodeId(2)), Some((NOON_MS - 60_000).cast_signed()));
    }

    #[test]
    fn a_reading_expires_when_its_node_is_silent() {
        let mut group = Group::new();
        let (reference, ahead) = (Some(NOON_MS), Some(NOON_MS + HOUR_MS));
        group.at(0, [reference, reference, ahead]);
        for _ in 0..=60 {
            group.0.count_ticks(1);
            group.at(0, [reference, reference, None]);
        }
        assert_eq!(group.at(0, [reference, ahead, None]), 0);
    }

    #[test]
    fn clocks_that_are_ahead_one_after_the_other_are_no_majority() {
        let mut group = Group::new();
        let (reference, ahead) = (Some(NOON_MS), Some(NOON_MS + HOUR_MS));
        group.at(0, [reference, reference, ahead]);
        group.at(0, [reference, reference, reference]);
        assert_eq!(group.at(0, [reference, ahead, reference]), 0);
    }

    #[test]
    fn a_follower_takes_log_time_from_the_entries() {
        let mut group = Group::new();
        group.0.applied(Stamp(NOON_MS + HOUR_MS), false, ReplicaTime(1_000));
        assert_eq!(group.at(3_000, [None; 3]), HOUR_MS + 2_000, "a new leader continues from the last entry");
        group.0.applied(Stamp(NOON_MS + HOUR_MS + 1_990), true, ReplicaTime(3_000));
        assert_eq!(group.at(3_000, [None; 3]), HOUR_MS + 2_000, "a leader ignores the stamps of its own entries");
    }
}

//! Adjusts a job's times after log time has gone back.
//!
//! A delay, a backoff or an expiry is a duration. If it began later than the corrected time, we move it back with the
//! clocks, so that it keeps its length. A run-at time that a client gave stays as it is.
//!
//! The step back may itself be the error, as when a machine boots with its clock in 1970. The job therefore remembers
//! how far it was moved. If jumps forwards have reversed about as much when the job next changes, the job gets its
//! original times back. A duration that began while the clocks were behind is then moved forwards with them.

use raftdeck_state_machine::{At, Rewind, Skipped};
use raftdeck_types::{JobState, LogTime, Millis};
use serde::{Deserialize, Serialize};

use super::{HistoryKind, Job, new_job::NewJob, options::JobOption, unique::IfExists};
use crate::state::time_rewinds::Reversal;

/// How far a job's times have been moved back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// This has been subtracted from the run-at time.
    wait_ms: Millis,
    /// [`Job::expires_at_ms`] subtracts this.
    pub(super) expiry_ms: Millis,
    /// The skipped time as of the last move.
    skipped: Skipped,
    forwards: Forwards,
}

/// How far reversals have moved a job's times forwards. A later step back must know this, because the reversal may have
/// been the error after all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Forwards {
    wait_ms: Millis,
    expiry_ms: Millis,
    /// The index of the last of these reversals.
    index: u64,
}

/// Returns whether a jump forwards makes up for a step back, by nine tenths or more.
pub(crate) fn is_reversed(back_ms: Millis, forwards_ms: Millis) -> bool {
    forwards_ms >= back_ms - back_ms / 10
}

/// Returns how far a step back moves a duration that began at `start`, and was already moved by `moved_ms`.
fn distance_ms(start: At, moved_ms: Millis, rewind: &Rewind) -> Millis {
    let ahead_ms = (start.now - moved_ms) - rewind.to_ms;
    if start.index < rewind.index && ahead_ms > Millis::ZERO { ahead_ms.max(rewind.by_ms) } else { Millis::ZERO }
}

impl Job {
    pub(super) fn moved(&self) -> Moved {
        let moved = self.options.iter().find_map(|option| match option {
            JobOption::Moved(moved) => Some(**moved),
            _ => None,
        });
        moved.unwrap_or_default()
    }

    fn set_moved(&mut self, moved: Moved) {
        if moved.wait_ms == Millis::ZERO && moved.expiry_ms == Millis::ZERO && moved.forwards == Forwards::default() {
            self.options.remove(|option| matches!(option, JobOption::Moved(_)));
        } else {
            self.options.set(JobOption::Moved(Box::new(moved)));
        }
    }

    /// Records whether the run-at time, which was just taken from `new`, is a point in time that the client chose. The
    /// jitter of a scheduled run counts as a delay.
    pub(crate) fn record_fixed_time(&mut self, new: &NewJob, at: At) {
        let is_fixed = new.run_at_ms.is_some_and(|run_at_ms| run_at_ms > at.now);
        if is_fixed && self.options.scheduled().is_none() {
            self.options.set(JobOption::FixedTime);
        } else {
            self.options.remove(|option| *option == JobOption::FixedTime);
        }
    }

    /// Forgets the moves of the times that [`Job::replace`] has just set.
    pub(crate) fn forget_replaced_moves(&mut self, new: &NewJob, restart: bool, skipped: Skipped, at: At) {
        if restart {
            self.record_fixed_time(new, at);
            self.set_moved(Moved::default());
        }
        let mut moved = self.moved();
        // An expiry counts from the submit, which may lie in a time that was taken back.
        moved.expiry_ms = self.submitted_at_ms - at.now;
        moved.forwards.expiry_ms = Millis::ZERO;
        self.set_moved(Moved { skipped, ..moved });
    }

    /// Returns when the last event of a kind happened. Such an event is never evicted, so all replicas have it.
    fn last_event(&self, what: HistoryKind) -> Option<At> {
        let event = self.history.iter().rfind(|event| event.what == what)?;
        Some(At { index: event.index, now: event.at_ms })
    }

    fn submitted(&self) -> At {
        At { index: self.submit_index, now: self.submitted_at_ms }
    }

    /// Returns the moment from which the run-at time was measured, or `None` if the client chose that time.
    fn start_of_wait(&self) -> Option<At> {
        use HistoryKind::{Failed, LeaseExpired, Replaced, Retried, Snoozed, TimedOut, Unblocked, Unsuspended};
        let mut starts = Vec::new();
        if !self.options.iter().any(|option| *option == JobOption::FixedTime) {
            starts.push(self.submitted());
            starts.extend([Failed, LeaseExpired, TimedOut, Snoozed].map(|what| self.last_event(what)).iter().flatten());
            if self.options.unique().is_some_and(|unique| unique.if_exists == IfExists::Debounce) {
                starts.extend(self.last_event(Replaced));
            }
        }
        // These events may set the run-at time to their own time.
        let moved = self.moved();
        let run_at_ms = (self.run_at_ms + moved.wait_ms) - moved.forwards.wait_ms;
        let releases = [Unblocked, Unsuspended, Retried].into_iter().filter_map(|what| self.last_event(what));
        starts.extend(releases.filter(|release| release.now == run_at_ms));
        // A job that was due when it was suspended must be due when it is unsuspended.
        if self.state == JobState::Suspended {
            starts.extend(self.last_event(HistoryKind::Suspended).filter(|suspended| suspended.now >= run_at_ms));
        }
        starts.into_iter().max_by_key(|start| start.index)
    }

    fn start_of_expiry(&self) -> Option<At> {
        self.expires_at_ms().map(|_| self.last_event(HistoryKind::Replaced).unwrap_or(self.submitted()))
    }

    /// Returns whether the run-at time is still to be waited for. Otherwise it only gives the job's place in its queue.
    fn awaits_run_at(&self) -> bool {
        !matches!(self.state, JobState::Available | JobState::Running)
    }

    /// Returns how far a step back moves the job's wait, and how far its expiry.
    fn distances_ms(&self, rewind: &Rewind) -> (Millis, Millis) {
        let moved = self.moved();
        let wait = self.start_of_wait().filter(|_| self.awaits_run_at());
        let expiry = self.start_of_expiry();
        let later = |start: At, by_ms: Millis| At { now: start.now + by_ms, ..start };
        (
            wait.map_or(Millis::ZERO, |start| distance_ms(later(start, moved.forwards.wait_ms), moved.wait_ms, rewind)),
            expiry.map_or(Millis::ZERO, |start| {
                distance_ms(later(start, moved.forwards.expiry_ms), moved.expiry_ms, rewind)
            }),
        )
    }

    /// Returns whether [`Job::rewind`] may change the job.
    pub(crate) fn needs_rewind(&self, rewind: &Rewind) -> bool {
        let is_queued_in_future = !self.awaits_run_at() && self.run_at_ms > rewind.to_ms;
        is_queued_in_future
            || self.moved() != Moved::default()
            || self.distances_ms(rewind) != (Millis::ZERO, Millis::ZERO)
    }

    /// Adjusts the job's times to a step back.
    pub(crate) fn rewind(&mut self, rewind: &Rewind) {
        self.restore_times(rewind.skipped.plus(rewind.by_ms));
        if !self.awaits_run_at() {
            // A job that is due stays due, and must not fall behind the jobs that are submitted from now on.
            self.run_at_ms = self.run_at_ms.min(rewind.to_ms);
        }
        let (wait_ms, expiry_ms) = self.distances_ms(rewind);
        if wait_ms == Millis::ZERO && expiry_ms == Millis::ZERO {
            return;
        }
        let wait_ms = wait_ms.min(self.run_at_ms - LogTime::ZERO);
        self.run_at_ms -= wait_ms;
        let before = self.moved();
        self.set_moved(Moved {
            wait_ms: before.wait_ms + wait_ms,
            expiry_ms: before.expiry_ms + expiry_ms,
            skipped: rewind.skipped,
            ..before
        });
    }

    /// Takes back each move that log time has since reversed by nine tenths or more, but only as far as it has.
    pub(crate) fn restore_times(&mut self, skipped: Skipped) {
        let before = self.moved();
        let forwards_ms = skipped.ahead_of(before.skipped);
        let remaining_ms = |moved_ms: Millis| {
            if is_reversed(moved_ms, forwards_ms) { moved_ms - forwards_ms } else { moved_ms }
        };
        let wait_ms = remaining_ms(before.wait_ms);
        let expiry_ms = remaining_ms(before.expiry_ms);
        let moved = Moved { wait_ms, expiry_ms, skipped, ..before };
        if (moved.wait_ms, moved.expiry_ms) == (before.wait_ms, before.expiry_ms) {
            return;
        }
        if self.awaits_run_at() {
            self.run_at_ms += before.wait_ms - moved.wait_ms;
        }
        self.set_moved(moved);
    }

    /// Returns how far the reversals that the job has not followed yet move the durations that began before them, while
    /// the clocks were behind.
    fn unfollowed(&self, reversals: impl Iterator<Item = Reversal>) -> Forwards {
        let followed = self.moved().forwards.index;
        let mut forwards = Forwards::default();
        for reversal in reversals.filter(|reversal| reversal.index > followed) {
            let was_behind = |start: At| (reversal.since_index..reversal.index).contains(&start.index);
            // A claim ends the wait, and forgets which reversals the job has followed.
            let claim_index = self.last_event(HistoryKind::Claimed).map_or(0, |claim| claim.index);
            let wait = self.start_of_wait().filter(|start| self.awaits_run_at() && start.index >= claim_index);
            if wait.is_some_and(was_behind) {
                forwards.wait_ms += reversal.by_ms;
                forwards.index = forwards.index.max(reversal.index);
            }
            if self.start_of_expiry().is_some_and(was_behind) {
                forwards.expiry_ms += reversal.by_ms;
                forwards.index = forwards.index.max(reversal.index);
            }
        }
        forwards
    }

    pub(crate) fn must_follow(&self, reversals: impl Iterator<Item = Reversal>) -> bool {
        self.unfollowed(reversals) != Forwards::default()
    }

    /// Moves the durations that began while the clocks were behind, so that their return does not end them.
    pub(crate) fn follow_reversals(&mut self, reversals: impl Iterator<Item = Reversal>) {
        let new = self.unfollowed(reversals);
        if new == Forwards::default() {
            return;
        }
        self.run_at_ms += new.wait_ms;
        self.options.extend_expiry(new.expiry_ms);
        let moved = self.moved();
        let forwards = Forwards {
            wait_ms: moved.forwards.wait_ms + new.wait_ms,
            expiry_ms: moved.forwards.expiry_ms + new.expiry_ms,
            index: new.index,
        };
        self.set_moved(Moved { forwards, ..moved });
    }

    /// Forgets the move of a wait that is over, so that a later run-at time is not taken for a moved one.
    pub(crate) fn forget_ended_wait(&mut self) {
        let moved = self.moved();
        if (moved.wait_ms > Millis::ZERO || moved.forwards.wait_ms > Millis::ZERO) && !self.awaits_run_at() {
            self.set_moved(Moved {
                wait_ms: Millis::ZERO,
                forwards: Forwards { wait_ms: Millis::ZERO, ..moved.forwards },
                ..moved
            });
        }
    }
}

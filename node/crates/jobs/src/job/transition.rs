//! The state transitions of a single job, with one function for each row of the table in `lib.rs`.
//!
//! These functions know nothing about other jobs, indexes or replies. The caller must already have checked the job's
//! state and the lease token.

use raftdeck_state_machine::{At, Feature, LogFormat};
use raftdeck_types::{JobId, JobState, LeaseToken, LogTime, Millis, SteadyTime, not_started};

use super::{
    ActiveLease, DiscardReason, HistoryEvent, HistoryKind, Job, backoff,
    end::{Failure, Outcome, Settlement, ack_digest},
    ending::UNKNOWN_PARENT,
    inputs::MissingResult,
    new_job::NewJob,
    options::IfFailed,
    options::{Condition, JobOption, JobOptions},
};
use crate::{
    limits::{HISTORY_MAX, MISFIT_MS_MAX, NOTE_BYTES_MAX},
    ops::{Ack, Claim},
};

/// The delay of a job whose arguments do not fit doubles from the first of these to the second.
const MISFIT_DELAY_MS_MIN: Millis = Millis(1_000);
const MISFIT_DELAY_MS_MAX: Millis = Millis(30_000);

impl Job {
    /// submit -> scheduled | available | blocked | suspended
    pub(crate) fn submit(id: JobId, new: &NewJob, mut options: JobOptions, at: At) -> Self {
        // Clamp a run-at time in the past to now, so that it cannot be used to overtake earlier jobs.
        let run_at_ms = new.run_at_ms.unwrap_or(at.now).max(at.now) + new.delay_ms;
        let state = if options.iter().any(JobOption::is_condition) {
            JobState::Blocked
        } else if options.iter().any(|option| *option == JobOption::Suspended) {
            JobState::Suspended
        } else if run_at_ms > at.now {
            JobState::Scheduled
        } else {
            JobState::Available
        };
        // These options only apply to the request, and are not kept in the record.
        options.remove(|option| {
            matches!(
                option,
                JobOption::Suspended | JobOption::Fence { .. } | JobOption::UnknownHandler | JobOption::Requested(_)
            )
        });
        let mut job = Self {
            id,
            queue: new.queue.clone(),
            handler: new.handler.clone(),
            priority: new.priority,
            payload: new.payload.clone(),
            absent_bytes: 0,
            payload_digest: new.payload.digest(),
            state,
            attempt: 0,
            max_attempts: new.max_attempts,
            run_at_ms,
            submitted_at_ms: at.now,
            submit_index: at.index,
            timeout_ms: new.timeout_ms,
            backoff: new.backoff,
            lease: None,
            cancel_requested: false,
            end: Default::default(),
            history: Vec::with_capacity(1), // Most jobs in a long queue have only one event.
            history_dropped: 0,
            options,
        };
        job.note(at, HistoryKind::Submitted, "");
        job
    }

    /// blocked -> blocked | scheduled | available | cancelled
    ///
    /// Applies a met condition. `state` is the parent's final state, or `None` for an event or an unknown parent.
    pub(crate) fn meet(&mut self, condition: &Condition, state: Option<JobState>, format: LogFormat, at: At) {
        if self.is_cancelled_by(condition, state) {
            self.state = JobState::Cancelled;
            let Some(state) = state else {
                return self.note(at, HistoryKind::Cancelled, &format!("{UNKNOWN_PARENT} {}", condition.key()));
            };
            self.note(at, HistoryKind::Cancelled, &format!("{condition} is {state}"));
            if format.has(Feature::CancelCauses) {
                self.options.set(JobOption::CancelledBy(condition.clone()));
            }
            return;
        }
        // Replace the condition with a record of its outcome. Older log formats just remove it.
        let keeps_record = format.has(Feature::ParentResults);
        self.options.meet(condition, &self.queue, |option| if keeps_record { option.met(state) } else { None });
        if self.conditions().next().is_none() {
            self.enqueue(self.run_at_ms, at);
            self.note(at, HistoryKind::Unblocked, &condition.to_string());
        }
    }

    /// Returns whether the job is still blocked after [`Job::meet`].
    pub(crate) fn stays_blocked(&self, condition: &Condition, state: Option<JobState>) -> bool {
        self.conditions().any(|other| other != *condition) && !self.is_cancelled_by(condition, state)
    }

    /// Returns whether the job's policy forbids it to run after this outcome of a condition.
    fn is_cancelled_by(&self, condition: &Condition, state: Option<JobState>) -> bool {
        let mut policies = self.options.iter().filter_map(|option| option.policy_for(condition, &self.queue));
        match (state, condition) {
            (Some(state), _) => policies.any(|policy| !policy.allows(state)),
            // If the parent's outcome is unknown, only a job that runs regardless of the outcome may continue.
            (None, Condition::Finished(_)) => policies.any(|policy| policy != IfFailed::Run),
            (None, _) => false,
        }
    }

    /// Makes the job scheduled or available, depending on `run_at_ms`. A time in the past counts as now.
    fn enqueue(&mut self, run_at_ms: LogTime, at: At) {
        self.run_at_ms = run_at_ms.max(at.now);
        self.state = if self.run_at_ms > at.now { JobState::Scheduled } else { JobState::Available };
    }

    /// scheduled | available | retryable -> suspended
    pub(crate) fn suspend(&mut self, at: At) {
        self.state = JobState::Suspended;
        self.note(at, HistoryKind::Suspended, "");
    }

    /// suspended -> scheduled | available
    pub(crate) fn unsuspend(&mut self, at: At) {
        self.enqueue(self.run_at_ms, at);
        self.note(at, HistoryKind::Unsuspended, "");
    }

    /// any live state -> cancelled
    pub(crate) fn terminate(&mut self, at: At) {
        self.state = JobState::Cancelled;
        self.lease = None;
        self.cancel_requested = false;
        self.note(at, HistoryKind::Cancelled, "terminated");
    }

    /// Replaces an unstarted job's work with that of another submit. With `restart`, also replaces its run-at time.
    pub(crate) fn replace(&mut self, new: &NewJob, options: &[JobOption], restart: bool, at: At) {
        let other = Self::submit(self.id, new, JobOptions::default(), at);
        self.handler = other.handler;
        self.priority = other.priority;
        self.payload = other.payload;
        self.payload_digest = other.payload_digest;
        self.absent_bytes = 0;
        self.max_attempts = other.max_attempts;
        self.timeout_ms = other.timeout_ms;
        self.backoff = other.backoff;
        if restart {
            self.run_at_ms = other.run_at_ms;
            if !matches!(self.state, JobState::Blocked | JobState::Suspended) {
                self.state = other.state;
            }
        }
        self.count_dropped_lines(self.log().len());
        // Labels, expiry and progress belong to the work, so replace them. The job keeps its key, batch and conditions.
        self.options.remove(|option| {
            matches!(
                option,
                JobOption::Needs(_) | JobOption::Expires { .. } | JobOption::Progress(_) | JobOption::MisfitWait(_)
            )
        });
        // An expiry counts from the original submit, so add the job's age to make the new expiry count from now.
        let age_ms = at.now - self.submitted_at_ms;
        let new_options = options.iter().filter_map(|option| match option {
            JobOption::Needs(_) => Some(option.clone()),
            JobOption::Expires { after_ms } => Some(JobOption::Expires { after_ms: *after_ms + age_ms }),
            _ => None,
        });
        self.options = JobOptions::new(self.options.iter().cloned().chain(new_options).collect());
        self.note(at, HistoryKind::Replaced, "");
    }

    /// Records in the history what submitted the job, for jobs that were not submitted by a client.
    pub(crate) fn note_origin(&mut self, origin: &str) {
        if let Some(submitted) = self.history.first_mut() {
            submitted.note = origin[..origin.floor_char_boundary(NOTE_BYTES_MAX)].into();
        }
    }

    /// available -> running
    pub(crate) fn claim(&mut self, claim: &Claim, token: LeaseToken, steady_ms: SteadyTime, at: At) {
        debug_assert_eq!(self.state, JobState::Available, "job {} is claimed", self.id);
        debug_assert!(!self.has_expired(at.now), "job {} starts after its expiry", self.id);
        debug_assert!(self.end.settled.is_none_or(|last| last.token < token), "job {} gets an old token", self.id);
        self.state = JobState::Running;
        self.attempt = self.attempt.saturating_add(1);
        // The expiry only limits the time until the first start. The other two describe the wait that ends here.
        self.options
            .remove(|option| matches!(option, JobOption::Expires { .. } | JobOption::FixedTime | JobOption::Moved(_)));
        let enforced_ms = if claim.terms.reports_timeouts { None } else { self.timeout_ms };
        self.lease = Some(Box::new(ActiveLease {
            token,
            deadline_ms: steady_ms + claim.lease_ms,
            timeout_at_ms: enforced_ms.map(|timeout_ms| steady_ms + timeout_ms),
            claimed_at_ms: at.now,
            worker: claim.worker.clone(),
        }));
        self.note(at, HistoryKind::Claimed, &claim.worker);
    }

    /// available -> discarded
    pub(crate) fn discard_for(&mut self, missing: MissingResult, at: At) {
        self.state = JobState::Discarded;
        self.set_error(Some(not_started(self.id.0, missing)));
        self.note(at, HistoryKind::Discarded, DiscardReason::LacksResult.as_str());
    }

    /// running -> running
    pub(crate) fn renew(&mut self, lease_ms: Millis, steady_ms: SteadyTime) {
        if let Some(lease) = &mut self.lease {
            lease.deadline_ms = steady_ms + lease_ms;
        }
    }

    /// running -> completed
    pub(crate) fn ack(&mut self, ack: &Ack, format: LogFormat, at: At) {
        self.assert_leased_under(ack.token);
        let was_cancelled = self.cancel_requested && format.has(Feature::CancelsReachDependents);
        let outcome = if was_cancelled { Outcome::AckAfterCancel } else { Outcome::Ack };
        self.state = JobState::Completed;
        self.lease = None;
        self.cancel_requested = false;
        if ack.lacks_result {
            self.set_error(Some(String::from_utf8_lossy(&ack.result).into_owned()));
        } else {
            self.end.result = ack.result.clone();
            self.set_error(None);
        }
        self.end.settled =
            Some(Settlement { token: ack.token, outcome, digest: ack_digest(&ack.result), state: self.state });
        self.note(at, HistoryKind::Completed, "");
    }

    /// running -> retryable | discarded | cancelled
    pub(crate) fn fail(&mut self, failure: &Failure, at: At) {
        self.assert_leased_under(failure.token);
        let what = if self.is_past_workers_timeout(at) { HistoryKind::TimedOut } else { HistoryKind::Failed };
        self.note(at, what, &failure.error);
        self.set_error(Some(failure.error.clone()));
        self.end_attempt(failure.retry_after_ms, failure.non_retryable, at);
        self.end.settled = Some(Settlement {
            token: failure.token,
            outcome: Outcome::Fail,
            digest: failure.digest(),
            state: self.state,
        });
    }

    /// Returns whether the attempt has outlasted a timeout that its worker enforces.
    fn is_past_workers_timeout(&self, at: At) -> bool {
        let (Some(lease), Some(timeout_ms)) = (&self.lease, self.timeout_ms) else { return false };
        lease.timeout_at_ms.is_none() && at.now - lease.claimed_at_ms >= timeout_ms
    }

    fn assert_leased_under(&self, token: LeaseToken) {
        debug_assert_eq!(self.lease.as_ref().map(|lease| lease.token), Some(token), "the token of job {}", self.id);
    }

    /// running -> available | scheduled | cancelled
    ///
    /// The attempt does not count. Without a delay, the job keeps its position in the claim order.
    pub(crate) fn release(&mut self, delay_ms: Millis, at: At) {
        self.note(at, if delay_ms == Millis::ZERO { HistoryKind::Released } else { HistoryKind::Snoozed }, "");
        self.lease = None;
        if std::mem::take(&mut self.cancel_requested) {
            self.state = JobState::Cancelled;
            self.note(at, HistoryKind::Cancelled, "");
        } else {
            self.state = JobState::Available;
            self.attempt = self.attempt.saturating_sub(1);
            if delay_ms > Millis::ZERO {
                self.enqueue(at.now + delay_ms, at);
            }
        }
    }

    /// running -> scheduled | discarded | cancelled
    ///
    /// The job's arguments do not fit the worker's function, so the attempt does not count. We add up the delays instead
    /// of reading the time, so that a pause of the queue does not use up the job's patience.
    pub(crate) fn give_back(&mut self, misfit: &str, at: At) {
        let waited_ms = self.options.misfit_wait_ms();
        self.set_error(Some(format!("not started: {misfit}")));
        if waited_ms >= MISFIT_MS_MAX && !self.cancel_requested {
            self.lease = None;
            self.attempt = self.attempt.saturating_sub(1);
            self.state = JobState::Discarded;
            self.options.remove(|option| matches!(option, JobOption::MisfitWait(_)));
            self.note(at, HistoryKind::Discarded, DiscardReason::Misfit.as_str());
        } else {
            let delay_ms = waited_ms.clamp(MISFIT_DELAY_MS_MIN, MISFIT_DELAY_MS_MAX);
            self.options.set(JobOption::MisfitWait(waited_ms + delay_ms));
            self.release(delay_ms, at);
        }
    }

    /// running -> running with a flag; any other live state -> cancelled
    pub(crate) fn cancel(&mut self, at: At) {
        match self.state {
            JobState::Running => {
                self.cancel_requested = true;
                self.note(at, HistoryKind::CancelRequested, "");
            }
            JobState::Scheduled
            | JobState::Available
            | JobState::Retryable
            | JobState::Blocked
            | JobState::Suspended => {
                self.state = JobState::Cancelled;
                self.note(at, HistoryKind::Cancelled, "");
            }
            JobState::Completed | JobState::Cancelled | JobState::Discarded => {}
        }
    }

    /// scheduled | retryable | blocked | suspended -> available
    ///
    /// A job that is already due and only awaits a tick keeps its position in the claim order.
    pub(crate) fn retry(&mut self, at: At) {
        match self.state {
            JobState::Scheduled | JobState::Retryable | JobState::Blocked | JobState::Suspended => {
                self.options.remove(JobOption::is_condition);
                let waited_for_time = matches!(self.state, JobState::Scheduled | JobState::Retryable);
                self.state = JobState::Available;
                self.run_at_ms = if waited_for_time { self.run_at_ms.min(at.now) } else { at.now };
                self.note(at, HistoryKind::Retried, "");
            }
            JobState::Available
            | JobState::Running
            | JobState::Completed
            | JobState::Cancelled
            | JobState::Discarded => {}
        }
    }

    /// cancelled | discarded -> available | blocked
    ///
    /// `options` replaces the job's options. The job is blocked if they contain any conditions.
    pub(crate) fn requeue(&mut self, options: Vec<JobOption>, format: LogFormat, at: At) {
        debug_assert!(matches!(self.state, JobState::Cancelled | JobState::Discarded), "job {} is requeued", self.id);
        self.options = JobOptions::new(options);
        self.options.remove(|option| matches!(option, JobOption::Expires { .. } | JobOption::CancelledBy(_)));
        if self.conditions().next().is_some() {
            self.state = JobState::Blocked;
        } else {
            self.state = JobState::Available;
            self.run_at_ms = at.now;
        }
        self.end.finished_at_ms = None;
        self.end.finish_seq = None;
        // The job gets one attempt even if none are left. Workers protect a job whose maximum is 1, so that must stay.
        if !format.has(Feature::FixedMaxAttempts) {
            self.max_attempts = self.max_attempts.max(self.attempt.saturating_add(1));
        }
        self.note(at, HistoryKind::Retried, "");
    }

    /// scheduled | retryable -> available;  running -> retryable | discarded | cancelled
    ///
    /// A job that has expired before its start is discarded. A job that is only due because the clocks went back and
    /// forth keeps its state.
    pub(crate) fn come_due(&mut self, at: At) {
        if self.state != JobState::Running && self.due_ms().is_none_or(|due_ms| due_ms > at.now) {
            return;
        }
        if self.has_expired(at.now) {
            self.state = JobState::Discarded;
            self.set_error(Some("expired before it started".into()));
            self.note(at, HistoryKind::Discarded, DiscardReason::Expired.as_str());
        } else if self.state == JobState::Running {
            self.lose_lease(at);
        } else {
            self.state = JobState::Available;
            self.note(at, HistoryKind::Available, "");
        }
    }

    pub(crate) fn has_expired(&self, now: LogTime) -> bool {
        self.expires_at_ms().is_some_and(|expires_at_ms| expires_at_ms <= now)
    }

    /// Ends an attempt whose lease has expired or that has timed out. We report whichever limit was reached first.
    fn lose_lease(&mut self, at: At) {
        let Some(lease) = &self.lease else { return };
        let (what, error) = match lease.timeout_at_ms {
            Some(timeout_at_ms) if timeout_at_ms <= lease.deadline_ms => {
                let limit_ms = self.timeout_ms.unwrap_or(Millis::ZERO);
                (HistoryKind::TimedOut, format!("timed out: attempt {} took over {limit_ms} ms", self.attempt))
            }
            Some(_) | None => {
                (HistoryKind::LeaseExpired, format!("lease expired: worker {} fell silent", lease.worker))
            }
        };
        self.note(at, what, &error);
        self.set_error(Some(error));
        self.end_attempt(None, false, at);
    }

    /// Ends an unsuccessful attempt. The job is cancelled if a cancel was requested, discarded if it cannot be retried,
    /// and otherwise retried after its backoff.
    fn end_attempt(&mut self, retry_after_ms: Option<Millis>, non_retryable: bool, at: At) {
        self.lease = None;
        if std::mem::take(&mut self.cancel_requested) {
            self.state = JobState::Cancelled;
            self.note(at, HistoryKind::Cancelled, "");
        } else if non_retryable || self.attempt >= self.max_attempts {
            let reason = if non_retryable { DiscardReason::NonRetryable } else { DiscardReason::Exhausted };
            self.state = JobState::Discarded;
            self.note(at, HistoryKind::Discarded, reason.as_str());
        } else {
            let wait_ms = retry_after_ms.unwrap_or_else(|| backoff::delay_ms(self.backoff, self.id, self.attempt));
            self.state = JobState::Retryable;
            self.run_at_ms = at.now + wait_ms;
        }
    }

    /// Appends an event to the history. Truncates a long note, and drops the oldest event if the history is full.
    pub(crate) fn note(&mut self, at: At, what: HistoryKind, note: &str) {
        if self.history_len() == HISTORY_MAX {
            self.drop_oldest_event();
        }
        let note = note[..note.floor_char_boundary(NOTE_BYTES_MAX)].into();
        self.history.push(HistoryEvent { at_ms: at.now, index: at.index, attempt: self.attempt, what, note });
    }
}

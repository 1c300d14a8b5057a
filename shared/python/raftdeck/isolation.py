"""Starts the jobs that may have killed a worker one by one, so that the guilty one uses up only its own attempts.

`shared/src/worker/suspects.rs` has the same rule.
"""

import time
from typing import NamedTuple

from .leases import End, Lease, Note, Outcome

# In seconds.
ALONE_FOR = 10.0  # After this time, a job keeps no other one waiting.
SNOOZE_MIN = 1.0

WAITS = Note("raftdeck-isolated", "isolation: it waits, because this job or a running one may have crashed a worker")


class Record(NamedTuple):
    crashes: int  # in a row, up to the last attempt
    is_last_attempt: bool
    admitted_at: float

    def excludes(self, other: "Record") -> bool:
        lesser, suspect = sorted((self, other))
        if not lesser.crashes:
            return suspect.crashes > 1 and lesser.is_last_attempt
        return suspect.crashes > 1 or suspect.is_last_attempt or lesser.is_last_attempt


class Isolation:
    """With `counts_expiries`, an expired lease counts as a crash. The last `spare_attempts` of a job do not run it."""

    def __init__(self, counts_expiries: bool, spare_attempts: int) -> None:
        self._counts_expiries = counts_expiries
        self._spare_attempts = spare_attempts
        self._held: dict[Lease, Record] = {}
        self._suspects: dict[Lease, Record] = {}  # those of them with a crash

    def admit(self, lease: Lease) -> Outcome | None:
        """Returns the outcome that postpones a job, if it must wait."""
        now = time.monotonic()
        job = lease.job
        own = Record(self._crashes(lease), job.attempt + self._spare_attempts >= job.max_attempts, now)
        for other in (self._held if own.crashes else self._suspects).values():
            if (age := now - other.admitted_at) < ALONE_FOR and own.excludes(other):
                # Each snooze is an event in the short history of the job, so they grow longer.
                delay = max(min(age, ALONE_FOR - age), SNOOZE_MIN)
                return Outcome(End.RELEASE, delay_ms=1000 * round(delay), note=WAITS)
        self._held[lease] = own
        if own.crashes:
            self._suspects[lease] = own
        return None

    def forget(self, lease: Lease) -> None:
        """A job suffers from a crash until the cluster has recorded its outcome."""
        self._held.pop(lease, None)
        self._suspects.pop(lease, None)

    def _crashes(self, lease: Lease) -> int:
        job = lease.job
        if self._counts_expiries:
            return job.lost_attempts
        if not lease.has_crashed_in(job.attempt - 1):
            return 0
        return 2 if lease.has_crashed_in(job.attempt - 2) else 1

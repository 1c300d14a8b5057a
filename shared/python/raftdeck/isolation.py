"""Starts jobs that may have crashed a worker one at a time, so that the culprit uses up only its own attempts.

`shared/src/worker/suspects.rs` implements the same rule.
"""

from typing import NamedTuple

from . import clock
from .leases import End, Lease, Note, Outcome

# In seconds.
ALONE_FOR = 10.0  # A job stops excluding other jobs once it has run this long.
SNOOZE_MIN = 1.0

WAITS = Note("raftdeck-isolated", "isolation: it waits, because this job or a running one may have crashed a worker")


class Record(NamedTuple):
    crashes: int  # consecutive crashes, ending with the previous attempt
    is_last_attempt: bool
    admitted_at: float

    def excludes(self, other: "Record") -> bool:
        lesser, suspect = sorted((self, other))
        if not lesser.crashes:
            return suspect.crashes > 1 and lesser.is_last_attempt
        return suspect.crashes > 1 or suspect.is_last_attempt or lesser.is_last_attempt


class Isolation:
    """Decides which jobs may run together.

    With `counts_expiries`, an expired lease counts as a crash. A job's last `spare_attempts` attempts do not run it.
    """

    def __init__(self, counts_expiries: bool, spare_attempts: int) -> None:
        self._counts_expiries = counts_expiries
        self._spare_attempts = spare_attempts
        self._held: dict[Lease, Record] = {}
        self._suspects: dict[Lease, Record] = {}  # the held jobs that have had a crash

    def admit(self, lease: Lease) -> Outcome | None:
        """Admits a job, or returns an outcome that postpones it if it must wait."""
        now = clock.monotonic()
        job = lease.job
        own = Record(self._crashes(lease), job.attempt + self._spare_attempts >= job.max_attempts, now)
        for other in (self._held if own.crashes else self._suspects).values():
            if (age := now - other.admitted_at) < ALONE_FOR and own.excludes(other):
                # Each snooze adds an event to the job's short history, so make them progressively longer.
                delay = max(min(age, ALONE_FOR - age), SNOOZE_MIN)
                return Outcome(End.RELEASE, delay_ms=1000 * round(delay), note=WAITS)
        self._held[lease] = own
        if own.crashes:
            self._suspects[lease] = own
        return None

    def forget(self, lease: Lease) -> None:
        """Forgets a job. Call this only once its outcome is recorded, since a crash can affect it until then."""
        self._held.pop(lease, None)
        self._suspects.pop(lease, None)

    def _crashes(self, lease: Lease) -> int:
        job = lease.job
        if self._counts_expiries:
            return job.lost_attempts
        if not lease.has_crashed_in(job.attempt - 1):
            return 0
        return 2 if lease.has_crashed_in(job.attempt - 2) else 1

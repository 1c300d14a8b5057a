"""Handles a task that may run only once, and whose worker has gone silent.

The task may still be running, so its job waits. If the original worker comes back, it no longer has a lease, so it
writes the outcome to a key. The next worker to claim the job settles it with that outcome. If the original worker comes
back only after all the waits (15 leases), the task still stores its result and continues its chain, but the job stays
discarded.
"""

# mypy: disable-error-code="import-untyped"

import json
import math
from contextlib import suppress
from itertools import pairwise, takewhile

from celery import current_app

from .. import jobs_pb2 as wire
from ..caller import TIMEOUT
from ..client import Client
from ..errors import Error, Refused
from ..leases import DONE, STARTED_STEP, End, Lease, Note, Outcome
from .delivery import SKIPPED
from .messages import STORED_BY
from .settings import Settings
from .store import DAY, NOTICE, store_of

# The successive delays of the job, in lease lengths.
WAITS = (1, 2, 4, 8)

# A query for the jobs that may be running in a silent worker.
SILENT = 'error:"lease expired: worker"'
NOT_SILENT = f"!{SILENT}"

# Events in the history of a job.
CLAIMED = "claimed"
EXPIRED = "lease_expired"
CANCELLED = "cancelled"
RETRIED = "retried"
SUSPENDED = "suspended"
ENDS = {"completed", "discarded", CANCELLED}

STILL_RUNS = b"runs"
STILL_RUNS_FOR = 60.0  # seconds


def earlier_start(client: Client, lease: Lease, late: "LateOutcomes") -> float | None:
    """Returns the Unix time of an earlier claim, if the task started then and never reported an outcome.

    The time is infinite if the cluster cannot be read.
    """
    started_in = lease.noted_in(STARTED_STEP)
    if started_in == lease.job.attempt:
        return None  # Its worker stopped the task and released the job.
    # Also check for a wait: many waits push the expiry out of the history, which makes the start look older.
    if not any(map(lease.is_noted_since_last_outcome, (STARTED_STEP, _step(WAITS[0])))):
        return None
    try:
        job = client.get(lease.job.id)
        since_expiry = _since_expiry(job)
        if RETRIED in since_expiry and (since_expiry & ENDS or not late.has_worker_returned(lease)):
            return None  # An operator wants it to run again.
    except Error:
        return math.inf
    claims = [event.at_ms for event in job.history if event.what == CLAIMED and event.attempt == started_in]
    return max(claims, default=job.submitted_at_ms) / 1000


def is_retry_needless(client: Client, lease: Lease, late: "LateOutcomes", task_id: str) -> bool:
    """Returns whether the job was retried for lack of an outcome, although its task succeeded. False if in doubt."""
    started_in = lease.noted_in(STARTED_STEP)
    if started_in is None or (lease.noted_in(_step(WAITS[0])) or 0) <= started_in:
        return False
    with suppress(Exception):  # The cluster or the backend is unreachable.
        events = {event.what for event in client.get(lease.job.id).history}
        if RETRIED not in events or CANCELLED in events:
            return False
        if outcome := late.reported(lease):
            return outcome == DONE
        backend = current_app.backend
        if backend.as_uri().startswith("raftdeck:"):  # Only our backend records the job.
            return bool(backend.get_task_meta(task_id, cache=False).get(STORED_BY) == lease.job.id)
    return False


def purge(client: Client, job_id: int) -> bool:
    """Cancels a job whose lease has expired, unless it only waits for the outcome of its task."""
    with suppress(Refused):  # The job is no longer waiting.
        job = client.get(job_id)
        has_started = any(
            step.name == STARTED_STEP and step.value == b"%d" % job.attempt for step in job.progress.steps
        )
        if not has_started or RETRIED in _since_expiry(job):
            client.suspend(job_id)  # Blocks claims, and lets a returning worker tell a purge from a cancel.
            client.cancel(job_id)
            return True
    return False


def is_cancelled_since_claim(job: wire.Job, lease: Lease) -> bool:
    """Returns whether the job was cancelled since our claim, even if it was then retried.

    A plain revoke and a purge do not count.
    """
    claimed_at_ms = lease.job.deadline_ms - lease.job.lease_ms
    return any(
        event.what == CANCELLED
        and event.at_ms >= claimed_at_ms
        and cause.note != SKIPPED.error
        and (cause.what != SUSPENDED or event.note == "terminated")
        for cause, event in pairwise(job.history)
    )


class LateOutcomes:
    def __init__(self, settings: Settings) -> None:
        self._store = store_of(settings, TIMEOUT)
        self._lease_ms = 1000 * settings.lease

    def report_running(self, lease: Lease) -> None:
        self._store.put(self._key(lease, lease.job.attempt) + STILL_RUNS, NOTICE, STILL_RUNS_FOR)

    def report(self, lease: Lease, outcome: Outcome) -> None:
        value = json.dumps([outcome.end.name, outcome.error]).encode()
        self._store.put(self._key(lease, lease.job.attempt), NOTICE + value, DAY)

    def reported(self, lease: Lease) -> Outcome | None:
        if value := self._read(lease):
            end, error = json.loads(value)
            return Outcome(End[end], error=error)
        return None

    def has_worker_returned(self, lease: Lease) -> bool:
        return self._read(lease, STILL_RUNS) is not None or self.reported(lease) is not None

    def postponement(self, lease: Lease) -> Outcome | None:
        """Returns the outcome that delays the job again, or `None` if it has waited long enough."""
        started_in = lease.noted_in(STARTED_STEP) or 0
        left = [leases for leases in WAITS if (lease.noted_in(_step(leases)) or 0) <= started_in]
        if self._read(lease, STILL_RUNS) is not None:
            left = [WAITS[0]]
        if not left:
            return None
        note = Note(_step(left[0]), "its worker fell silent, and may still run it; the job waits for the outcome")
        return Outcome(End.RELEASE, delay_ms=left[0] * self._lease_ms, note=note)

    def _read(self, lease: Lease, suffix: bytes = b"") -> bytes | None:
        with suppress(Refused):  # This user may not access keys.
            return self._store.read(self._key(lease, lease.noted_in(STARTED_STEP)) + suffix)
        return None

    def _key(self, lease: Lease, attempt: int | None) -> bytes:
        return self._store.key(f"outcomes/{lease.job.id}-{attempt}/")


def _since_expiry(job: wire.Job) -> set[str]:
    return set(takewhile(lambda what: what != EXPIRED, (event.what for event in reversed(job.history))))


def _step(leases: int) -> str:
    return f"raftdeck-wait-{leases}"

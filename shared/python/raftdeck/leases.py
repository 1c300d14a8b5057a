"""Job leases, and the calls that renew and settle them. Used by both the engine and its keeper."""

import logging
import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from typing import NamedTuple

from google.protobuf.message import Message

from . import clock, groups
from . import jobs_pb2 as wire
from .caller import TIMEOUT, Caller
from .codes import StatusCode as Code
from .errors import Error, Refused
from .values import cut

# Limits of the cluster.
LEASES_MAX = 1000
LEASE_MIN = 1.0  # seconds
BATCH_BYTES_MAX = 4 << 20
ERROR_BYTES_MAX = 4096

# The step that records the start of a job that may run only once.
STARTED_STEP = "started"
NOTES_AT_A_TIME = 32

logger = logging.getLogger("raftdeck")


class Phase(IntEnum):
    """How far a job has got in its worker. This determines what happens to the job if the worker dies."""

    RESERVED = auto()
    STARTED = auto()
    STARTED_ONCE = auto()  # It must not start again.
    ENDED = auto()
    ENDED_ONCE = auto()
    RETURNED = auto()  # It is being returned without having started.
    COMPLETED = auto()  # It has succeeded with an empty result.
    GONE = auto()


ONLY_ONCE = (Phase.STARTED_ONCE, Phase.ENDED_ONCE)


class End(Enum):
    ACK = auto()
    FAIL = auto()
    DISCARD = auto()
    CANCEL = auto()  # falls back to DISCARD if the user may not cancel
    RELEASE = auto()


class Note(NamedTuple):
    """A note about a job for later workers. It is stored as a step whose value is the current attempt."""

    step: str
    line: str = ""  # a line for the job's log


@dataclass(frozen=True)
class Outcome:
    end: End
    result: bytes = b""
    error: str = ""
    delay_ms: int | None = None
    note: Note | None = None
    lacks_result: bool = False  # `result` then says why
    misfit: str = ""  # why the arguments of a released job do not fit


DONE = Outcome(End.ACK)
RELEASED = Outcome(End.RELEASE)


class Lease:
    """A claimed job. The holder sets `on_stop`, `on_settled` and `on_refused`, and the engine's threads call them."""

    def __init__(self, job: wire.ClaimedJob, group_count: int, valid_until: float = math.inf) -> None:
        self.job = job
        self.ref = wire.LeaseRef(job=job.id, token=job.token)
        self.group = groups.of_job(job.id, group_count)
        self.phase = Phase.RESERVED
        self.valid_until = (
            valid_until  # Measured from when we sent the request, so it ends before the cluster's lease does.
        )
        self.stop_reason = ""
        self.is_cancelled = False
        self.is_lost = False
        self.times_out_at = math.inf  # set if the worker enforces the timeout
        self.on_stop: Callable[[], object] | None = None
        self.on_settled: Callable[[], object] | None = None
        self.on_refused: Callable[[], object] | None = None  # The outcome arrived after the lease had ended.

    def may_start(self) -> bool:
        return self.phase < Phase.ENDED and not self.stop_reason and clock.monotonic() < self.valid_until

    def runs_past_timeout(self, by: float = 0.0) -> bool:
        return Phase.RESERVED < self.phase < Phase.ENDED and clock.monotonic() >= self.times_out_at + by

    def would_start_twice_after(self, outcome: Outcome) -> bool:
        """Returns whether this outcome would requeue a started single-attempt job without the handler asking."""
        is_interrupted = outcome.end == End.RELEASE and outcome.delay_ms is None  # A snooze has a delay.
        returns_to_queue = is_interrupted and not (self.is_cancelled or self.is_lost)
        return returns_to_queue and self.phase != Phase.RESERVED and self.job.max_attempts == 1

    def phase_after(self, outcome: Outcome) -> Phase:
        if outcome == DONE:
            return Phase.COMPLETED
        if outcome.end == End.RELEASE and self.phase == Phase.RESERVED:
            return Phase.RETURNED
        return Phase.ENDED_ONCE if self.phase == Phase.STARTED_ONCE else Phase.ENDED

    def stop(self, reason: str) -> None:
        self.stop_reason = self.stop_reason or reason
        if on_stop := self.on_stop:
            on_stop()

    def noted_in(self, step: str) -> int | None:
        """Returns the last attempt in which the `Note` with this step was recorded."""
        return next((int(own.value) for own in self.job.steps if own.name == step and own.value.isdigit()), None)

    def is_noted_since_last_outcome(self, step: str) -> bool:
        attempt = self.noted_in(step)
        return attempt is not None and attempt >= self.job.attempt - self.job.lost_attempts

    def has_crashed_in(self, attempt: int) -> bool:
        """Returns whether a keeper saw the worker die during this attempt. Only the last two attempts are known."""
        return self.noted_in(_crash_note(attempt).step) == attempt


def renew(client: Caller, leases: Iterable[Lease], length: float, timeout: float) -> None:
    """Renews leases, and stops the jobs that were cancelled or have lost their lease."""
    for batch in _batches(leases):
        request = wire.HeartbeatLeasesRequest(leases=[lease.ref for lease in batch], lease_ms=round(length * 1000))
        sent_at = clock.monotonic()
        with logged("renew leases"):
            for lease, renewal in zip(batch, client.call(request, timeout).renewals, strict=True):
                if not renewal.refused:
                    lease.valid_until = sent_at + length
                if (renewal.refused or renewal.cancel_requested) and lease.phase < Phase.ENDED:
                    lease.is_lost = bool(renewal.refused)
                    lease.is_cancelled |= renewal.cancel_requested
                    lease.stop(renewal.refused or "the job is cancelled")


def settle(client: Caller, outcomes: dict[Lease, Outcome], timeout: float = TIMEOUT) -> Iterator[list[Lease]]:
    """Sends outcomes in batches, yielding each batch once it is answered. After an error, the rest can be resent."""
    _record(client, {lease: outcome.note for lease, outcome in outcomes.items() if outcome.note}, timeout)
    alike = defaultdict(list)
    for lease, outcome in outcomes.items():
        alike[outcome.end, outcome.delay_ms, outcome.misfit].append(lease)
    for leases in alike.values():
        largest = max(len(outcomes[lease].result) + ERROR_BYTES_MAX for lease in leases)
        for batch in _batches(leases, max(min(BATCH_BYTES_MAX // largest, LEASES_MAX), 1)):
            _settle_alike(client, {lease: outcomes[lease] for lease in batch}, timeout)
            yield batch


def record_starts(client: Caller, leases: Iterable[Lease], timeout: float = TIMEOUT) -> None:
    """Records the start of the jobs that may run only once."""
    _record(client, {lease: Note(STARTED_STEP) for lease in leases if lease.phase in ONLY_ONCE}, timeout)


def abandon(client: Caller, leases: list[Lease], timeout: float, has_crashed: bool) -> None:
    """Settles the jobs of a worker that has exited. Only the jobs that it was running lose an attempt."""
    known = {Phase.RESERVED: RELEASED, Phase.RETURNED: RELEASED, Phase.COMPLETED: DONE}
    outcomes = {lease: known[lease.phase] for lease in leases if lease.phase in known}
    outcomes |= {lease: _ended_with_process(lease) for lease in leases if lease.runs_past_timeout()}
    interrupted = [lease for lease in leases if lease not in outcomes]
    with logged("give jobs back"):
        list(settle(client, outcomes, timeout))
        record_starts(client, interrupted, timeout)
        if has_crashed:
            _record(client, {lease: _crash_note(lease.job.attempt) for lease in interrupted}, timeout)
    # Let the leases expire quickly instead of failing the jobs, because no handler reported an outcome.
    renew(client, interrupted, LEASE_MIN, timeout)


def error_text(error: BaseException, traceback: str) -> str:
    """Formats an error. Keeps the end of a long traceback, which shows the line that failed."""
    head = cut(f"{type(error).__name__}: {error}", ERROR_BYTES_MAX // 2) + "\n"
    tail = traceback.encode(errors="replace")[len(head.encode()) - ERROR_BYTES_MAX :]
    return head + tail.decode(errors="ignore")


@contextmanager
def logged(action: str) -> Iterator[None]:
    """Logs a failed call and continues."""
    try:
        yield
    except Error as error:
        logger.warning("cannot %s: %s", action, error)


def _ended_with_process(lease: Lease) -> Outcome:
    error = f"timed out: attempt {lease.job.attempt} took over {lease.job.timeout_ms} ms, and ended with its process"
    return Outcome(End.FAIL, error=error)


def _crash_note(attempt: int) -> Note:
    """Returns the note for a crash. A job has room for few steps, so we alternate between two names."""
    return Note(f"raftdeck-crash-{attempt % 2}", f"its worker crashed in attempt {attempt}")


def _record(client: Caller, notes: dict[Lease, Note], timeout: float) -> None:
    """Records notes. Each job needs its own request, so we send them concurrently to share commits."""

    def record(lease: Lease) -> None:
        step, line = notes[lease]
        steps = [wire.Step(name=step, value=b"%d" % lease.job.attempt)]
        progress = wire.Progress(steps=steps, log=[line] if line else [])
        with suppress(Refused):  # The lease has ended.
            client.call(wire.ReportRequest(lease=lease.ref, progress=progress), timeout)

    new = [lease for lease, note in notes.items() if lease.noted_in(note.step) != lease.job.attempt]
    if len(new) == 1:
        record(new[0])
    elif new:
        with ThreadPoolExecutor(NOTES_AT_A_TIME, "raftdeck") as threads:
            list(threads.map(record, new))


def _settle_alike(client: Caller, outcomes: dict[Lease, Outcome], timeout: float) -> None:
    for lease, outcome in outcomes.items():
        if outcome.end == End.CANCEL and not lease.is_cancelled:
            with suppress(Refused):
                client.call(wire.CancelRequest(id=lease.job.id), timeout)
    try:
        reply = client.call(_request(outcomes), timeout)
    except Refused as refusal:
        if refusal.code in (Code.RESOURCE_EXHAUSTED, Code.UNAUTHENTICATED):
            raise
        for lease, outcome in outcomes.items():
            if len(outcomes) > 1:  # Retry one by one, so that a bad outcome does not spoil the others.
                _settle_alike(client, {lease: outcome}, timeout)
            elif outcome.delay_ms is not None and refusal.code == Code.INVALID_ARGUMENT:  # The delay is too long.
                error = f"{refusal}\n{outcome.error}".strip()
                _settle_alike(client, {lease: Outcome(End.FAIL, error=error)}, timeout)
            else:
                logger.warning("cannot settle job %d: %s", lease.job.id, refusal)
        return
    for lease, settled in zip(outcomes, reply.settled, strict=True):
        if settled.refused and not lease.stop_reason:
            logger.warning("cannot settle job %d: %s", lease.job.id, settled.refused)
        if outcomes[lease].misfit and settled.state == wire.JOB_STATE_DISCARDED:
            logger.warning("job %d (%s) is discarded: no worker has fitted it", lease.job.id, lease.job.handler)
        if callback := lease.on_refused if settled.refused else lease.on_settled:
            callback()


def _request(outcomes: dict[Lease, Outcome]) -> Message:
    first = next(iter(outcomes.values()))
    if first.end == End.ACK:
        return wire.AckRequest(
            acks=[
                wire.Ack(lease=lease.ref, result=own.result, lacks_result=own.lacks_result)
                for lease, own in outcomes.items()
            ]
        )
    if first.end == End.RELEASE:  # A release also completes a cancellation that a client has requested.
        misfit = cut(first.misfit, ERROR_BYTES_MAX)
        return wire.ReleaseRequest(leases=[lease.ref for lease in outcomes], delay_ms=first.delay_ms, misfit=misfit)
    request = wire.FailRequest()
    for lease, own in outcomes.items():
        error = cut(own.error, ERROR_BYTES_MAX)
        is_final = own.end != End.FAIL
        request.failures.add(lease=lease.ref, error=error, retry_after_ms=own.delay_ms, non_retryable=is_final)
    return request


def _batches(leases: Iterable[Lease], size: int = LEASES_MAX) -> Iterator[list[Lease]]:
    of_group = defaultdict(list)
    for lease in leases:
        of_group[lease.group].append(lease)
    for own in of_group.values():
        for start in range(0, len(own), size):
            yield own[start : start + size]

"""The job that a handler receives, and the exceptions that a handler raises to decide how the job ends."""

import asyncio
import builtins
import json
import logging
import threading
import traceback
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime, timezone
from functools import partial
from types import AsyncGeneratorType, GeneratorType
from typing import Any, TypeVar, cast

from . import clock
from . import jobs_pb2 as wire
from .client import Client
from .codes import StatusCode as Code
from .errors import NoResult, NotDone, Refused, Unknown
from .interrupts import Interrupted, Interruptible, shielded
from .leases import ERROR_BYTES_MAX, RELEASED, End, Outcome, error_text, logged, logger
from .options import JobRef
from .results import JobState
from .timeouts import frames_of_handler, in_one_line, stack_of_coroutine
from .values import Duration, Value, cut, duration_ms, to_bytes, to_seconds

# Limits of the cluster.
LOG_LINES_MAX = 20
LOG_LINE_BYTES_MAX = 256
RESULT_BYTES_MAX = 64 << 10

# In seconds.
REPORT_AGAIN_AFTER = 0.2

# For a cluster that is too old to choose the delay.
MISFIT_DELAY_MS = 5000

T = TypeVar("T")


class Snooze(Exception):
    """Raise this to run the job again after some time. The attempt does not count."""

    def __init__(self, seconds: Duration) -> None:
        super().__init__(seconds)
        self.delay_ms = max(duration_ms("Snooze", seconds), 0)


class Retry(Exception):
    """Raise this to fail the attempt, and to choose the delay before the next one. The attempt counts."""

    def __init__(self, error: object, delay: Duration) -> None:
        super().__init__(error, delay)
        self.delay_ms = max(duration_ms("delay", delay), 0)

    def __str__(self) -> str:
        return str(self.args[0])


class Discard(Exception):
    """Raise this to fail the job without further attempts."""


class Misfit(Exception):
    """The job's arguments do not fit this worker's function, which has not started."""


class Parent(JobRef):
    """A job that another job depends on. `state` is how it ended, such as `"completed"`.

    `missing_result` says why the result of a completed parent did not come with the job, and is otherwise empty.
    """

    def __init__(self, client: Client, parent: wire.ParentJob) -> None:
        self.id = parent.id
        self.state = JobState(parent.state)
        self.missing_result = parent.missing_result
        self._client = client
        self._result = parent.result if parent.HasField("result") else None

    @property
    def result(self) -> bytes | None:
        """The result, or `None` unless the parent completed. Fetched from the cluster if the job lacks it.

        Raises `NoResult` if the parent has none. Unless the handler catches that, its job is discarded.
        """
        if self._result is None and self.state == wire.JOB_STATE_COMPLETED:
            try:
                self._result = self._client.get(self.id).result
            except Refused as refusal:
                if refusal.code != Code.NOT_FOUND:
                    raise
                why = self.missing_result or f"job {self.id} has been deleted, or you may not read it"
                raise NoResult(why) from None
        return self._result

    def json(self) -> Any:
        """Returns the result parsed as JSON, or `None` if it is absent or empty."""
        return _json(self.result, f"the result of job {self.id}") if self.result else None


class Job(JobRef):
    """An attempt at a job, as passed to its handler.

    `schedule` and `scheduled_at` are the schedule that submitted the job and the time of this run. Both are `None` for
    other jobs. Progress and log lines are sent once a second.
    """

    def __init__(self, client: Client, claimed: wire.ClaimedJob) -> None:
        self.id = claimed.id
        self.handler = claimed.handler
        self.queue = claimed.queue
        self.payload = claimed.payload
        self.attempt = claimed.attempt  # from 1
        self.max_attempts = claimed.max_attempts
        self.token = claimed.token  # the fencing token, which increases with each claim
        self.schedule = claimed.schedule or None  # a name
        self.scheduled_at: datetime | None = None  # without jitter and delay
        if claimed.HasField("scheduled_at_ms"):
            self.scheduled_at = datetime.fromtimestamp(claimed.scheduled_at_ms / 1000, timezone.utc)
        self.parents = [Parent(client, parent) for parent in claimed.parents]  # in the order of its `after`
        self._client = client
        self._lease = wire.LeaseRef(job=claimed.id, token=claimed.token)
        self._steps = {step.name: step.value for step in claimed.steps}
        self._unstorable: list[tuple[str, Exception]] = []  # failed steps, with the error that the handler saw
        self._steps_running = 0
        self._calls_running = 0  # of `asyncio.to_thread`
        self._threads_changed = threading.Condition()  # guards these two counts
        self._interrupted = threading.Event()
        self._interrupted_at = float("inf")
        self._awaits_cluster = False
        self._worker_stopped = threading.Event()
        self._task: Future[None] | None = None  # Cancelling this cancels an async handler.
        self._awaited: Awaitable[Value] | None = None
        self._timeout_ms = claimed.timeout_ms
        self._threads = Interruptible() if claimed.timeout_ms else None
        self._timeout_error = ""  # set once the attempt has timed out
        self._reason = ""
        self._progress = self._reported = (0, 0)
        self._lines: deque[str] = deque(maxlen=LOG_LINES_MAX)
        self._reporting = threading.Lock()  # keeps the reports in order

    def json(self) -> Any:
        """Returns the payload parsed as JSON. If it is not JSON, the job fails without further attempts."""
        return _json(self.payload, "the payload")

    def check(self) -> None:
        """Raises `Interrupted` if the handler must stop. A timeout interrupts the handler even without this."""
        self.sleep(0)

    def sleep(self, seconds: Duration) -> None:
        """Sleeps, but raises `Interrupted` as soon as the handler must stop."""
        if self._interrupted.wait(to_seconds("sleep", seconds)):
            raise Interrupted(self._reason)

    def step(self, name: str, function: Callable[[], Value]) -> bytes:
        """Runs `function` as a named step and records its result, or returns the result from an earlier attempt.

        The name has 1 to 128 of the characters `a-z A-Z 0-9 . _ - :`. A job can have 100 steps, of 64 KiB in total. A
        step beyond these limits raises `Refused` after its function has run, and a value that cannot be encoded as JSON
        raises `TypeError` or `ValueError`. If the handler does not catch the error, the job is discarded. Raises
        `Interrupted` if the job must stop.
        """
        self.check()
        if name not in self._steps:
            self._count_steps(1)
            try:
                shielded(partial(self._record, name, function()))
            finally:
                self._count_steps(-1)
        return self._steps[name]

    def progress(self, done: float, total: float) -> None:
        """Reports how many units of work are done. Does not wait for the cluster."""
        checked = wire.Progress(done=int(min(done, total)), total=int(total))  # A wrong value raises in the handler.
        self._progress = (checked.done, checked.total)

    def log(self, line: str) -> None:
        """Appends a line to the job's log, which keeps the last 20 lines. Does not wait for the cluster."""
        self._lines.append(cut(line, LOG_LINE_BYTES_MAX))

    def _record(self, name: str, value: Value) -> None:
        try:
            step = wire.Step(name=name, value=to_bytes(value))
            self._report_step(step)
        except (Refused, TypeError, ValueError) as error:
            if not isinstance(error, Refused) or error.code in (Code.INVALID_ARGUMENT, Code.OUT_OF_RANGE):
                self._unstorable.append((name, error))
            raise
        self._steps[name] = step.value

    def _report_step(self, step: wire.Step) -> None:
        """Reports a step, retrying through an outage. If we gave up, the next attempt would repeat the step."""
        self._awaits_cluster = True
        try:
            while True:
                try:
                    return self._report(wire.Progress(steps=[step]))
                except (NotDone, Unknown):
                    if self._worker_stopped.wait(REPORT_AGAIN_AFTER):
                        raise
        finally:
            if self._reason:  # Restart the clock, since the handler could not stop while we blocked it.
                self._interrupted_at = clock.monotonic()
            self._awaits_cluster = False

    def _has_ignored_stop_for(self, seconds: float) -> bool:
        return not self._awaits_cluster and clock.monotonic() - self._interrupted_at >= seconds

    def _count_steps(self, change: int) -> None:
        with self._threads_changed:
            self._steps_running += change
            self._threads_changed.notify_all()

    def _count_calls(self, change: int) -> None:
        with self._threads_changed:
            self._calls_running += change
            self._threads_changed.notify_all()

    def _interrupt(self, reason: str) -> None:
        if not self._reason:
            self._reason, self._interrupted_at = reason, clock.monotonic()
        self._interrupted.set()
        if self._task:
            self._task.cancel()

    def _time_out(self) -> None:
        """Interrupts the handler, and logs where it was."""
        assert self._threads
        frames = frames_of_handler([stack_of_coroutine(self._awaited), *self._threads.stacks()])
        reason = f"timed out: attempt {self.attempt} took over {self._timeout_ms} ms"
        self._timeout_error = "".join([f"{reason}\n", *traceback.format_list(frames)])
        where = in_one_line(frames) or "a hook"
        logger.warning("job %d (%s) %s, at %s%s", self.id, self.handler, reason, where, self._fate())
        self._interrupt(reason)
        self._threads.interrupt()

    def _check_timeout(self) -> None:
        if self._timeout_error:
            raise Interrupted(self._reason)

    def _run_interruptibly(self, function: Callable[[], T]) -> T:
        return self._threads.call(function) if self._threads else function()

    def _run_call(self, function: Callable[[], T]) -> T:
        """Runs a blocking call of an async handler or hook. Only the handler's calls end at the timeout."""
        return self._run_interruptibly(function) if self._awaited else function()

    def _await(self, result: Awaitable[Value], run: Callable[[Future[None]], Value]) -> Value:
        """Waits for an async handler. `run` takes the future whose cancellation cancels the handler."""
        self._awaited = result
        stop = self._task = Future()
        if self._interrupted.is_set():
            stop.cancel()
        try:
            return run(stop)
        except asyncio.CancelledError:
            self.check()
            raise
        finally:
            with self._threads_changed:  # Cancelling a task does not stop the threads that work for it.
                self._threads_changed.wait_for(lambda: not self._steps_running)
                if self._reason:
                    self._threads_changed.wait_for(lambda: not self._calls_running)
            self._awaited = None

    def _flush(self) -> None:
        """Reports new progress and log lines. The lines of a report that fails are dropped."""
        with self._reporting, logged(f"report on job {self.id}"), suppress(Interrupted):
            done, total = self._progress
            lines = [self._lines.popleft() for _ in range(len(self._lines))]
            if lines or (done, total) != self._reported:
                self._reported = (done, total)
                self._report(wire.Progress(done=done, total=total, log=lines))

    def _report(self, progress: wire.Progress) -> None:
        try:
            self._client.call(wire.ReportRequest(lease=self._lease, progress=progress))
        except Refused as error:
            if error.code != Code.NOT_FOUND:
                raise
            self._interrupt(str(error))
            self.check()

    def _run(self, handler: Callable[["Job"], Value]) -> Outcome:
        running_job.set(self)
        try:
            return self._completion(handler(self))
        except BaseException as error:
            return self._outcome_of(_deciding(error))
        finally:
            self._flush()

    def _outcome_of(self, error: BaseException) -> Outcome:
        if isinstance(error, Interrupted):
            return Outcome(End.FAIL, error=self._timeout_error) if self._timeout_error else RELEASED
        if isinstance(error, Snooze):
            return Outcome(End.RELEASE, delay_ms=error.delay_ms)
        if isinstance(error, Misfit):
            logger.warning("job %d (%s) is given back for a newer worker: %s", self.id, self.handler, error)
            return Outcome(End.RELEASE, delay_ms=MISFIT_DELAY_MS, misfit=str(error))
        if isinstance(error, Discard | NoResult):
            return self._discard(str(error))
        for name, cause in self._unstorable:
            if cause is error:  # Every further attempt would redo the step and fail in the same way.
                return self._discard(f"the step {name!r:.140} cannot be stored: {error}")
        failed = f"attempt {self.attempt} at job {self.id} ({self.handler}) failed"
        if isinstance(error, Retry):
            level = logging.WARNING if self._fate() else logging.INFO
            logger.log(level, "%s: %s%s", failed, _first_line(error), self._fate())
        else:
            logger.exception("%s%s", failed, self._fate())
        delay_ms = error.delay_ms if isinstance(error, Retry) else None
        return Outcome(End.FAIL, error=error_text(error, traceback.format_exc()), delay_ms=delay_ms)

    def _discard(self, reason: str) -> Outcome:
        logger.warning("job %d (%s) is discarded: %s", self.id, self.handler, _first_line(reason))
        return Outcome(End.DISCARD, error=reason)

    def _fate(self) -> str:
        """Returns the end of the log line about a failed attempt."""
        return "; it has no attempts left, and is discarded" if self.attempt >= self.max_attempts else ""

    def _completion(self, value: Value) -> Outcome:
        """The handler has done its work, so the job completes even if its result cannot be stored."""
        refuse_generator(value)
        try:
            result = to_bytes(value)
        except Exception as error:
            why = f"it cannot be encoded: {error}"
        else:
            if len(result) <= RESULT_BYTES_MAX:
                return Outcome(End.ACK, result)
            why = f"it is {len(result)} bytes, the limit is {RESULT_BYTES_MAX}"
        logger.error("job %d completes with no result: %s", self.id, why)
        return Outcome(End.ACK, cut(why, ERROR_BYTES_MAX).encode(), lacks_result=True)


running_job: ContextVar[Job] = ContextVar("raftdeck_job")


def current_job() -> Job:
    """Returns the job that the calling task or handler is running."""
    try:
        return running_job.get()
    except LookupError:
        raise RuntimeError("no job is running here; in a test, use raftdeck.testing.call_handler") from None


def refuse_generator(result: object) -> None:
    """A function that returns a generator has not done its work yet, so its job must not complete."""
    if isinstance(result, GeneratorType | AsyncGeneratorType):
        raise Discard("expected a result, got a generator: return a list instead of using yield")


def _deciding(error: BaseException) -> BaseException:
    """Returns the exception that decides how a job ends, which a `TaskGroup` may have wrapped in a group.

    A `Discard` outranks all others. An ordinary error outranks a snooze, which would otherwise hide it.
    """
    if not isinstance(error, getattr(builtins, "BaseExceptionGroup", ())):  # Python 3.10 has no groups.
        return error
    members = [_deciding(member) for member in cast(Any, error).exceptions]
    for kind in (Discard, NoResult, Retry):
        for member in members:
            if isinstance(member, kind):
                return member
    if all(isinstance(member, Snooze | Interrupted) for member in members):
        return members[0]
    return error


def _first_line(text: object) -> str:
    return str(text).partition("\n")[0]


def _json(text: bytes, what: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise Discard(f"{what} is not JSON: {error}") from error

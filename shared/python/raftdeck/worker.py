"""A worker: it claims jobs, runs each in a thread of its own, and settles them.

Laws:
- a job is completed only if its handler has returned;
- a job takes a slot until its handler has ended, also if its lease is lost. Its outcome then travels with the next
  claim;
- claims, heartbeats and reports have a thread each, so that a slow one of them does not delay the others. Each
  Raft group has its own threads for claims and heartbeats.
"""

import asyncio
import inspect
import json
import logging
import os
import queue
import threading
import time
import traceback
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, TypeVar

from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import groups
from . import jobs_pb2 as wire
from .caller import with_next_call
from .client import Client, Error, Refused
from .forks import on_signals
from .keeper import Keeper
from .values import Value, process_name, to_bytes

# All times are in seconds.
REGISTER_EVERY = 30.0
LABELS_EVERY = 1.0  # It registers sooner if they have changed.
AWAIT_MAX = 10.0  # for a job in one of several groups
REPORT_EVERY = 1.0
CLAIM_WAIT = 1.0  # A worker that stops waits for its last claim.
STOP_TIMEOUT = 4.0  # of a call that may delay the stop of the worker
SECOND_SIGNAL_AFTER = 0.5
STUCK_AFTER = 5.0  # since a handler was asked to stop

# Limits of the cluster.
LEASES_MAX = 1000
LABELS_MAX = 16
ERROR_BYTES_MAX = 4096
LOG_LINES_MAX = 20
LOG_LINE_BYTES_MAX = 256

logger = logging.getLogger("raftdeck")


class Snooze(Exception):
    """Raise this to run the job again after some time. The attempt does not count."""

    def __init__(self, seconds: float) -> None:
        super().__init__(seconds)
        self.delay_ms = max(round(seconds * 1000), 0)


class Discard(Exception):
    """Raise this to fail the job without further attempts."""


class Interrupted(BaseException):
    """The job is cancelled, its lease is lost, or its worker stops. `except Exception` does not catch this."""


class Parent:
    """A job after which another one runs. `state` is how it has ended, such as `wire.JOB_STATE_COMPLETED`."""

    def __init__(self, client: Client, parent: wire.ParentJob) -> None:
        self.id = parent.id
        self.state = parent.state
        self._client = client
        self._result = parent.result if parent.HasField("result") else None

    @property
    def result(self) -> bytes | None:
        """`None` unless it has completed. A result that did not fit into the claim is read from the cluster."""
        if self._result is None and self.state == wire.JOB_STATE_COMPLETED:
            self._result = self._client.get(self.id).result
        return self._result

    def json(self) -> Any:
        """Returns the result, read as JSON; `None` if it is absent or empty."""
        return _json(self.result, f"the result of job {self.id}") if self.result else None


class Job:
    """An attempt at a job, as its handler gets it."""

    def __init__(self, client: Client, claimed: wire.ClaimedJob) -> None:
        self.id = claimed.id
        self.queue = claimed.queue
        self.payload = claimed.payload
        self.attempt = claimed.attempt  # from 1
        self.token = claimed.token  # fencing token: greater with each claim
        self.schedule = claimed.schedule or None  # the name of the schedule that has submitted it
        self.scheduled_at: datetime | None = None  # the time of that schedule for which it runs
        if claimed.HasField("scheduled_at_ms"):
            self.scheduled_at = datetime.fromtimestamp(claimed.scheduled_at_ms / 1000, UTC)
        self.parents = [Parent(client, parent) for parent in claimed.parents]  # in the order of its `after`
        self._client = client
        self._lease = wire.LeaseRef(job=claimed.id, token=claimed.token)
        self._renewed_at = time.monotonic()
        self._steps = {step.name: step.value for step in claimed.steps}
        self._steps_running = 0
        self._steps_changed = threading.Condition()
        self._interrupted = threading.Event()
        self._has_run = threading.Event()
        self._interrupted_at = float("inf")
        self._task: Future[Value] | None = None  # of an async handler
        self._reason = ""
        self._progress = self._reported = (0, 0)
        self._lines: deque[str] = deque(maxlen=LOG_LINES_MAX)
        self._reporting = threading.Lock()  # keeps the reports in order

    def json(self) -> Any:
        """Returns the payload, read as JSON. If it is none, the job fails without further attempts."""
        return _json(self.payload, "the payload")

    def check(self) -> None:
        """Raises `Interrupted` if the handler is to stop."""
        self.sleep(0)

    def sleep(self, seconds: float) -> None:
        """Sleeps, and raises `Interrupted` as soon as the handler is to stop."""
        if self._interrupted.wait(seconds):
            raise Interrupted(self._reason)

    def step(self, name: str, function: Callable[[], Value]) -> bytes:
        """Returns the recorded result of a step, or else runs `function` and records its result."""
        self.check()
        if name not in self._steps:
            self._count_steps(1)
            try:
                step = wire.Step(name=name, value=to_bytes(function()))
                self._report(wire.Progress(steps=[step]))
            finally:
                self._count_steps(-1)
            self._steps[name] = step.value
        return self._steps[name]

    def progress(self, done: int, total: int) -> None:
        """Says how many units of work are done. Does not wait for the cluster."""
        checked = wire.Progress(done=min(done, total), total=total)  # A wrong value raises here, in the handler.
        self._progress = (checked.done, checked.total)

    def log(self, line: str) -> None:
        """Adds a line to the log of the job, which keeps the last 20. Does not wait for the cluster."""
        self._lines.append(_cut(line, LOG_LINE_BYTES_MAX))

    def _count_steps(self, change: int) -> None:
        with self._steps_changed:
            self._steps_running += change
            self._steps_changed.notify_all()

    def _interrupt(self, reason: str) -> None:
        if not self._reason:
            self._reason, self._interrupted_at = reason, time.monotonic()
        self._interrupted.set()
        if self._task:
            self._task.cancel()

    def _await(self, result: Awaitable[Value], loop: asyncio.AbstractEventLoop) -> Value:
        """Runs an async handler to its end. If it is to stop, it is cancelled."""
        ended: Future[Value] = Future()
        stop = self._task = Future()

        async def run() -> None:
            task = asyncio.current_task()
            assert task
            stop.add_done_callback(lambda _: loop.call_soon_threadsafe(task.cancel))
            try:
                ended.set_result(await result)
            except BaseException as error:  # In the loop, `SystemExit` would end all handlers.
                ended.set_exception(error)

        if self._interrupted.is_set():
            stop.cancel()
        asyncio.run_coroutine_threadsafe(run(), loop)
        error = ended.exception()
        with self._steps_changed:  # A thread is not cancelled with the task that awaits it.
            self._steps_changed.wait_for(lambda: not self._steps_running)
        if isinstance(error, asyncio.CancelledError):
            self.check()
        if error is not None:
            raise error
        return ended.result()

    def _flush(self) -> None:
        """Reports new progress and log lines. The lines of a report that fails are dropped."""
        with self._reporting, _logged(f"report on job {self.id}"), suppress(Interrupted):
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

    def _run(self, handler: Callable[["Job"], Value], free_slot: Callable[[], bool]) -> None:
        """`free_slot` returns whether a claim follows."""
        outcome = self._outcome(handler)
        self._flush()
        with _logged(f"settle job {self.id}"):
            try:
                with with_next_call(free_slot()):
                    reply = self._client.call(outcome)
            except Refused as error:
                # The result is too large, and would be so again.
                is_final = error.code == Code.INVALID_ARGUMENT and isinstance(outcome, wire.AckRequest)
                reply = self._client.call(self._failure(str(error), non_retryable=is_final))
            if (refused := reply.settled[0].refused) and not self._interrupted.is_set():
                logger.warning("cannot settle job %d: %s", self.id, refused)

    def _outcome(self, handler: Callable[["Job"], Value]) -> Message:
        """Runs the handler, and returns the request that settles the job."""
        try:
            return wire.AckRequest(acks=[wire.Ack(lease=self._lease, result=_result(handler(self)))])
        except Interrupted:
            return wire.ReleaseRequest(leases=[self._lease])  # This cancels the job if a client has asked for that.
        except Snooze as snooze:
            return wire.ReleaseRequest(leases=[self._lease], delay_ms=snooze.delay_ms)
        except Discard as discard:
            return self._failure(str(discard), non_retryable=True)
        except BaseException as error:
            logger.exception("attempt %d at job %d failed", self.attempt, self.id)
            # The end of a traceback has the line that failed.
            head = _cut(f"{type(error).__name__}: {error}", ERROR_BYTES_MAX // 2) + "\n"
            tail = traceback.format_exc().encode(errors="replace")[len(head.encode()) - ERROR_BYTES_MAX :]
            return self._failure(head + tail.decode(errors="ignore"))

    def _failure(self, text: str, non_retryable: bool = False) -> wire.FailRequest:
        failure = wire.Failure(lease=self._lease, error=_cut(text, ERROR_BYTES_MAX), non_retryable=non_retryable)
        return wire.FailRequest(failures=[failure])


Handler = Callable[[Job], Value | Awaitable[Value]]
H = TypeVar("H", bound=Handler)


class Worker:
    """Runs up to `concurrency` jobs at a time, from `queues` or else from all queues.

    `name` must be unique in the cluster. `labels` has the capacity of each label; 0 is no limit. A job is retried if
    its worker is silent for `lease` seconds. When the worker stops, running jobs have `grace` seconds to finish.
    """

    def __init__(
        self,
        client: Client,
        name: str | None = None,
        *,
        queues: Iterable[str] = (),
        concurrency: int = 4,
        labels: Mapping[str, int] | None = None,
        lease: float = 10.0,
        grace: float = 25.0,
    ) -> None:
        if not 1 <= concurrency <= LEASES_MAX:
            raise ValueError(f"expected a concurrency from 1 to {LEASES_MAX}, got {concurrency}")
        self.name = name or process_name(os.getpid())
        self._client = client
        self._queues = [queues] if isinstance(queues, str) else list(queues)
        self._concurrency = concurrency
        self._labels = [wire.Label(name=label, capacity=capacity) for label, capacity in (labels or {}).items()]
        self._lease = lease
        self._grace = grace
        self._handlers: dict[str, Handler] = {}
        self._running: set[Job] = set()
        self._settling: set[Job] = set()  # those of them that need no slot any more
        self._changed = threading.Condition()  # guards these two and `_reserved`
        self._reserved = 0  # slots of pending claims
        self._turn = threading.Lock()  # lets the groups take slots in turn
        self._capacities = {label.name: threading.Semaphore(label.capacity) for label in self._labels if label.capacity}
        self._count = 0  # of Raft groups
        self._empty_at: dict[int, int] = {}  # the index of a group's last claim, if it got nothing
        # Requests to stop, each with its error if it has one. Unlike an event, this is safe in a signal handler.
        self._stops: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()
        self._keeper: Keeper | None = None
        self._loop: asyncio.AbstractEventLoop | None = None  # of all async handlers
        self._looked_at = time.monotonic()  # for leases that have expired
        self._stuck: set[Job] = set()
        self._stops_if_stuck = False  # because another process takes its place
        self._is_patient = False  # It stops for that reason alone, so its other jobs may take their time.
        self._signalled_at = float("inf")
        self._is_hurried = False
        self._stopping = threading.Event()
        self._stopped = threading.Event()

    def handler(self, name: str) -> Callable[[H], H]:
        """Makes the decorated function the handler of this name. Its return value is the result of the job."""

        def add(function: H) -> H:
            self._handlers[name] = function
            return function

        return add

    def run(self) -> None:
        """Runs jobs until `stop` is called or, in the main thread, until SIGTERM or SIGINT. A second signal ends the grace.

        Waits for a cluster that is down. Raises `Refused` if the cluster does not accept the worker.
        """
        if self._stopping.is_set():
            raise RuntimeError("this worker has stopped; expected a new one")
        with on_signals(self._on_signal), ExitStack() as started:
            while not self._count:
                if not self._stops.empty():
                    return
                with _logged("register", raise_refusal=True):
                    self._count = self._client.group_count(STOP_TIMEOUT)
            try:
                self._keeper = Keeper(self._client, self._lease, self._count, STUCK_AFTER, self._stops_if_stuck)
                started.callback(self._keeper.close)
            except OSError as cause:
                logger.warning("a handler that holds the GIL for %g s will lose its lease: %s", self._lease, cause)
            own = groups.of_queues(self._queues, self._count)
            for group in own:
                self._repeat(partial(self._claim, group, len(own) > 1), 0, until=self._stopping)
                self._repeat(partial(self._renew, group), self._lease / 4, until=self._stopped)
            registrations = [
                self._repeat(partial(self._stay_registered, group), 0, until=self._stopping)
                for group in groups.of_queues([], self._count)
            ]
            self._repeat(self._expire, self._lease / 20, until=self._stopped)
            self._repeat(self._flush, REPORT_EVERY, until=self._stopped)
            try:
                # A signal that another thread receives does not wake this one.
                while self._stops.empty():
                    with suppress(queue.Empty):
                        self._stops.put(self._stops.get(timeout=0.2))
                if error := self._stops.get():
                    raise error
            finally:
                self._drain(registrations)

    def stop(self) -> None:
        """Asks `run` to finish or release its jobs and to return. Does not wait for that."""
        self._is_patient = False
        self._stops.put(None)

    def _on_signal(self) -> None:
        # A wrapper may pass on a signal that this process has got, too.
        self._signalled_at = min(self._signalled_at, time.monotonic())
        self._is_hurried = time.monotonic() - self._signalled_at >= SECOND_SIGNAL_AFTER
        self.stop()

    def _repeat(self, action: Callable[[], None], pause: float, until: threading.Event) -> threading.Thread:
        """Repeats an action in a new thread. If it raises, the worker stops and `run` raises the error."""

        def repeat() -> None:
            try:
                while not until.wait(pause):
                    action()
            except Exception as error:
                self._stops.put(error)

        thread = threading.Thread(target=repeat, name="raftdeck", daemon=True)
        thread.start()
        return thread

    def _of(self, group: int) -> Client:
        return self._client.in_group(group) if self._count > 1 else self._client

    def _register(self, group: int, stopping: bool = False) -> bool:
        request = wire.RegisterRequest(
            worker=self.name, handlers=list(self._handlers), labels=self._labels, stopping=stopping
        )
        if self._stuck and len(self._labels) < LABELS_MAX:
            request.labels.add(name=f"stuck-{len(self._stuck)}-of-{self._concurrency}")
        with _logged("register", raise_refusal=not stopping):
            self._of(group).call(request, STOP_TIMEOUT)
            return True
        return False

    def _stay_registered(self, group: int) -> None:
        shown, due = 0, 0.0
        while not self._stopping.is_set():
            if (stuck := len(self._stuck)) == shown and time.monotonic() < due:
                self._stopping.wait(LABELS_EVERY)
            elif self._register(group):
                shown, due = stuck, time.monotonic() + REGISTER_EVERY
        self._register(group, stopping=True)

    def _claim(self, group: int, shares_slots: bool) -> None:
        """Claims jobs of one group. If other groups share the slots, it takes none while it waits for a job."""
        request = wire.ClaimRequest(
            worker=self.name,
            queues=self._queues,
            handlers=list(self._handlers),
            max_jobs=1,
            lease_ms=round(self._lease * 1000),
            wait_ms=round((AWAIT_MAX if shares_slots else CLAIM_WAIT) * 1000),
        )
        with _logged("claim jobs", raise_refusal=True):
            if shares_slots:
                awaiting = wire.AwaitJobsRequest(claim=request, after_index=self._empty_at.pop(group, 0))
                if not self._of(group).call(awaiting, 2 * AWAIT_MAX).available:
                    return
                request.wait_ms = 0
            with self._reserve((self._concurrency + 1) // 2 if shares_slots else self._concurrency) as slots:
                if self._stopping.is_set():
                    return
                request.max_jobs = slots
                sent_at = time.monotonic()
                if not (reply := self._of(group).call(request)).jobs:
                    self._empty_at[group] = reply.index
                    return
                jobs = [Job(self._client, claimed) for claimed in reply.jobs]
                with self._changed:
                    if self._stopped.is_set():
                        return  # The reply came too late: the leases expire.
                    self._running.update(jobs)
                # The first handler may hold the GIL, and another may have held it since the reply was sent.
                self._tell_keeper()
                if time.monotonic() - sent_at > self._lease / 2 + request.wait_ms / 1000:
                    self._renew(group)
                for job, claimed in zip(jobs, reply.jobs):
                    threading.Thread(target=self._execute, args=(job, claimed), daemon=True).start()

    @contextmanager
    def _reserve(self, most: int) -> Iterator[int]:
        """Waits for free slots, and holds them for a claim."""

        def free() -> int:
            return max(self._concurrency - len(self._running) + len(self._settling) - self._reserved, 0)

        with self._turn, self._changed:
            self._changed.wait_for(lambda: free() or self._stopping.is_set())
            slots = min(free(), most)
            self._reserved += slots
        try:
            yield slots
        finally:
            with self._changed:
                self._reserved -= slots
                self._changed.notify_all()

    def _execute(self, job: Job, claimed: wire.ClaimedJob) -> None:
        def handler(job: Job) -> Value:
            with ExitStack() as held:
                held.callback(self._tell_keeper)
                held.callback(job._has_run.set)
                job.check()
                # A group counts only its own jobs against the capacity of a label.
                for label in sorted(self._capacities.keys() & claimed.needs) if self._count > 1 else []:
                    held.enter_context(self._capacities[label])
                    job.check()
                result = self._handlers[claimed.handler](job)
                return job._await(result, self._event_loop()) if inspect.isawaitable(result) else result

        def free_slot() -> bool:
            with self._changed:
                # While the cluster does not answer, outcomes must not pile up. One heartbeat renews all leases.
                if len(self._settling) >= min(self._concurrency, LEASES_MAX - self._concurrency):
                    return False
                self._settling.add(job)
                self._changed.notify_all()
                return not self._reserved and not self._stopping.is_set()

        try:
            job._run(handler, free_slot)
        finally:
            with self._changed:
                self._settling.discard(job)
                self._running.remove(job)
                self._changed.notify_all()

    def _event_loop(self) -> asyncio.AbstractEventLoop:
        with self._changed:
            if not self._loop:
                self._loop = asyncio.new_event_loop()
                threading.Thread(target=self._run_loop, args=(self._loop,), name="raftdeck", daemon=True).start()
            return self._loop

    def _run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Runs until the worker has stopped and its last handler has ended."""
        while not self._stopped.is_set() or self._jobs():
            with suppress(SystemExit, KeyboardInterrupt):  # of a task that a handler has made
                loop.run_until_complete(asyncio.sleep(1))
        loop.close()

    def _tell_keeper(self) -> None:
        with self._changed:
            if self._keeper:
                jobs = (job for job in self._running if not job._interrupted.is_set())
                self._keeper.tell([(job.id, job.token, job._has_run.is_set()) for job in jobs])

    def _jobs(self, group: int | None = None) -> list[Job]:
        with self._changed:
            return [job for job in self._running if group in (None, groups.of_job(job.id, self._count))]

    def _renew(self, group: int) -> None:
        if not (jobs := self._jobs(group)):
            return
        sent_at = time.monotonic()
        request = wire.HeartbeatLeasesRequest(leases=[job._lease for job in jobs], lease_ms=round(self._lease * 1000))
        with _logged("renew leases"):
            for job, renewal in zip(jobs, self._client.call(request, self._lease / 2).renewals):
                job._renewed_at = sent_at
                if renewal.refused or renewal.cancel_requested:
                    job._interrupt(renewal.refused or "the job is cancelled")

    def _expire(self) -> None:
        """Interrupts the jobs that another worker may get, while this one cannot reach the leader."""
        now, jobs = time.monotonic(), self._jobs()
        if self._keeper and not self._keeper.runs() and not self._stopping.is_set():
            logger.warning("the keeper of leases has ended: a handler that holds the GIL may lose its lease")
            self._keeper = None
        was_held = now - self._looked_at > self._lease / 4 and self._keeper
        self._looked_at = now
        self._tell_keeper()
        for job in jobs:
            if was_held:  # The next renewal shows whether the keeper has kept the lease.
                job._renewed_at = max(job._renewed_at, now - self._lease / 2)
            if now - job._renewed_at >= self._lease:
                job._interrupt("the lease was not renewed in time")
        stuck = {job for job in jobs if now - job._interrupted_at >= STUCK_AFTER}
        for job in stuck - self._stuck:
            text = "the handler of job %d does not stop (%s); such handlers hold %d of %d slots"
            level = logging.ERROR if len(stuck) == self._concurrency else logging.WARNING
            logger.log(level, text, job.id, job._reason, len(stuck), self._concurrency)
            if self._stops_if_stuck and not self._stopping.is_set():
                self._is_patient = True
                self._stops.put(None)
        self._stuck = stuck

    def _flush(self) -> None:
        for job in self._jobs():
            job._flush()

    def _drain(self, registrations: list[threading.Thread]) -> None:
        """Stops the claims, waits for the running jobs, and releases those that take too long."""
        deadline = time.monotonic() + self._grace
        with self._changed:
            self._stopping.set()
            self._changed.notify_all()
        for thread in registrations:
            thread.join()
        with self._changed:
            self._changed.wait_for(lambda: not self._reserved, STOP_TIMEOUT)
            # The handler of a signal must take no lock, so it cannot notify.
            while self._running - self._stuck and not self._is_hurried:
                deadline = time.monotonic() + self._grace + 0.2 if self._is_patient else deadline
                if (left := deadline - time.monotonic()) <= 0:
                    break
                self._changed.wait(min(left, 0.2))
            self._stopped.set()
        for jobs in filter(None, map(self._jobs, groups.of_queues([], self._count))):
            for job in jobs:
                job._interrupt("the worker stops")
            with _logged("release jobs"):
                self._client.call(wire.ReleaseRequest(leases=[job._lease for job in jobs]), STOP_TIMEOUT)


@contextmanager
def _logged(action: str, raise_refusal: bool = False) -> Iterator[None]:
    """Logs the error of a call and continues. With `raise_refusal`, raises a refusal that waiting does not end."""
    try:
        yield
    except Error as error:
        if raise_refusal and isinstance(error, Refused) and error.code != Code.RESOURCE_EXHAUSTED:
            raise
        logger.warning("cannot %s: %s", action, error)


def _json(text: bytes, what: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise Discard(f"{what} is no JSON: {error}") from error


def _result(value: Value) -> bytes:
    """The handler has done its work, and another attempt would return the same kind of value."""
    try:
        return to_bytes(value)
    except (TypeError, ValueError) as error:
        raise Discard(f"the result cannot be stored: {error}") from error


def _cut(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")

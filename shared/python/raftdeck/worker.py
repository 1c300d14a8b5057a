"""A worker: it runs each job that its engine claims in one of its threads.

A job takes a slot until its handler has ended, also if its lease is lost.
"""

import asyncio
import inspect
import logging
import math
import os
import queue
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future, wait
from contextlib import ExitStack, closing, suppress
from contextvars import copy_context
from functools import partial
from typing import Any, TypeVar, cast

from typing_extensions import Unpack

from . import clock, django_db, redirects
from . import jobs_pb2 as wire
from .client import Client
from .codes import StatusCode as Code
from .engine import STOP_TIMEOUT, Engine, Order, Profile
from .errors import Error, Refused
from .forks import on_signals
from .hooks import Around, Attempt, JobHooks, check_around, check_plain
from .interrupts import Interrupted
from .job import Job
from .keeper import IfStuck
from .leases import LEASES_MAX, RELEASED, End, Lease, Outcome
from .options import JobOptions
from .task import Task, TaskDecorator
from .threads import CallThreads, HandlerThreads
from .timeouts import Timeouts
from .values import BUILT_IN_HANDLERS, Duration, Value, process_name, to_seconds

# All times are in seconds.
REPORT_EVERY = 1.0
LOOK_EVERY = 0.2  # for a signal, and for handlers that do not stop
SECOND_SIGNAL_AFTER = 0.5
LOOP_TURN = 1.0  # how often the loop of the async handlers shows that it is not blocked
STUCK_AFTER = 5.0  # since a handler was asked to stop
CLEANUP_TIMEOUT = 2.0  # for the handlers that are interrupted at the end of the grace
SHUTDOWN_TIMEOUT = 10.0  # for all shutdown hooks
EXIT_TIMEOUT = 10.0  # for a process whose handler cannot be interrupted

LABELS_MAX = 16
CALL_THREADS_MIN = 32
QUEUES_IN_LOG_MAX = 10

logger = logging.getLogger("raftdeck")

Handler = Callable[[Job], Value | Awaitable[Value]]
H = TypeVar("H", bound=Handler)
C = TypeVar("C", bound=Callable[[], object])
A = TypeVar("A", bound=Around)


class Worker:
    """Runs up to `concurrency` jobs at a time, from `queues`. By default, it takes each task from the queue that the
    task declares, and each handler from all queues.

    `name` must be unique in the cluster. `labels` has the capacity of each label; 0 is no limit. A job is retried if
    its worker is silent for `lease` seconds. When the worker stops, running jobs have `grace` seconds to finish.
    With `round_robin`, its queues take turns; otherwise the most urgent job comes first. With `isolate`, a job whose
    lease has expired is isolated like one whose worker was seen to crash.
    """

    def __init__(
        self,
        client: Client,
        name: str | None = None,
        *,
        queues: Iterable[str] = (),
        concurrency: int = 4,
        labels: Mapping[str, int] | None = None,
        lease: Duration = 10.0,
        grace: Duration = 25.0,
        round_robin: bool = False,
        isolate: bool = False,
    ) -> None:
        self.name = name or process_name(os.getpid())
        self._client = client
        self._submitter = client  # for its tasks; `run` pins `_client` to one cluster
        self._queues = [queues] if isinstance(queues, str) else list(queues)
        self._concurrency = checked_concurrency(concurrency)
        self._labels = [wire.Label(name=label, capacity=capacity) for label, capacity in (labels or {}).items()]
        self._lease = to_seconds("lease", lease)
        self._grace = to_seconds("grace", grace)
        self._isolate = isolate
        self._order = Order.IN_TURN if round_robin else Order.OLDEST
        self._handlers: dict[str, Handler | Task[..., Any, Any]] = {}
        self._hooks = JobHooks()
        self._timeouts = Timeouts()
        self._startups: list[Callable[[], object]] = []
        self._shutdowns: list[Callable[[], object]] = []
        self._test_node: redirects.Target | None = None  # to which the calls of its handlers go
        self._running: set[Job] = set()
        self._changed = threading.Condition()  # guards `_running` and `_threads`
        self._threads = HandlerThreads()
        self._capacities = {label.name: threading.Semaphore(label.capacity) for label in self._labels if label.capacity}
        self._count = 0  # of Raft groups
        # Requests to stop, each with its error if it has one. Unlike an event, this is safe in a signal handler.
        self._stops: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()
        self._loop: tuple[asyncio.AbstractEventLoop, CallThreads] | None = None  # of all async handlers
        self._loop_turned_at = math.inf
        self._stuck: set[Job] = set()
        self._stops_if_stuck = False  # because another process takes its place
        self._owns_process = False
        self._is_retiring = False  # A handler has outlasted its timeout, so the process ends after its other jobs.
        self._on_retiring: Callable[[], None] | None = None
        self._signalled_at = float("inf")
        self._is_hurried = False
        self._stopping = threading.Event()
        self._stopped = threading.Event()
        self._has_shut_down = False

    def task(self, name: str | None = None, **options: Unpack[JobOptions]) -> TaskDecorator:
        """Makes the decorated function a task, whose jobs get these options. `name` defaults to that of the function."""
        if callable(name):
            raise TypeError("expected @worker.task() with parentheses")

        def add(function: Callable[..., Any]) -> Task[..., Any, Any]:
            task: Task[..., Any, Any] = Task(self._submitter, function, name or function.__name__, options)
            self.handler(task.name)(cast(Handler, task))
            return task

        return cast(TaskDecorator, add)

    def handler(self, name: str) -> Callable[[H], H]:
        """Makes the decorated function the handler of this name. Its return value is the result of the job."""
        if name in BUILT_IN_HANDLERS:
            raise ValueError(f"the handler {name!r} is built in, so the nodes would take its jobs; choose another name")

        def add(function: H) -> H:
            if name in self._handlers:
                raise ValueError(f"the worker already has a task or handler named {name!r}; choose another name")
            self._handlers[name] = function
            return function

        return add

    def after_job(self, cleanup: C) -> C:
        """Registers a function to call without arguments after each job, once the `around_job` hooks have exited.

        A plain function runs in the job's thread, and an async one in the job's asyncio task. An error is only logged.
        """
        check_plain("after_job", cleanup)
        self._hooks.cleanups.append(cleanup)
        return cleanup

    def around_job(self, hook: A) -> A:
        """Registers a function that takes a job and returns a context manager, inside which the handler runs.

        A plain context manager runs in the job's thread, and an async one in the job's asyncio task. It sees the
        handler's exception, but cannot suppress it. Its own exception fails the attempt, as a failed commit must.
        """
        check_around(hook)
        self._hooks.arounds.append(hook)
        return hook

    def on_startup(self, hook: C) -> C:
        """Registers a function, plain or async, to call before the first job.

        An async function runs on the loop of the async handlers. If the function raises, so does `run`.
        """
        check_plain("on_startup", hook)
        self._startups.append(hook)
        return hook

    def on_shutdown(self, hook: C) -> C:
        """Registers a function, plain or async, to call in the same way after the last job. An error is only logged."""
        check_plain("on_shutdown", hook)
        self._shutdowns.append(hook)
        return hook

    def run(self) -> None:
        """Runs jobs until `stop` is called or, in the main thread, until SIGTERM or SIGINT. A second signal ends the grace.

        Waits for a cluster that is down. Raises `Refused` if the cluster does not accept the worker. In the main thread,
        exits the process after its other jobs if a handler has timed out and cannot be interrupted.
        """
        if self._stopping.is_set():
            raise RuntimeError("this worker has stopped; expected a new one")
        self._test_node = self._test_node or redirects.target_of(self._client._nodes.given)
        self._client = self._client._for_leases()
        self._owns_process = threading.current_thread() is threading.main_thread()
        with on_signals(self._on_signal):
            if not self._wait_for_cluster():
                return
            try:
                if self._start_up():
                    try:
                        self._work()
                    finally:
                        self._shut_down()
            finally:
                self._has_shut_down = True
        if self._is_retiring and not self._stops_if_stuck:
            _exit_process("a handler has timed out and cannot be interrupted, so this process exits")

    def _work(self) -> None:
        self._engine = Engine(self._client, self._profile())
        with closing(self._threads), closing(self._engine):
            try:
                self._engine.consume(self._queues, self._concurrency)
                threading.Thread(target=self._report_forever, name="raftdeck", daemon=True).start()
                self._wait_for_stop()
            finally:
                self._drain()
        self._await_cleanups()

    def _start_up(self) -> bool:
        """Returns false if the worker is stopped first."""
        return all(self._run_hook(hook, gives_up=lambda: not self._stops.empty()) for hook in self._startups)

    def _shut_down(self) -> None:
        # A stuck handler may block the loop.
        deadline = clock.monotonic() + SHUTDOWN_TIMEOUT
        for hook in reversed(self._shutdowns):
            try:
                if not self._run_hook(hook, gives_up=lambda: self._is_hurried or clock.monotonic() > deadline):
                    logger.error("the shutdown hook %r has not finished", hook)
            except Exception:
                logger.exception("the shutdown hook %r failed", hook)

    def _run_hook(self, hook: Callable[[], object], gives_up: Callable[[], bool]) -> bool:
        """Runs a hook, and returns whether it has finished."""
        with redirects.for_handler(self._test_node):
            running = asyncio.run_coroutine_threadsafe(_called(hook), self._event_loop()[0])
        while not wait([running], LOOK_EVERY).done:
            if gives_up():
                running.cancel()
                return False
        running.result()
        return True

    def stop(self) -> None:
        """Asks `run` to finish or release its jobs and to return. Does not wait for that."""
        self._stops.put(None)

    def _copy_for(self, client: Client, grace: float) -> "Worker":
        """Returns a new worker with the same handlers and settings, for another cluster."""
        copy = Worker(
            client,
            self.name,
            queues=self._queues,
            concurrency=self._concurrency,
            labels={label.name: label.capacity for label in self._labels},
            lease=self._lease,
            grace=grace,
            round_robin=self._order == Order.IN_TURN,
            isolate=self._isolate,
        )
        copy._handlers = self._handlers
        copy._hooks = self._hooks
        copy._startups = self._startups
        copy._shutdowns = self._shutdowns
        return copy

    def _on_signal(self) -> None:
        # A wrapper may pass on a signal that this process has got, too.
        self._signalled_at = min(self._signalled_at, clock.monotonic())
        self._is_hurried = clock.monotonic() - self._signalled_at >= SECOND_SIGNAL_AFTER
        self.stop()

    def _wait_for_cluster(self) -> bool:
        """Returns false if the worker is stopped first."""
        while not self._count and self._stops.empty():
            try:
                self._count = self._client.group_count(STOP_TIMEOUT)
            except Error as error:
                if isinstance(error, Refused) and error.code != Code.RESOURCE_EXHAUSTED:
                    raise
                logger.warning("cannot register: %s", error)
        return bool(self._count)

    def _wait_for_stop(self) -> None:
        while not self._is_retiring:
            # A signal that another thread receives does not wake this one.
            with suppress(queue.Empty):
                if error := self._stops.get(timeout=LOOK_EVERY):
                    raise error
                return
            self._notice_stuck()

    def _profile(self) -> Profile:
        return Profile(
            name=self.name,
            handlers=lambda: list(self._handlers),
            lease=self._lease,
            deliver=self._start,
            on_error=self._stops.put,
            labels=self._shown_labels,
            tasks=self._declarations if self._tasks() else None,
            on_registered=self._log_ready,
            reports_timeouts=True,
            order=self._order,
            isolate=self._isolate,
            if_stuck=IfStuck(STUCK_AFTER, kills=self._stops_if_stuck, kills_after_timeout=self._owns_process),
        )

    def _tasks(self) -> list[Task[..., Any, Any]]:
        return [handler for handler in list(self._handlers.values()) if isinstance(handler, Task)]

    def _declarations(self) -> list[wire.Task]:
        return [task._declaration() for task in self._tasks()]

    def _log_ready(self) -> None:
        tasks = self._tasks()
        queues = self._queues or sorted({task._declaration().job.queue for task in tasks})
        shown = ", ".join(queues[:QUEUES_IN_LOG_MAX] + ["..."] * (len(queues) > QUEUES_IN_LOG_MAX)) or "all"
        text = "worker %s is ready: concurrency %d, tasks %d, other handlers %d, queues %s"
        logger.info(text, self.name, self._concurrency, len(tasks), len(self._handlers) - len(tasks), shown)

    def _shown_labels(self) -> list[wire.Label]:
        if self._stuck and len(self._labels) < LABELS_MAX:
            return [*self._labels, wire.Label(name=f"stuck-{len(self._stuck)}-of-{self._concurrency}")]
        return self._labels

    def _start(self, leases: list[Lease]) -> None:
        for lease in leases:
            job = Job(self._client, lease.job)
            job._worker_stopped = self._stopped
            with self._changed:
                self._running.add(job)
                self._threads.grow_to(min(len(self._running), self._concurrency))
            self._threads.submit(partial(self._execute, job, lease))

    def _execute(self, job: Job, lease: Lease) -> bool:
        """Returns whether the job has completed."""

        def handler(job: Job) -> Value:
            own = self._handlers[lease.job.handler]
            with ExitStack() as held:
                # A group counts only its own jobs against the capacity of a label.
                for label in sorted(self._capacities.keys() & lease.job.needs) if self._count > 1 else []:
                    held.enter_context(self._capacities[label])
                    job.check()
                django_db.close_old_connections()
                held.callback(django_db.close_old_connections)
                call = own._prepare(job) if isinstance(own, Task) else partial(own, job)
                if self._stopping.is_set():  # It could be cut short, which would cost a job its only attempt.
                    raise Interrupted("the worker is stopping")
                self._engine.start(lease)
                if lease.stop_reason:  # The engine may have released the job just before its start.
                    raise Interrupted(lease.stop_reason)
                if lease.job.timeout_ms:
                    self._timeouts.add(job._time_out, lease.job.timeout_ms / 1000)
                    held.callback(self._timeouts.remove, job._time_out)
                return Attempt(job, self._hooks, self._event_loop).run(call)

        lease.on_stop = lambda: job._interrupt(lease.stop_reason)
        outcome = Outcome(End.FAIL, error="the error of the handler cannot be shown as text")
        try:
            with redirects.for_handler(self._test_node):
                outcome = RELEASED if lease.stop_reason else job._run(handler)
        finally:
            self._engine.settle(lease, outcome)
            with self._changed:
                self._running.remove(job)
                self._changed.notify_all()
        return outcome.end == End.ACK

    def _event_loop(self) -> tuple[asyncio.AbstractEventLoop, CallThreads]:
        with self._changed:
            if not self._loop:
                loop = asyncio.new_event_loop()
                threads = CallThreads(max(self._concurrency, CALL_THREADS_MIN), thread_name_prefix="raftdeck")
                loop.set_default_executor(threads)
                threading.Thread(target=self._run_loop, args=(loop,), name="raftdeck", daemon=True).start()
                self._loop = loop, threads
            return self._loop

    def _run_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Runs until the worker has stopped and its last handler has ended."""
        while not self._has_shut_down or self._jobs():
            with suppress(SystemExit, KeyboardInterrupt):  # of a task that a handler has made
                self._loop_turned_at = clock.monotonic()
                loop.run_until_complete(asyncio.sleep(LOOP_TURN))
        loop.close()

    def _jobs(self) -> list[Job]:
        with self._changed:
            return list(self._running)

    def _notice_stuck(self) -> None:
        stuck = {job for job in self._jobs() if job._has_ignored_stop_for(STUCK_AFTER)}
        if any(job._task for job in stuck) and clock.monotonic() - self._loop_turned_at >= LOOP_TURN + STUCK_AFTER:
            stuck |= {job for job in self._jobs() if job._task}  # One handler blocks the loop for all of them.
        for job in stuck - self._stuck:
            text = "the handler of job %d does not stop (%s); such handlers hold %d of %d slots"
            level = logging.ERROR if len(stuck) == self._concurrency else logging.WARNING
            logger.log(level, text, job.id, job._reason or "the event loop is blocked", len(stuck), self._concurrency)
        self._stuck = stuck
        # The job keeps its key until its handler has ended, so this cannot wait for a moment without other jobs.
        if self._owns_process and not self._is_retiring and any(job._timeout_error for job in stuck):
            logger.error("this process takes no more jobs, and exits once its other jobs have ended")
            self._is_retiring = True
            if self._on_retiring:
                self._on_retiring()
        with self._changed:
            # Only a new process frees these slots. Wait until replacing this one interrupts no other job.
            if self._stops_if_stuck and stuck and stuck == self._running:
                self._stopping.set()
                self.stop()

    def _report_forever(self) -> None:
        while not self._stopped.wait(REPORT_EVERY):
            for job in self._jobs():
                job._flush()

    def _drain(self) -> None:
        """Stops the claims, and waits for the running jobs until the grace is over."""
        deadline = clock.monotonic() + self._grace
        is_asked_to_stop = not self._is_retiring
        self._stopping.set()
        self._engine.stop_claims()
        with self._changed:
            # The handler of a signal must take no lock, so it cannot notify.
            while self._running - self._stuck and not self._is_hurried:
                if not is_asked_to_stop:  # The other jobs must not pay for the one that is stuck.
                    is_asked_to_stop = not self._stops.empty()
                    deadline = clock.monotonic() + max(self._grace, LOOK_EVERY)
                if (left := deadline - clock.monotonic()) <= 0:
                    break
                self._changed.wait(min(left, LOOK_EVERY))
                self._notice_stuck()
            self._stopped.set()

    def _await_cleanups(self) -> None:
        """Gives interrupted handlers time for their `finally` blocks, because the process may exit next."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_hurried or not self._running - self._stuck, CLEANUP_TIMEOUT)


def checked_concurrency(concurrency: int) -> int:
    if not 1 <= concurrency <= LEASES_MAX:
        raise ValueError(f"expected a concurrency from 1 to {LEASES_MAX}, got {concurrency}")
    return concurrency


def _exit_process(reason: str) -> None:
    """Python waits for the threads of a pool before it exits, and the handler may be stuck in one."""
    last_resort = threading.Timer(EXIT_TIMEOUT, os._exit, [1])
    last_resort.daemon = True
    last_resort.start()
    raise SystemExit(reason)


async def _called(hook: Callable[[], object]) -> None:
    """Calls a hook in a thread, because Django's ORM refuses to run on a loop. Awaits what an async hook returns."""
    called: Future[object] = Future()
    called.set_running_or_notify_cancel()

    def call() -> None:
        try:
            called.set_result(hook())
        except BaseException as error:
            called.set_exception(error)

    # Unlike a thread of the loop's pool, this one lets the process exit if the hook hangs.
    threading.Thread(target=copy_context().run, args=(call,), name="raftdeck", daemon=True).start()
    try:
        pending = await asyncio.wrap_future(called)
        if inspect.isawaitable(pending):
            await pending
    except SystemExit as error:  # It would bypass the future that our caller waits for.
        raise RuntimeError(f"a hook has exited: {error}") from error

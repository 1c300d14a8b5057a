"""The threads that run handlers, and those that run the blocking calls of async handlers."""

import contextvars
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import ParamSpec, TypeVar

from . import django_db
from .job import running_job
from .loop_task import with_plain_hooks

P = ParamSpec("P")
T = TypeVar("T")


class HandlerThreads:
    """Keeps its threads from job to job, and with them what is local to a thread, such as a database connection.

    A job that does not complete may leave a transaction half done, which the next job would commit. So its thread is
    replaced. `ThreadPoolExecutor` does not fit, because it waits for its threads at exit, and a handler may never end.
    """

    def __init__(self) -> None:
        self._work: queue.SimpleQueue[Callable[[], bool] | None] = queue.SimpleQueue()
        self._count = 0

    def grow_to(self, count: int) -> None:
        while self._count < count:
            self._start_thread()
            self._count += 1

    def submit(self, work: Callable[[], bool]) -> None:
        """`work` returns whether its job has completed."""
        self._work.put(work)

    def close(self) -> None:
        """Lets each thread end once it is idle."""
        for _ in range(self._count):
            self._work.put(None)

    def _start_thread(self) -> None:
        threading.Thread(target=self._serve, name="raftdeck-handler", daemon=True).start()

    def _serve(self) -> None:
        while work := self._work.get():
            if not contextvars.Context().run(work):  # No job sees the context variables of the previous one.
                self._start_thread()
                break
        django_db.close_connections()


class CallThreads(ThreadPoolExecutor):
    """The executor for `asyncio.to_thread`.

    If a job has plain hooks, its calls go to its own thread, unless that is busy. The threads of this pool serve many
    jobs, so each call counts as a request for Django. A job knows its calls, so that the worker notices one that hangs
    after a cancellation. Otherwise such calls would silently use up the threads.
    """

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        if (own := with_plain_hooks.get(None)) and own.is_idle():
            return own.submit(function, *args, **kwargs)
        job = running_job.get(None)
        bound = partial(function, *args, **kwargs)

        def call() -> T:
            django_db.close_old_connections()
            try:
                return job._run_call(bound) if job else bound()
            finally:
                django_db.close_old_connections()

        future = super().submit(call)
        if job:
            job._count_calls(1)
            future.add_done_callback(lambda _: job._count_calls(-1))
        return future

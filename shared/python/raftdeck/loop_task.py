"""The asyncio task of a job, which awaits its async hooks and its async handler.

The job's thread calls the hooks and the handler in order, and hands each awaitable to this task. While the thread
waits, it runs the task's blocking calls. A transaction that a plain hook has begun in the thread therefore covers them.
Context variables pass back and forth between the thread and the task.
"""

import asyncio
import queue
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ParamSpec, TypeVar

from . import django_db

P = ParamSpec("P")
T = TypeVar("T")

# Set if the job has plain hooks, which need its calls of `asyncio.to_thread` in its own thread.
with_plain_hooks: ContextVar["LoopTask"] = ContextVar("raftdeck_loop_task")

# Tasks that nothing else refers to would be collected.
_running: set["asyncio.Task[None]"] = set()


@dataclass
class Request:
    awaitable: Awaitable[Any]
    stop: "Future[None] | None"  # cancelling this cancels the awaitable
    context: Context = field(default_factory=copy_context)
    value: Any = None
    error: BaseException | None = None


class LoopTask(Executor):
    """`run_call` wraps each blocking call. `others` runs the calls that arrive after the job has ended."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, others: Executor, run_call: Callable[[Callable[[], Any]], Any]
    ) -> None:
        self._loop = loop
        self._others = others
        self._run_call = run_call
        self._requests: asyncio.Queue[Request | None] = asyncio.Queue()
        self._current: Request | None = None
        self._has_started = False
        # `None` says that the awaitable has ended.
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()  # guards the next two
        self._unfinished_calls = 0
        self._is_closed = False

    def run(self, awaitable: Awaitable[T], stop: "Future[None] | None" = None) -> T:
        """Awaits in the task. Only the job's thread calls this."""
        request = Request(awaitable, stop)
        self._loop.call_soon_threadsafe(self._accept, request)
        while call := self._calls.get():
            call()
        _adopt(request.context)
        if request.error is not None:
            raise request.error
        value: T = request.value
        return value

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
        self._loop.call_soon_threadsafe(self._requests.put_nowait, None)
        while not self._calls.empty():
            if call := self._calls.get():
                call()

    def is_idle(self) -> bool:
        """Returns whether a blocking call would begin at once."""
        return self._current is not None and not self._unfinished_calls

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Runs a blocking call in the job's thread."""
        future: Future[T] = Future()
        with self._lock:
            if not self._is_closed:
                self._unfinished_calls += 1
                self._calls.put(partial(self._serve_call, partial(function, *args, **kwargs), future))
                return future
        return self._others.submit(function, *args, **kwargs)

    def _serve_call(self, function: Callable[[], T], future: Future[T]) -> None:
        finish: Callable[[], None] | None = None
        if future.set_running_or_notify_cancel():
            try:
                finish = partial(future.set_result, self._run_call(function))
            except BaseException as error:
                finish = partial(future.set_exception, error)
        with self._lock:  # The task's next call must find the thread idle.
            self._unfinished_calls -= 1
        if finish:
            finish()

    def _accept(self, request: Request) -> None:
        self._requests.put_nowait(request)
        if not self._has_started:
            self._has_started = True
            task = self._loop.create_task(self._serve())
            _running.add(task)
            task.add_done_callback(_running.discard)

    async def _serve(self) -> None:
        with django_db.queries_in(self):
            while True:
                # An async hook, such as `asyncio.timeout`, may cancel this task between two requests.
                with suppress(asyncio.CancelledError):
                    request = await self._requests.get()
                    if request is None:
                        return
                    await self._await(request)

    async def _await(self, request: Request) -> None:
        task = asyncio.current_task()
        assert task

        def cancel() -> None:
            if self._current is request:
                task.cancel()

        _adopt(request.context)
        self._current = request
        if request.stop:
            request.stop.add_done_callback(lambda _: self._loop.call_soon_threadsafe(cancel))
        try:
            request.value = await request.awaitable
        except BaseException as error:  # If `SystemExit` reached the loop, it would end all handlers.
            request.error = error
        self._current = None
        request.context = copy_context()
        self._calls.put(None)


def _adopt(context: Context) -> None:
    for variable, value in context.items():
        variable.set(value)

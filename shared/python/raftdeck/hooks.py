"""The hooks that surround each job, and their order: `around_job` encloses the handler, and `after_job` follows both.

All of this runs in the job's thread. What must be awaited goes to the job's asyncio task.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from .job import Job
from .leases import logger
from .loop_task import LoopTask, with_plain_hooks
from .values import Value

T = TypeVar("T")

Around = Callable[[Job], AbstractContextManager[object] | AbstractAsyncContextManager[object]]
Call = Callable[[], Value | Awaitable[Value]]
Loop = Callable[[], tuple[asyncio.AbstractEventLoop, Executor]]


@dataclass
class JobHooks:
    arounds: list[Around] = field(default_factory=list)
    cleanups: list[Callable[[], object]] = field(default_factory=list)


class Attempt:
    """One call of a handler with its hooks. `loop` returns the worker's event loop, and the threads for its calls."""

    def __init__(self, job: Job, hooks: JobHooks, loop: Loop) -> None:
        self._job = job
        self._hooks = hooks
        self._loop = loop
        self._task: LoopTask | None = None

    def run(self, call: Call) -> Value:
        try:
            with ExitStack() as entered:
                has_plain_hook = not all(map(inspect.iscoroutinefunction, self._hooks.cleanups))
                for around in self._hooks.arounds:
                    manager = around(self._job)
                    if isinstance(manager, AbstractContextManager):
                        has_plain_hook = True
                    else:
                        manager = _Awaited(manager, self._await)
                    entered.enter_context(_never_suppressing(manager))
                return self._call(call, has_plain_hook)
        finally:
            self._clean_up()
            if self._task:
                self._task.close()

    def _call(self, call: Call, has_plain_hook: bool) -> Value:
        job = self._job
        job._check_timeout()
        result = job._run_interruptibly(call)
        if not inspect.isawaitable(result):
            return result
        task = self._loop_task()
        if has_plain_hook:
            with_plain_hooks.set(task)
        return job._await(result, partial(task.run, result))

    def _clean_up(self) -> None:
        """The handler has done its work, so a failed clean-up must not make the job run again."""
        for cleanup in self._hooks.cleanups:
            try:
                pending = cleanup()
                if inspect.isawaitable(pending):
                    self._await(pending)
            except Exception:
                logger.exception("a clean-up after job %d failed", self._job.id)

    def _await(self, awaitable: Awaitable[T]) -> T:
        return self._loop_task().run(awaitable)

    def _loop_task(self) -> LoopTask:
        if not self._task:
            self._task = LoopTask(*self._loop(), self._job._run_call)
        return self._task


class _Awaited(AbstractContextManager[object]):
    """Lets a thread use an async context manager."""

    def __init__(self, manager: AbstractAsyncContextManager[object], wait_for: Callable[[Awaitable[Any]], Any]) -> None:
        self._manager = manager
        self._wait_for = wait_for

    def __enter__(self) -> object:
        return self._wait_for(self._manager.__aenter__())

    def __exit__(self, *raised: Any) -> Any:
        return self._wait_for(self._manager.__aexit__(*raised))


@contextmanager
def _never_suppressing(manager: AbstractContextManager[object]) -> Iterator[None]:
    """A hook that only logs an error would otherwise complete a job whose work is not done."""
    raised = None
    with manager:
        try:
            yield
        except BaseException as error:
            raised = error
            raise
    if raised is not None:
        raise raised


def check_around(hook: Around) -> None:
    if inspect.isgeneratorfunction(hook) or inspect.iscoroutinefunction(hook) or inspect.isasyncgenfunction(hook):
        raise TypeError(
            f"expected a function with @contextmanager or @asynccontextmanager for around_job, got {hook!r}"
        )


def check_plain(method: str, hook: Callable[[], object]) -> None:
    """Calling a function with `yield` runs none of its code."""
    inner = inspect.unwrap(hook)
    if not callable(hook) or inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        raise TypeError(f"expected a function without yield for {method}, got {hook!r:.80}")

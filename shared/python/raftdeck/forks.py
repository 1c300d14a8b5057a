"""What a child of `fork()` must not share with its parent: sessions, connections, locks and signal handlers."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

T = TypeVar("T")

STOPS = (signal.SIGTERM, signal.SIGINT)

_depth = 0  # of forks; a process id alone may come again
_handlers_before: dict[int, Any] = {}  # while a worker has its own
_forking = threading.local()


class PerProcess(Generic[T]):
    """A value that each process makes for itself. A child keeps that of its parent, so that nothing closes it."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[tuple[int, int], T] = {}

    def get(self) -> T:
        process = (os.getpid(), _depth)
        return self._values[process] if process in self._values else self._values.setdefault(process, self._make())

    def made(self) -> T | None:
        return self._values.get((os.getpid(), _depth))


@contextmanager
def on_signals(action: Callable[[], None]) -> Iterator[None]:
    """In the main thread, calls `action` at SIGTERM and SIGINT. A child can be ended with SIGTERM."""
    numbers = STOPS if threading.current_thread() is threading.main_thread() else ()
    _handlers_before.update({number: signal.signal(number, lambda *_: action()) for number in numbers})
    try:
        yield
    finally:
        if numbers:
            _restore_handlers()


def _restore_handlers() -> None:
    while _handlers_before:
        number, handler = _handlers_before.popitem()
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _before() -> None:
    # A signal that comes before the child has its handlers would be lost.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS) if _handlers_before else None


def _after() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_child() -> None:
    global _depth
    _depth += 1
    is_of_worker = bool(_handlers_before)
    _restore_handlers()
    if is_of_worker:  # Ctrl-C reaches the children, too, and their job has the grace of the worker.
        signal.signal(signal.SIGINT, lambda *_: None)
    _after()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_after, after_in_child=_in_child)

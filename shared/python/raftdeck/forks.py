"""Keeps a child of `fork()` from sharing sessions, connections, locks and signal handlers with its parent."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

T = TypeVar("T")

STOPS = (signal.SIGTERM, signal.SIGINT)

_depth = 0  # the number of forks, since process ids can be reused
_handlers_before: dict[int, Any] = {}  # the original signal handlers, while a worker has replaced them
_forking = threading.local()


class PerProcess(Generic[T]):
    """A value that each process creates for itself. A child keeps the parent's value too, so it is never closed."""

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
    """Calls `action` on SIGTERM and SIGINT, if used in the main thread. Child processes still die on SIGTERM."""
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
    # Block the signals, or one that arrives before the child has set its handlers would be lost.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS) if _handlers_before else None


def _after() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_child() -> None:
    global _depth
    _depth += 1
    is_of_worker = bool(_handlers_before)
    _restore_handlers()
    if is_of_worker:  # Ctrl-C reaches children too, but their job should get the worker's grace period.
        signal.signal(signal.SIGINT, lambda *_: None)
    _after()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_after, after_in_child=_in_child)

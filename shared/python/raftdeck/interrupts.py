"""Interrupts the threads that run a job's handler, by raising `Interrupted` in them.

Python delivers the exception between two instructions, so a call that blocks in native code is interrupted only after
it has returned. No thread is interrupted in a hook, or while it talks to the cluster.
"""

import ctypes
import sys
import threading
import traceback
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

_of_thread = threading.local()


class Interrupted(BaseException):
    """The job timed out, was cancelled or lost its lease, or its worker stops. Not caught by `except Exception`."""


class Interruptible:
    """The threads that are running one job's handler."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._threads: set[int] = set()
        self._is_interrupted = False

    def call(self, function: Callable[[], T]) -> T:
        """Calls a function so that `interrupt` ends it. If that has been called before, the function may clean up."""
        outer = getattr(_of_thread, "inside", None)
        try:
            _of_thread.inside = self
            self._enter()
            return function()
        finally:
            _of_thread.inside = outer
            self._leave()

    def stacks(self) -> list[traceback.StackSummary]:
        frames = sys._current_frames()
        with self._lock:
            return [traceback.extract_stack(frames[thread]) for thread in self._threads if thread in frames]

    def interrupt(self) -> None:
        with self._lock:
            self._is_interrupted = True
            while self._threads:
                thread = ctypes.c_ulong(self._threads.pop())
                ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, ctypes.py_object(Interrupted))

    def _enter(self) -> bool:
        """Returns false if the interruption has already happened."""
        with self._lock:
            if not self._is_interrupted:
                self._threads.add(threading.get_ident())
            return not self._is_interrupted

    def _leave(self) -> bool:
        """Returns whether the thread was still to be interrupted."""
        with self._lock:
            was_inside = threading.get_ident() in self._threads
            self._threads.discard(threading.get_ident())
        _receive_pending()
        return was_inside


def shielded(function: Callable[[], T]) -> T:
    """Calls a function, and delays an interruption of this thread until that has ended."""
    inside: Interruptible | None = getattr(_of_thread, "inside", None)
    if not (inside and inside._leave()):
        return function()
    try:
        return function()
    finally:
        if not inside._enter():
            raise Interrupted


def _receive_pending() -> None:
    """Python raises a pending exception when a function begins."""

"""Notices when an attempt has reached its timeout, and says where it was."""

import math
import threading
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from . import clock

FRAMES_IN_LINE = 3
OWN_FOLDER = str(Path(__file__).parent)


class Timeouts:
    """Calls each function at its time, unless it is removed first. Has a thread only while any is waiting."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._due: dict[Callable[[], None], float] = {}
        self._wakes_at: float | None = None

    def add(self, on_timeout: Callable[[], None], seconds: float) -> None:
        due = clock.monotonic() + seconds
        with self._changed:
            self._due[on_timeout] = due
            if self._wakes_at is None:
                threading.Thread(target=self._watch, name="raftdeck", daemon=True).start()
                self._wakes_at = due
            elif due < self._wakes_at:  # Waking the thread for each job would cost more than the job.
                self._changed.notify()

    def remove(self, on_timeout: Callable[[], None]) -> None:
        with self._changed:
            self._due.pop(on_timeout, None)

    def _watch(self) -> None:
        while (overdue := self._wait()) is not None:
            for on_timeout in overdue:
                on_timeout()

    def _wait(self) -> list[Callable[[], None]] | None:
        """Returns the functions whose time has come, or `None` if none is waiting."""
        with self._changed:
            if not self._due:
                self._wakes_at = None
                return None
            self._wakes_at = min(self._due.values())
            self._changed.wait(min(self._wakes_at - clock.monotonic(), threading.TIMEOUT_MAX))
            self._wakes_at = -math.inf
            overdue = [on_timeout for on_timeout, due in self._due.items() if due <= clock.monotonic()]
            for on_timeout in overdue:
                del self._due[on_timeout]
            return overdue


def stack_of_coroutine(awaitable: Any) -> traceback.StackSummary:
    frames = []
    while frame := getattr(awaitable, "cr_frame", None):
        frames.append((frame, frame.f_lineno))
        awaitable = awaitable.cr_await
    return traceback.StackSummary.extract(frames)


def frames_of_handler(stacks: Iterable[traceback.StackSummary]) -> list[traceback.FrameSummary]:
    """Leaves out the frames of this package, and those that lead to it from the start of a thread."""
    frames = []
    for stack in stacks:
        first_own = next((place for place, frame in enumerate(stack) if _is_own(frame)), 0)
        frames += [frame for frame in stack[first_own:] if not _is_own(frame)]
    return frames


def in_one_line(frames: list[traceback.FrameSummary]) -> str:
    return " > ".join(f"{Path(frame.filename).name}:{frame.lineno} {frame.name}" for frame in frames[-FRAMES_IN_LINE:])


def _is_own(frame: traceback.FrameSummary) -> bool:
    return str(Path(frame.filename).parent) == OWN_FOLDER

"""Finishes a task that the `prefork` pool is handing to a process just as the worker shuts down.

A closed pool does not write the rest of a large task, so the process would wait for ever, and the worker with it. The
pool also discards every task whose start has not been reported yet. Nobody would learn that such a task finished, so it
would run again. Celery has no public API for the pool's records and their writers.
"""

import selectors
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

ALIVE_EVERY = 0.5  # seconds


def install(task_pool: Any) -> None:
    pool: Any = getattr(task_pool, "_pool", None)
    if hasattr(pool, "_active_writers"):
        pool.close = partial(_close, pool)


def _close(pool: Any) -> None:
    passed = [record for record in list(pool._cache.values()) if record._write_to]
    for record in passed:
        record.discard = lambda: None
        writer = record._writer()
        # A cold shutdown runs in a signal handler, which may have interrupted the writer.
        if writer in pool._active_writers and not writer.gi_running:
            _finish(writer, record._write_to)
    type(pool).close(pool)


def _finish(writer: Iterator[None], process: Any) -> None:
    """Writes the rest of a task. In Celery 5.3, the pool's own `_flush_writer` never sees the pipe as writable."""
    with selectors.DefaultSelector() as selector, suppress(StopIteration, OSError):
        selector.register(process.inqW_fd, selectors.EVENT_WRITE)
        while process._is_alive():
            if selector.select(ALIVE_EVERY):
                next(writer)

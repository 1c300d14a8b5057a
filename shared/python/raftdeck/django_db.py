"""Treats a job as Django treats a request: old database connections are closed before and after it.

This module never imports Django, and does nothing unless the application has configured Django.
"""

import sys
from collections.abc import Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from typing import Any

from .leases import logger


def close_old_connections() -> None:
    """Lets Django apply `CONN_MAX_AGE` and `CONN_HEALTH_CHECKS` to the connections of the calling thread."""
    if _connections():
        try:
            _imported("django.db", "close_old_connections")()
        except Exception:
            logger.exception("cannot close the old connections to the databases")


def close_connections() -> None:
    """Closes the connections of the calling thread, or returns them to their pools."""
    for connection in _connections():
        try:
            connection.close()
        except Exception:
            logger.exception("cannot close the connection to the database %s", connection.alias)


@contextmanager
def queries_in(thread: Executor) -> Iterator[None]:
    """Makes Django run the queries of the current asyncio task in this thread. Otherwise all jobs would share one."""
    bridge = _imported("asgiref.sync", "SyncToAsync")
    if bridge is None:
        yield
        return
    # Only the newest versions of asgiref take the executor as an argument.
    context = _imported("asgiref.sync", "ThreadSensitiveContext")()
    bridge.thread_sensitive_context.set(context)
    bridge.context_to_thread_executor[context] = thread
    try:
        yield
    finally:
        bridge.context_to_thread_executor.pop(context, None)


def _connections() -> list[Any]:
    connections = _imported("django.db", "connections")
    if connections is None or not _imported("django.conf", "settings").configured:
        return []
    try:
        return list(connections.all(initialized_only=True))
    except TypeError:  # Django before 4.1 has no such argument.
        return list(connections.all())


def _imported(module: str, name: str) -> Any:
    """Returns `None` unless the application has imported the module."""
    return getattr(sys.modules.get(module), name, None)

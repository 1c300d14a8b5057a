"""Treats a job as Django treats a request: old database connections are closed before and after it.

This module never imports Django, and does nothing unless the application has configured Django.
"""

import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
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


@asynccontextmanager
async def own_thread() -> AsyncIterator[None]:
    """Gives the queries of an async handler their own thread and connections. Otherwise all jobs would share one."""
    async with AsyncExitStack() as stack:
        if context := _imported("asgiref.sync", "ThreadSensitiveContext"):
            await stack.enter_async_context(context())
        try:
            yield
        finally:
            if _imported("django.db", "connections"):
                await _imported("asgiref.sync", "sync_to_async")(close_connections)()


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

"""Treats a job as Django treats a request: it gets working database connections, which are closed when it ends.

This module never imports Django, and does nothing unless the application has configured Django.
"""

import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, ParamSpec, TypeVar

from .leases import logger

P = ParamSpec("P")
T = TypeVar("T")


def check_pools() -> None:
    """Replaces broken connections in the pools. After a database restart, each of them would fail a job."""
    backend = _imported("django.db.backends.postgresql.base", "DatabaseWrapper")
    # The public `pool` would create a missing pool, perhaps before a test runner has switched to its database.
    for pool in list(getattr(backend, "_connection_pools", {}).values()):
        if not pool.closed:
            pool.check()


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


class ClosingExecutor(ThreadPoolExecutor):
    """The executor for `asyncio.to_thread`. Its threads belong to no job, so they close connections after each call."""

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        def call() -> T:
            try:
                return function(*args, **kwargs)
            finally:
                close_connections()

        return super().submit(call)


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

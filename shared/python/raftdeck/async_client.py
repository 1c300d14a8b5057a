"""The client for asyncio."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from functools import wraps
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, TypeVar

from google.protobuf.message import Message
from typing_extensions import Self

from .caller import TIMEOUT
from .client import Client
from .steps import run_async, steps_of
from .values import Duration

P = ParamSpec("P")
R = TypeVar("R")


def _awaitable(
    method: Callable[Concatenate[Client, P], R],
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, R]]:
    @wraps(method)
    async def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return await run_async(steps_of(method)(self.client, *args, **kwargs))

    return call


class AsyncClient:
    """Provides the methods of `Client` as coroutines.

    The client is not tied to an event loop. A cancelled call may still take effect.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        ca: str | Path | None = None,
        cert: str | Path | None = None,
        key: str | Path | None = None,
        token: str | None = None,
        token_file: str | Path | None = None,
        timeout: Duration = TIMEOUT,
    ) -> None:
        self.client = Client(addresses, ca=ca, cert=cert, key=key, token=token, token_file=token_file, timeout=timeout)
        self.lock = self.client.lock  # for `async with`

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. A later call opens new ones."""
        self.client.close()
        await asyncio.sleep(0)

    async def call(self, request: Message, timeout: Duration | None = None) -> Any:
        """Executes any request of the `Jobs` service at most once, and returns its reply. Fills in the session."""
        return await self.client._call_async(request, timeout)

    wait = _awaitable(Client.wait)
    submit = _awaitable(Client.submit)
    submit_bulk = _awaitable(Client.submit_bulk)
    get = _awaitable(Client.get)
    cancel = _awaitable(Client.cancel)
    terminate = _awaitable(Client.terminate)
    suspend = _awaitable(Client.suspend)
    unsuspend = _awaitable(Client.unsuspend)
    retry = _awaitable(Client.retry)
    jobs = _awaitable(Client.jobs)
    count = _awaitable(Client.count)
    summary = _awaitable(Client.summary)
    cancel_all = _awaitable(Client.cancel_all)
    retry_all = _awaitable(Client.retry_all)
    purge_all = _awaitable(Client.purge_all)
    purge = _awaitable(Client.purge)
    delete = _awaitable(Client.delete)
    event = _awaitable(Client.event)
    pause = _awaitable(Client.pause)
    resume = _awaitable(Client.resume)
    workers = _awaitable(Client.workers)
    quiet = _awaitable(Client.quiet)
    set_schedule = _awaitable(Client.set_schedule)
    schedules = _awaitable(Client.schedules)
    schedule = _awaitable(Client.schedule)
    backfill = _awaitable(Client.backfill)
    pause_schedule = _awaitable(Client.pause_schedule)
    resume_schedule = _awaitable(Client.resume_schedule)
    remove_schedule = _awaitable(Client.remove_schedule)
    set_limits = _awaitable(Client.set_limits)
    limits = _awaitable(Client.limits)
    waits = _awaitable(Client.waits)

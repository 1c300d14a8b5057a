"""The client for asyncio."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from . import jobs_pb2 as wire
from .client import FINISHED, WAIT_PAUSE, Client, NotDone
from .forks import PerProcess

P = ParamSpec("P")
R = TypeVar("R")

# Calls at a time. Further ones wait for their turn.
CALLS_MAX = 64


def _awaitable(
    method: Callable[Concatenate[Client, P], R],
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, R]]:
    @wraps(method)
    async def call(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> R:
        run = partial(method, self.client, *args, **kwargs)
        return await asyncio.get_running_loop().run_in_executor(self._threads.get(), run)

    return call


class AsyncClient:
    """Has the methods of `Client` as coroutines. It belongs to no event loop. A call that is cancelled may be done."""

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        ca: str | Path | None = None,
        cert: str | Path | None = None,
        key: str | Path | None = None,
        token: str | None = None,
        token_file: str | Path | None = None,
    ) -> None:
        self.client = Client(addresses, ca=ca, cert=cert, key=key, token=token, token_file=token_file)
        self.lock = self.client.lock  # for `async with`
        self._threads = PerProcess(lambda: ThreadPoolExecutor(CALLS_MAX, "raftdeck"))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def wait(self, job_id: int, timeout: float | None = None) -> wire.Job:
        """Returns a job once it is completed, cancelled or discarded. Raises `TimeoutError` if that takes too long."""
        async with asyncio.timeout(timeout):
            while True:
                try:
                    if (job := await self._get_finished(job_id)).state in FINISHED:
                        return job
                except NotDone:
                    pass  # The cluster may come back.
                await asyncio.sleep(WAIT_PAUSE)

    _get_finished = _awaitable(Client._get_finished)
    call = _awaitable(Client.call)
    close = _awaitable(Client.close)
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

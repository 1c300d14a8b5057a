"""Connection pools, one for all threads and one per event loop, and the background work that runs alongside calls."""

import asyncio
import ssl
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Hashable
from contextlib import suppress
from typing import Any

from . import clock, sockets
from .connection import AsyncConnection, BlockingConnection, Connection, news
from .credentials import Token
from .plain_grpc import Channel, NotSent
from .steps import Step, Steps, run, run_async, time_left


class Background:
    """Runs steps in their own thread or task, so that they continue even if the caller gives up."""

    def __init__(self) -> None:
        self.result: Any = None
        self.error: Exception | None = None
        self.ended = threading.Event()
        self.task: asyncio.Task[None] | None = None

    def perform(self, steps: Steps[Any]) -> Steps[None]:
        try:
            self.result = yield from steps
        except Exception as error:
            self.error = error

    def wait(self, deadline: float) -> Step:
        return Step(self.ended.wait, self._wait_async, (time_left(deadline),))

    async def _wait_async(self, timeout: float) -> None:
        assert self.task
        await asyncio.wait([self.task], timeout=timeout)


class Pool(ABC):
    """Keeps at most one usable connection per address."""

    def __init__(self, tls: ssl.SSLContext | None, token: Token) -> None:
        self.is_closed = False
        self._tls = tls
        self._token = token
        self._connections: dict[str, Connection] = {}
        self._running: dict[Hashable, Background] = {}
        self._turns: Counter[str] = Counter()  # which of a host name's addresses to try first

    def close(self) -> None:
        self.is_closed = True
        for address in list(self._connections):
            if connection := self._connections.pop(address, None):
                connection.close()

    def usable(self, address: str) -> Connection | None:
        connection = self._connections.get(address)
        if connection and not (connection.is_usable() and connection.channel.identity == self._token.headers()):
            connection.retire()
            return None
        return connection

    def reconnect(self, address: str) -> None:
        """Makes the next attempt reconnect, starting with the host name's next address."""
        if connection := self._connections.get(address):
            self._turns[address] = connection.turn + 1
            connection.retire()

    def open(self, address: str, timeout: float) -> Background:
        """Connects in the background. The result is a `Connection`."""
        return self.start(("connection", address, timeout), self._open(address, timeout), is_required=True)

    def start(self, name: Hashable, steps: Steps[Any], is_required: bool = False) -> Background:
        """Runs steps in the background, unless steps with this name are already running."""
        own = Background()
        try:
            running = self._running.setdefault(name, own)
            if running is own:
                self._launch(name, own, steps, is_required)
        except BaseException:  # A signal handler raised.
            self._end(name, own)
            raise
        return running

    @abstractmethod
    def _launch(self, name: Hashable, background: Background, steps: Steps[Any], is_required: bool) -> None:
        """Performs the steps, and then calls `_end`."""

    def _end(self, name: Hashable, background: Background) -> None:
        if self._running.get(name) is background:
            self._running.pop(name, None)
        background.ended.set()

    def _open(self, address: str, timeout: float) -> Steps[Connection]:
        if of_other_caller := self.usable(address):
            return of_other_caller
        turn = self._turns[address]
        deadline = clock.monotonic() + timeout
        try:
            connection = yield from self._first_route(address, deadline)
            yield from _await_greeting(connection, deadline)
        except (OSError, ValueError, asyncio.TimeoutError) as error:
            self._turns[address] = turn + 1
            is_timeout = isinstance(error, TimeoutError | asyncio.TimeoutError)
            raise NotSent(f"cannot connect: {str(error) or 'timed out'}", is_timeout) from None
        if of_other_caller := self.usable(address):
            connection.close()
            return of_other_caller
        connection.turn = turn
        self._connections[address] = connection
        if self.is_closed:
            connection.close()
        return connection

    def _channel(self, address: str) -> Channel:
        return Channel(sockets.authority(address), bool(self._tls), self._token.headers())

    def _first_route(self, address: str, deadline: float) -> Steps[Connection]:
        routes = sockets.routes(sockets.host_and_port(address)[0])
        while True:
            timeout = max(time_left(deadline) / len(routes), 0.001)
            try:
                connection: Connection = yield Step(self._dial, self._dial_async, (address, routes.pop(0), timeout))
                return connection
            except (OSError, asyncio.TimeoutError):
                if not routes:
                    raise

    def _dial(self, address: str, proxy: str | None, timeout: float) -> Connection:
        opened = sockets.connect(address, proxy, timeout, self._turns[address])
        if self._tls:
            opened = self._tls.wrap_socket(opened, server_hostname=sockets.host_and_port(address)[0])
        return BlockingConnection(self._channel(address), opened)

    async def _dial_async(self, address: str, proxy: str | None, timeout: float) -> Connection:
        host, port = sockets.host_and_port(address)
        options: dict[str, Any] = {"ssl": self._tls, "server_hostname": host} if self._tls else {}
        if proxy or not sockets.is_ip_address(host):
            options["sock"] = await asyncio.to_thread(sockets.connect, address, proxy, timeout, self._turns[address])
        else:
            options.update(host=host, port=port)
        connection = AsyncConnection(self._channel(address))
        await asyncio.wait_for(asyncio.get_running_loop().create_connection(lambda: connection, **options), timeout)
        return connection


class PoolOfThreads(Pool):
    def _launch(self, name: Hashable, background: Background, steps: Steps[Any], is_required: bool) -> None:
        def work() -> None:
            try:
                run(background.perform(steps))
            finally:
                self._end(name, background)

        try:
            threading.Thread(target=work, name="raftdeck", daemon=True).start()
        except RuntimeError:  # Python is exiting, or the process has reached its thread limit.
            if is_required:
                work()
            self._end(name, background)


class PoolOfLoop(Pool):
    def close(self) -> None:
        super().close()
        for background in list(self._running.values()):
            if task := background.task:
                with suppress(RuntimeError):  # The loop is closed.
                    task.get_loop().call_soon_threadsafe(task.cancel)

    def _launch(self, name: Hashable, background: Background, steps: Steps[Any], is_required: bool) -> None:
        background.task = asyncio.create_task(run_async(background.perform(steps)))
        background.task.add_done_callback(lambda _: self._end(name, background))


def _await_greeting(connection: Connection, deadline: float) -> Steps[None]:
    """Waits for the node's HTTP/2 settings, because the kernel accepts connections even for a stalled node."""
    channel = connection.channel
    try:
        yield news(connection, channel.greeting, deadline)
        if channel.end_reason:
            raise ConnectionError(channel.end_reason)
        if not channel.greeting.has_ended:
            raise TimeoutError
    except BaseException:
        connection.close()
        raise

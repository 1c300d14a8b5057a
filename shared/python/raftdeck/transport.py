"""One attempt at one node. Every request of the package passes `Transport.attempt`."""

import asyncio
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import jobs_pb2 as wire
from . import keys_pb2, sockets
from .connection import AsyncConnection, BlockingConnection, Connection
from .credentials import Token
from .plain_grpc import Channel, Exchange, Failed, Headers, NotSent, Rpc
from .steps import Step, Steps, run, run_async, time_left

# In seconds.
BULK_SILENCE_MAX = 10.0  # A node reports the progress of a bulk action several times a second.
WATCH_WAIT = 5.0  # for a change of a key

# Any node works these off. They have no session, so an attempt takes as long as it needs, and is not repeated.
BULK_REQUESTS = (wire.BulkRequest, wire.RetryDependentsRequest)

# The operations of one event loop at a time. Each takes a session of the cluster, so further ones wait for their turn.
OPERATIONS_MAX = 128


class Method(NamedTuple):
    path: str
    decode: Callable[[bytes], object]
    is_stream: bool


METHODS = {
    method.input_type.full_name: Method(
        f"/{package}.{service.name}/{method.name}",
        getattr(module, method.output_type.name).FromString,
        service.name in ("BulkActions", "Watch"),
    )
    for module, package in ((wire, "raftdeck.v1"), (keys_pb2, "etcdserverpb"))
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


@dataclass
class LoopState:
    connections: dict[str, Connection] = field(default_factory=dict)
    opening: dict[str, asyncio.Lock] = field(default_factory=dict)
    turns: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(OPERATIONS_MAX))


class Transport:
    """The connections of a process: to each node one for all threads, and one for each event loop."""

    def __init__(self, tls: ssl.SSLContext | None, token: Token) -> None:
        self._tls = tls
        self._token = token
        self._connections: dict[str, Connection] = {}
        self._opening: dict[str, threading.Lock] = {}
        self._loops: dict[asyncio.AbstractEventLoop, LoopState] = {}
        self._turns: Counter[str] = Counter()  # Each selects the first of the addresses of a name.
        self.busy_threads: set[int] = set()

    def separate(self) -> "Transport":
        return Transport(self._tls, self._token)

    def close(self) -> None:
        for connections in (self._connections, *(state.connections for state in list(self._loops.values()))):
            for address in list(connections):
                if connection := connections.pop(address, None):
                    connection.close()

    def reroute(self, address: str) -> Step:
        """Lets the next attempt connect again, and begin with the next address of a name."""

        def retire(connections: dict[str, Connection]) -> None:
            self._turns[address] += 1
            if connection := connections.get(address):
                connection.retire()

        async def retire_in_loop() -> None:
            retire(self.of_loop().connections)

        return Step(lambda: retire(self._connections), retire_in_loop, ())

    def of_loop(self) -> LoopState:
        loop = asyncio.get_running_loop()
        if loop not in self._loops:
            for other in list(self._loops):
                if other.is_closed():
                    self._loops.pop(other, None)
            self._loops[loop] = LoopState()
        return self._loops[loop]

    def attempt(
        self, address: str, request: Message, group: int, headers: Headers, deadline: float, timeout: float
    ) -> Steps[Any]:
        """Returns the reply, or raises `Failed`. The node has `timeout` beyond the wait that the request names."""
        connect_by = min(time.monotonic() + timeout, deadline)
        connection = yield Step(self._connect, self._connect_async, (address, connect_by))
        try:
            return (yield from self._call(connection, request, group, headers, deadline, timeout))
        except Failed as failure:
            failure.is_of_connection = failure.code == Code.UNAVAILABLE and not connection.is_usable()
            raise

    def _call(
        self, connection: Connection, request: Message, group: int, headers: Headers, deadline: float, timeout: float
    ) -> Steps[Any]:
        method = METHODS[request.DESCRIPTOR.full_name]
        timeout = min(timeout + wait_of(request), time_left(deadline))

        def start(connection: Connection) -> Exchange:
            if group and connection.stream.takes(request):
                return connection.stream.call(request, group)
            own = [] if method.is_stream else [("grpc-timeout", f"{max(round(timeout * 1000), 1)}m")]
            if isinstance(request, keys_pb2.WatchRequest):
                own.append(("hasleader", "true"))
            rpc = Rpc(connection.channel, method.path, headers + own, method.decode)
            rpc.send(request.SerializeToString(), is_last=True)
            return rpc

        exchange = connection.begin(start)
        try:
            if isinstance(request, BULK_REQUESTS):
                return (yield from _last_of_bulk(connection, exchange, deadline))
            until = time.monotonic() + timeout
            reply = yield from _next(connection, exchange, until)
            if isinstance(request, keys_pb2.WatchRequest) and not (reply.events or reply.canceled):
                yield _news(connection, exchange, time.monotonic() + WATCH_WAIT)
                return (yield from _next(connection, exchange, 0)) if exchange.has_news() else reply
            if not (exchange.has_ended or method.is_stream):
                yield _news(connection, exchange, until)  # The trailers follow at once.
            return reply
        finally:
            connection.finish(exchange)

    def _usable(self, connections: dict[str, Connection], address: str) -> Connection | None:
        connection = connections.get(address)
        if connection and not (connection.is_usable() and connection.channel.identity == self._token.headers()):
            connection.retire()
            return None
        return connection

    def _channel(self, address: str) -> Channel:
        return Channel(sockets.authority(address), bool(self._tls), self._token.headers())

    def _connect(self, address: str, deadline: float) -> Connection:
        if connection := self._usable(self._connections, address):
            return connection
        opening = self._opening.setdefault(address, threading.Lock())
        if not opening.acquire(timeout=time_left(deadline)):
            raise NotSent("cannot connect: timed out")
        try:
            return run(self._open(self._connections, address, deadline))
        finally:
            opening.release()

    async def _connect_async(self, address: str, deadline: float) -> Connection:
        state = self.of_loop()
        if connection := self._usable(state.connections, address):
            return connection

        async def open_in_turn() -> Connection:
            async with state.opening.setdefault(address, asyncio.Lock()):
                return await run_async(self._open(state.connections, address, deadline))

        try:
            return await asyncio.wait_for(open_in_turn(), time_left(deadline))
        except asyncio.TimeoutError:
            raise NotSent("cannot connect: timed out") from None

    def _open(self, connections: dict[str, Connection], address: str, deadline: float) -> Steps[Connection]:
        if of_other_caller := self._usable(connections, address):
            return of_other_caller
        try:
            connection = yield from self._first_route(address, deadline)
        except (OSError, ValueError, asyncio.TimeoutError) as error:
            raise NotSent(f"cannot connect: {str(error) or 'timed out'}") from None
        channel = connection.channel
        try:
            # The system accepts connections also for a node that has stalled. Such a node gets no request.
            yield _news(connection, channel.greeting, deadline)
            if channel.end_reason or not channel.greeting.has_ended:
                raise NotSent(f"cannot connect: {channel.end_reason or 'timed out'}")
        except BaseException:
            connection.close()
            raise
        connections[address] = connection
        return connection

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


def wait_of(request: Message) -> float:
    """Returns the seconds for which a request asks the node to wait."""
    return getattr(getattr(request, "claim", request), "wait_ms", 0) / 1000


def _news(connection: Connection, exchange: Exchange, deadline: float) -> Step:
    return Step(BlockingConnection.wait, AsyncConnection.wait, (connection, exchange, deadline))


def _next(connection: Connection, exchange: Exchange, deadline: float) -> Steps[Any]:
    yield _news(connection, exchange, deadline)
    has_ended = exchange.has_ended  # Another thread may add the message and the end at any moment.
    if exchange.messages:
        return exchange.messages.popleft()
    if has_ended:
        raise exchange.failure or Failed(Code.INTERNAL, "the reply is incomplete")
    # The connection may be dead, but its other calls may have more time.
    connection.retire()
    raise Failed(Code.DEADLINE_EXCEEDED, "timed out")


def _last_of_bulk(connection: Connection, exchange: Exchange, deadline: float) -> Steps[Any]:
    while True:
        reply = yield from _next(connection, exchange, min(time.monotonic() + BULK_SILENCE_MAX, deadline))
        if reply.finished:
            return reply

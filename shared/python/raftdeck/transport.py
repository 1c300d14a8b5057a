"""A single attempt at one node. Every request that this package makes goes through `Attempt.send`."""

import asyncio
import math
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from . import clock, keys_pb2
from . import jobs_pb2 as wire
from .codes import StatusCode as Code
from .connection import Connection, news
from .credentials import Token
from .plain_grpc import Exchange, Failed, Headers, NotSent, Rpc
from .pool import Pool, PoolOfLoop, PoolOfThreads
from .steps import Steps, time_left

# In seconds.
BULK_SILENCE_MAX = 10.0  # A node reports the progress of a bulk action several times a second.
WATCH_WAIT = 5.0  # for a change of a key

# Any node executes these. They have no session, so an attempt takes as long as it needs and is never retried.
BULK_REQUESTS = (wire.BulkRequest, wire.RetryDependentsRequest)

# The maximum number of concurrent operations per event loop. Each needs a session, so further operations wait.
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
# The `Members` request has no fields, and we do not need those of its reply.
METHODS[Empty.DESCRIPTOR.full_name] = Method("/raftdeck.v1.Admin/Members", Empty.FromString, is_stream=False)


@dataclass
class LoopState:
    pool: Pool
    turns: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(OPERATIONS_MAX))


class Transport:
    """A process's connections. For each node, there is one connection for all threads and one per event loop."""

    def __init__(self, tls: ssl.SSLContext | None, token: Token) -> None:
        self._tls = tls
        self._token = token
        self._loops: dict[asyncio.AbstractEventLoop, LoopState] = {}
        self.pool = self.new_pool()
        self.busy_threads: set[int] = set()

    def new_pool(self) -> Pool:
        return PoolOfThreads(self._tls, self._token)

    def close(self) -> None:
        old, self.pool = self.pool, self.new_pool()
        old.close()
        for state in list(self._loops.values()):
            old, state.pool = state.pool, PoolOfLoop(self._tls, self._token)
            old.close()

    def of_loop(self) -> LoopState:
        loop = asyncio.get_running_loop()
        if loop not in self._loops:
            for other in list(self._loops):
                if other.is_closed():
                    self._loops.pop(other, None)
            self._loops[loop] = LoopState(PoolOfLoop(self._tls, self._token))
        return self._loops[loop]


class Attempt:
    def __init__(self, address: str) -> None:
        self.address = address

    def check(self, pool: Pool) -> float:
        """Called before each wait for the node. Returns when to call it again, or raises `Failed` to give up."""
        return math.inf

    def send(
        self, pool: Pool, request: Message, group: int, headers: Headers, deadline: float, timeout: float
    ) -> Steps[Any]:
        """Returns the reply, or raises `Failed`. The node gets `timeout` in addition to the request's own wait."""
        connection = pool.usable(self.address) or (yield from self._connect(pool, deadline, timeout))
        timeout = min(timeout + wait_of(request), time_left(deadline))
        try:
            exchange = connection.begin(lambda _: _start(connection, request, group, headers, timeout))
            try:
                if isinstance(request, BULK_REQUESTS):
                    return (yield from _last_of_bulk(connection, exchange, deadline))
                return (yield from self._reply(pool, connection, exchange, request, clock.monotonic() + timeout))
            finally:
                connection.finish(exchange)
        except Failed as failure:
            failure.is_of_connection = failure.code == Code.UNAVAILABLE and not connection.is_usable()
            raise

    def _connect(self, pool: Pool, deadline: float, timeout: float) -> Steps[Connection]:
        deadline = min(clock.monotonic() + timeout, deadline)
        opening = pool.open(self.address, timeout)
        try:
            while not opening.ended.is_set() and time_left(deadline):
                yield opening.wait(min(deadline, self.check(pool)))
            if opening.error:
                raise opening.error
        except Failed as failure:
            raise failure.before_sending() from None
        connection: Connection | None = opening.result
        if connection is None:
            raise NotSent("cannot connect: timed out", is_timeout=True)
        return connection

    def _reply(
        self, pool: Pool, connection: Connection, exchange: Exchange, request: Message, deadline: float
    ) -> Steps[Any]:
        try:
            while not exchange.has_news() and time_left(deadline):
                yield news(connection, exchange, min(deadline, self.check(pool)))
        except Failed:
            connection.retire()
            raise
        reply = _take(connection, exchange)
        self.record_reply()
        if isinstance(request, keys_pb2.WatchRequest):
            if not (reply.events or reply.canceled):
                yield news(connection, exchange, clock.monotonic() + WATCH_WAIT)
                return _take(connection, exchange) if exchange.has_news() else reply
        elif not exchange.has_ended:
            yield news(connection, exchange, deadline)  # The trailers follow at once.
        return reply

    def record_reply(self) -> None:
        """Called when the node has replied."""


def wait_of(request: Message) -> float:
    """Returns the seconds for which a request asks the node to wait."""
    return getattr(getattr(request, "claim", request), "wait_ms", 0) / 1000


def _start(connection: Connection, request: Message, group: int, headers: Headers, timeout: float) -> Exchange:
    if group and connection.stream.takes(request):
        return connection.stream.call(request, group)
    method = METHODS[request.DESCRIPTOR.full_name]
    own = [] if method.is_stream else [("grpc-timeout", f"{max(round(timeout * 1000), 1)}m")]
    if isinstance(request, keys_pb2.WatchRequest):
        own.append(("hasleader", "true"))
    rpc = Rpc(connection.channel, method.path, headers + own, method.decode)
    rpc.send(request.SerializeToString(), is_last=True)
    return rpc


def _take(connection: Connection, exchange: Exchange) -> Any:
    """Returns the next message. The caller must already have waited for it."""
    has_ended = exchange.has_ended  # Read this first, as another thread may add the message and the end at any time.
    if exchange.messages:
        return exchange.messages.popleft()
    if has_ended:
        raise exchange.failure or Failed(Code.INTERNAL, "the reply is incomplete")
    # The connection may be dead, but do not close it, since its other calls may have longer deadlines.
    connection.retire()
    raise Failed(Code.DEADLINE_EXCEEDED, "timed out")


def _last_of_bulk(connection: Connection, exchange: Exchange, deadline: float) -> Steps[Any]:
    while True:
        yield news(connection, exchange, min(clock.monotonic() + BULK_SILENCE_MAX, deadline))
        reply = _take(connection, exchange)
        if reply.finished:
            return reply

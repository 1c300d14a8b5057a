"""The I/O of a connection that many callers share, in one version for threads and greenlets and one for asyncio."""

import asyncio
import socket
import ssl
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from . import sockets
from .plain_grpc import Channel, Exchange, NotSent
from .steps import Step, time_left
from .stream import Stream

READ_BYTES = 1 << 16
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

# In seconds.
WRITE_AGAIN = 0.005  # how often a thread that is not watching the socket retries a partial write
WAIT_MAX = 60.0  # the longest single wait, because a deadline may be infinite


class Connection(ABC):
    """A shared connection. Once retired, it accepts no more requests, and closes when the last request ends."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.stream = Stream(channel)
        self.turn = 0  # selects among the addresses that the host name resolves to
        self._users = 0
        self._is_retired = False
        # The lock guards all state. It is reentrant, because a signal handler may close the connection.
        self._lock = threading.RLock()

    def is_usable(self) -> bool:
        return not self._is_retired and self.channel.has_room()

    def begin(self, start: Callable[["Connection"], Exchange]) -> Exchange:
        """Sends the request that `start` makes. The caller must call `finish` afterwards."""
        with self._lock:
            self._notice_end()
            if not self.is_usable():
                raise NotSent(self.channel.end_reason or "the connection takes no more calls")
            try:
                exchange = start(self)
                self._flush()
            except BaseException:
                self.close("a thread was interrupted")
                raise
            self._users += 1
            return exchange

    def finish(self, exchange: Exchange) -> None:
        with self._lock:
            self._users -= 1
            if not exchange.has_ended:
                exchange.cancel()
                self._flush()
            if self._is_retired or self.channel.end_reason or self.channel.is_draining:
                self.retire()

    def retire(self) -> None:
        with self._lock:
            self._is_retired = True
            if not self._users:
                self.close()

    @abstractmethod
    def close(self, reason: str = "the client is closed") -> None:
        """Closes the connection and fails the pending requests."""

    @abstractmethod
    def _flush(self) -> None:
        """Sends as much as possible without blocking."""

    @abstractmethod
    def _notice_end(self) -> None:
        """Checks whether the node closed the connection while it was idle."""


class BlockingConnection(Connection):
    """A connection without its own thread. One waiting thread reads for all, and hands over when it is done."""

    def __init__(self, channel: Channel, opened: socket.socket) -> None:
        super().__init__(channel)
        opened.setblocking(False)
        self._socket = opened
        self._has_tls = hasattr(opened, "pending")
        self._unsent = bytearray()
        self._reader: Exchange | None = None
        self._sleepers: set[Exchange] = set()
        self._flush()

    def wait(self, exchange: Exchange, deadline: float) -> None:
        """Waits until the exchange has a message or has ended, or until the deadline."""
        try:
            while left := min(time_left(deadline), WAIT_MAX):
                with self._lock:
                    if exchange.has_news():
                        return
                    self._reader = self._reader or exchange
                    alarm = None if self._reader is exchange else self._add_sleeper(exchange)
                if alarm:
                    alarm.wait(min(left, WRITE_AGAIN) if self._unsent else left)
                else:
                    sockets.wait(self._socket, left, to_write=bool(self._unsent))
                with self._lock:
                    if not alarm:
                        self._guarded(self._read)
                    self._flush()
        finally:
            self._leave(exchange)

    def close(self, reason: str = "the client is closed") -> None:
        with self._lock:
            self.channel.end(reason)
            with suppress(OSError, ValueError):
                # This wakes the reader, and ends the connection even if a child process shares the socket.
                self._socket.shutdown(socket.SHUT_RDWR)
            if not self._reader:
                self._socket.close()

    def _add_sleeper(self, exchange: Exchange) -> threading.Event:
        alarm = threading.Event()
        exchange.wake = alarm.set
        self._sleepers.add(exchange)
        return alarm

    def _leave(self, exchange: Exchange) -> None:
        with self._lock:
            self._sleepers.discard(exchange)
            if self._reader is exchange:
                self._reader = None
            if not self._reader and self._sleepers:
                next(iter(self._sleepers)).wake()

    def _notice_end(self) -> None:
        if not self._reader:
            self._guarded(self._read)

    def _flush(self) -> None:
        self._guarded(self._write)

    def _guarded(self, transfer: Callable[[], None]) -> None:
        try:
            if not self.channel.end_reason:
                transfer()
        except WOULD_BLOCK:
            pass
        except OSError as error:
            self.close(str(error) or type(error).__name__)
        except BaseException:  # A signal handler raised, so bytes may have been lost.
            self.close("a thread was interrupted")
            raise

    def _read(self) -> None:
        while not self.channel.end_reason:
            if not (received := self._socket.recv(READ_BYTES)):
                raise ConnectionError("the node has closed the connection")
            self.channel.receive(received)
            if len(received) < READ_BYTES and not self._has_tls:
                return

    def _write(self) -> None:
        self._unsent += self.channel.outgoing()
        while self._unsent and (sent := self._socket.send(self._unsent)):
            del self._unsent[:sent]


class AsyncConnection(Connection, asyncio.Protocol):
    """A connection that belongs to the event loop in which it was created."""

    def __init__(self, channel: Channel) -> None:
        super().__init__(channel)
        self._loop = asyncio.get_running_loop()
        self._will_write = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._flush()

    def data_received(self, data: bytes) -> None:
        self.channel.receive(data)
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self.channel.end(str(exc or "") or "the node has closed the connection")

    async def wait(self, exchange: Exchange, deadline: float) -> None:
        """Waits until the exchange has a message or has ended, or until the deadline."""
        while not exchange.has_news() and (left := time_left(deadline)):
            alarm = asyncio.Event()
            exchange.wake = alarm.set
            timer = self._loop.call_later(min(left, WAIT_MAX), alarm.set)
            try:
                await alarm.wait()
            finally:
                timer.cancel()

    def close(self, reason: str = "the client is closed") -> None:
        self._is_retired = True
        with suppress(RuntimeError):  # The loop is closed, so the garbage collector will close the socket.
            self._loop.call_soon_threadsafe(self.channel.end, reason)
            self._loop.call_soon_threadsafe(self._transport.abort)

    def _notice_end(self) -> None:
        """Does nothing, because the event loop reads continuously."""

    def _flush(self) -> None:
        # Batch the requests of one loop iteration into a single write.
        if not self._will_write and not self._loop.is_closed():
            self._will_write = True
            self._loop.call_soon(self._write)

    def _write(self) -> None:
        self._will_write = False
        if not self._transport.is_closing() and (data := self.channel.outgoing()):
            self._transport.write(data)


def news(connection: Connection, exchange: Exchange, deadline: float) -> Step:
    return Step(BlockingConnection.wait, AsyncConnection.wait, (connection, exchange, deadline))

"""The calls of all threads on one stream `Jobs/Calls`, over a socket.

It has no thread of its own. One of the threads that wait reads for all, and hands that task on when it has its answer.
"""

import select
import ssl
import threading
import time
from contextlib import suppress
from typing import Any

from google.protobuf.message import DecodeError, Message
from grpc import StatusCode as Code
from h2 import events
from h2.exceptions import H2Error

from . import jobs_pb2 as wire
from .plain_grpc import CODES, Connection, Failed, Headers, prefix

# The field of each request that travels on a stream, in a call and in its answer.
FIELDS = {
    "SubmitRequest": "submit",
    "SubmitBulkRequest": "submit_bulk",
    "ClaimRequest": "claim",
    "HeartbeatLeasesRequest": "heartbeat",
    "AckRequest": "ack",
    "FailRequest": "fail",
    "ReleaseRequest": "release",
}

# A larger request would hold up the calls behind it.
REQUEST_BYTES_MAX = 32 << 10
CALLS_MAX = 1024  # that a node reads before it has answered some
FRAME_CALLS_MAX = 32
WINDOW_BYTES = 16 << 20

# In seconds.
LINGER = 0.001  # for the next call, if a call is to share its frame
WRITE_AGAIN = 0.2  # The reader then looks whether the socket has left bytes of other threads.
OPEN_WITHIN = 1.0
OPEN_AGAIN = 5.0  # after a node has accepted no stream


class NotSent(Exception):
    """The stream cannot take this call."""


class _Waiter:
    def __init__(self, lock: "threading.RLock") -> None:
        self.woken = threading.Condition(lock)
        self.answer: wire.Answer | None = None


class Stream:
    """An open stream. Raises `NotSent` if the node does not accept one."""

    def __init__(self, address: str, tls: ssl.SSLContext | None, headers: Headers, deadline: float) -> None:
        try:
            self._connection = connection = Connection(address, tls, deadline)
        except (OSError, ValueError) as error:
            raise NotSent(str(error)) from None
        try:
            self._id = connection.begin("/raftdeck.v1.Jobs/Calls", headers)
            connection.h2.increment_flow_control_window(WINDOW_BYTES)
            connection.h2.increment_flow_control_window(WINDOW_BYTES, self._id)
            while not (news := [event for event in connection.exchange(deadline) if self._is_own(event)]):
                pass
            first = news[0]
            if len(news) > 1 or not isinstance(first, events.ResponseReceived) or first.stream_ended:
                raise ConnectionError("the node has refused the stream")
        except BaseException as error:
            connection.socket.close()
            if isinstance(error, OSError | H2Error):
                raise NotSent(str(error)) from None
            raise
        connection.socket.setblocking(False)
        # It guards all that follows, and the connection. The handler of a signal may close the stream.
        self._lock = threading.RLock()
        self._waiters: dict[int, _Waiter] = {}
        self._last_number = 0
        self._calls: list[wire.Call] = []  # in no frame yet
        self._framed = bytearray()  # waits for the window of HTTP/2
        self._unsent = bytearray()  # waits for the socket
        self._received = bytearray()
        self._is_read = False  # by one of the waiters
        self._end = ""  # why it has ended
        self._is_retired = False  # It takes no more calls, and ends with the last one.

    def call(self, request: Message, group: int, timeout: float, lingers: bool = False) -> Any:
        """Returns the reply, or raises as grpcio does. With `lingers`, it waits a moment for a call to go with."""
        field, deadline = FIELDS[request.DESCRIPTOR.name], time.monotonic() + timeout
        call, waiter = wire.Call(group=group), _Waiter(self._lock)
        getattr(call, field).CopyFrom(request)
        with self._lock:
            if not self._is_read:
                self._exchange(writes=False)  # It may have ended while it was idle.
            if self.has_ended() or len(self._waiters) >= CALLS_MAX:
                self._close_if_ended()
                raise NotSent(self._end)
            try:
                call.number = self._last_number = self._last_number + 1
                self._waiters[call.number] = waiter
                self._calls.append(call)
                if lingers:
                    waiter.woken.wait(LINGER)
                self._exchange(reads=False)
                self._wait(waiter, deadline)
            finally:
                self._waiters.pop(call.number, None)
                # The connection may be dead, but other calls may have more patience.
                self._is_retired |= waiter.answer is None
                if self._is_retired and not self._waiters:
                    self._stop("a call was given up")
                if not self._is_read and self._waiters:
                    next(iter(self._waiters.values())).woken.notify()
                self._close_if_ended()
        if (answer := waiter.answer) is None:
            is_late = time.monotonic() >= deadline
            raise Failed(Code.DEADLINE_EXCEEDED, "timed out") if is_late else Failed(Code.UNAVAILABLE, self._end)
        if answer.HasField("failure"):
            failure = answer.failure
            headers = {f"raftdeck-{field.name}": value for field, value in failure.ListFields() if field.number > 2}
            raise Failed(CODES.get(str(failure.code), Code.UNKNOWN), failure.message, headers)
        return getattr(answer, field)

    def has_ended(self) -> bool:
        return bool(self._end) or self._is_retired

    def close(self) -> None:
        with self._lock:
            self._stop("the client is closed")
            self._close_if_ended()

    def _wait(self, waiter: _Waiter, deadline: float) -> None:
        while waiter.answer is None and not self._end and (left := deadline - time.monotonic()) > 0:
            if self._is_read:
                waiter.woken.wait(left)
                continue
            poll = select.poll()
            poll.register(self._connection.socket, select.POLLIN | (select.POLLOUT if self._unsent else 0))
            self._is_read = True
            try:
                self._lock.release()
                poll.poll(1000 * min(left, WRITE_AGAIN))
            finally:
                self._lock_again()
            self._exchange()

    def _lock_again(self) -> None:
        """Ends the turn of a reader, also if the handler of a signal raises while it waits for the lock."""
        try:
            self._lock.acquire()
        except BaseException:
            if not self._lock._is_owned():  # type: ignore[attr-defined]
                self._lock_again()
            raise
        finally:
            self._is_read = False

    def _exchange(self, reads: bool = True, writes: bool = True) -> None:
        """Reads and writes as much as the socket permits without waiting."""
        try:
            if reads and not self._end:
                self._read()
            if writes and not self._end:
                self._write()
        except (OSError, H2Error, DecodeError) as error:
            self._stop(str(error) or type(error).__name__)
        except BaseException:
            self._stop("a thread was interrupted")
            raise

    def _read(self) -> None:
        socket, h2 = self._connection.socket, self._connection.h2
        with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            while not self._end:
                if not (received := socket.recv(1 << 16)):
                    raise ConnectionError("the node has closed the connection")
                for event in h2.receive_data(received):
                    if isinstance(event, events.DataReceived):
                        h2.acknowledge_received_data(event.flow_controlled_length, self._id)
                        self._take(event.data)
                    elif isinstance(event, events.StreamEnded | events.StreamReset | events.ConnectionTerminated):
                        self._stop("the node has ended the stream")
                if len(received) < 1 << 16 and not isinstance(socket, ssl.SSLSocket):
                    return

    def _take(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= (end := 5 + int.from_bytes(received[1:5])):
            for answer in wire.AnswerFrame.FromString(bytes(received[5:end])).answers:
                if waiter := self._waiters.pop(answer.number, None):
                    waiter.answer = answer
                    waiter.woken.notify()
            del received[:end]

    def _write(self) -> None:
        h2 = self._connection.h2
        while calls := self._calls[:FRAME_CALLS_MAX]:
            frame = wire.CallFrame(calls=calls).SerializeToString()
            self._framed += prefix(frame) + frame
            del self._calls[:FRAME_CALLS_MAX]
        while self._framed and (size := min(h2.local_flow_control_window(self._id), h2.max_outbound_frame_size)) > 0:
            h2.send_data(self._id, bytes(self._framed[:size]))
            del self._framed[:size]
        self._unsent += h2.data_to_send()
        with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            while self._unsent:
                del self._unsent[: self._connection.socket.send(self._unsent)]

    def _stop(self, why: str) -> None:
        if not self._end:
            self._end = why
            with suppress(OSError):
                self._connection.shut_down()  # This wakes the reader.
            for waiter in self._waiters.values():
                waiter.woken.notify()

    def _close_if_ended(self) -> None:
        if self._end and not self._is_read:
            self._connection.socket.close()

    def _is_own(self, event: events.Event) -> bool:
        return getattr(event, "stream_id", None) == self._id and not isinstance(event, events.WindowUpdated)


class Streams:
    """The streams of one process, one to each node."""

    def __init__(self, tls: ssl.SSLContext | None, headers: Headers) -> None:
        self._tls, self._headers = tls, headers
        self._open: dict[str, Stream] = {}
        self._opening = threading.Lock()
        self._refused_at: dict[str, float] = {}
        self._thread = threading.local()

    def call(self, address: str, request: Message, group: int, timeout: float, lingers: bool) -> Any:
        """As `Stream.call`. After `NotSent`, the request is to be sent by itself, which also tells what is wrong."""
        # The handler of a signal may call while its thread is reading.
        if getattr(self._thread, "is_calling", False):
            raise NotSent
        if not hasattr(select, "poll"):  # as on Windows
            raise NotSent
        if request.DESCRIPTOR.name not in FIELDS or request.ByteSize() > REQUEST_BYTES_MAX:
            raise NotSent
        try:
            self._thread.is_calling = True
            began = time.monotonic()
            stream = self._to(address, began + min(timeout / 2, OPEN_WITHIN))
            return stream.call(request, group, began + timeout - time.monotonic(), lingers)
        finally:
            self._thread.is_calling = False

    def close(self) -> None:
        while self._open:
            self._open.popitem()[1].close()

    def _to(self, address: str, deadline: float) -> Stream:
        if (stream := self._open.get(address)) and not stream.has_ended():
            return stream
        if time.monotonic() < self._refused_at.get(address, -OPEN_AGAIN) + OPEN_AGAIN:
            raise NotSent
        # Other threads do not wait for a node that may be down.
        if not self._opening.acquire(blocking=False):
            raise NotSent
        try:
            if not (stream := self._open.get(address)) or stream.has_ended():
                stream = self._open[address] = Stream(address, self._tls, self._headers, deadline)
            return stream
        except NotSent:
            self._refused_at[address] = time.monotonic()
            raise
        finally:
            self._opening.release()

"""Calls with one request and one reply, over sockets and without threads.

It is for a child of `fork()` whose parent has used grpcio, which sometimes hangs there for good. `stream` uses the same
connections in every process.
"""

import re
import select
import socket
import ssl
import threading
import time
from collections import defaultdict
from urllib.parse import unquote

import grpc
from grpc import StatusCode as Code
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import H2Error

# Calls at a time to one node. Each takes a connection.
CALLS_MAX = 64

CODES = {str(code.value[0]): code for code in Code}

Headers = list[tuple[str, str]]


class Failed(grpc.RpcError):
    """Answers as the errors of grpcio do."""

    def __init__(self, code: Code, text: str, headers: dict[str, str] | None = None) -> None:
        self._status = code, text, tuple((headers or {}).items())

    def code(self) -> Code:
        return self._status[0]

    def details(self) -> str:
        return self._status[1]

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:  # type: ignore[override]
        return self._status[2]


class Connections:
    """The connections of one process."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._lock = threading.Lock()
        self._idle: dict[str, list[Connection]] = defaultdict(list)
        self._places: dict[str, threading.Semaphore] = defaultdict(lambda: threading.Semaphore(CALLS_MAX))

    def call(self, address: str, path: str, request: bytes, headers: Headers, timeout: float) -> bytes:
        deadline = time.monotonic() + timeout
        with self._lock:
            places = self._places[address]
        if not places.acquire(timeout=timeout):
            raise Failed(Code.UNAVAILABLE, f"failed to connect to all addresses: {CALLS_MAX} calls are under way")
        try:
            connection = self._take(address, deadline)
            try:
                reply, status = connection.call(path, request, headers, deadline)
            except BaseException as error:
                connection.socket.close()
                if isinstance(error, OSError | H2Error):
                    code = Code.DEADLINE_EXCEEDED if isinstance(error, TimeoutError) else Code.UNAVAILABLE
                    raise Failed(code, str(error)) from None
                raise
            with self._lock:
                self._idle[address].append(connection)
        finally:
            places.release()
        code = CODES.get(status.get("grpc-status", ""), Code.UNKNOWN)
        if code != Code.OK:
            raise Failed(code, unquote(status.get("grpc-message", "")), status)
        if reply[:5] != prefix(reply[5:]):
            raise Failed(Code.INTERNAL, "the reply is incomplete")
        return reply[5:]

    def close(self) -> None:
        with self._lock:
            for idle in self._idle.values():
                while idle:
                    idle.pop().socket.close()

    def _take(self, address: str, deadline: float) -> "Connection":
        with self._lock:
            while idle := self._idle[address]:
                if (connection := idle.pop()).is_open():
                    return connection
                connection.socket.close()
        try:
            return Connection(address, self._tls, deadline)
        except (OSError, ValueError) as error:
            # The client knows by these words that nothing was sent.
            raise Failed(Code.UNAVAILABLE, f"failed to connect to all addresses: {error}") from None


class Connection:
    def __init__(self, address: str, tls: ssl.SSLContext | None, deadline: float) -> None:
        self._authority = re.sub(r"^dns:/*", "", address)
        host, _, port = self._authority.rpartition(":")
        self.socket = socket.create_connection((host.strip("[]"), int(port)), _left(deadline))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host.strip("[]"))
        self._scheme = "https" if tls else "http"
        self.h2 = H2Connection(H2Configuration(header_encoding="utf-8"))
        self.h2.initiate_connection()
        self._is_ending = False

    def is_open(self) -> bool:
        """Takes what has come while it was idle, such as its end."""
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        try:
            while poll.poll(0):
                self.exchange(time.monotonic() + 0.1)
        except (OSError, H2Error):
            return False
        return not self._is_ending

    def begin(self, path: str, headers: Headers) -> int:
        """Begins a call, and returns the number of its stream."""
        stream = self.h2.get_next_available_stream_id()
        own = [(":method", "POST"), (":scheme", self._scheme), (":authority", self._authority), (":path", path)]
        self.h2.send_headers(stream, [*own, ("content-type", "application/grpc"), ("te", "trailers"), *headers])
        return stream

    def shut_down(self) -> None:
        """Ends the connection, also if a child of this process has the socket."""
        socket.socket.shutdown(self.socket, socket.SHUT_RDWR)

    def call(self, path: str, request: bytes, headers: Headers, deadline: float) -> tuple[bytes, dict[str, str]]:
        """Returns the body of the reply, and its headers and trailers."""
        timeout = ("grpc-timeout", f"{min(round(_left(deadline) * 1000), 10**8 - 1)}m")
        h2, stream = self.h2, self.begin(path, [timeout, *headers])
        unsent, reply, status = memoryview(prefix(request) + request), bytearray(), dict[str, str]()
        while True:
            while size := min(len(unsent), h2.local_flow_control_window(stream), h2.max_outbound_frame_size):
                h2.send_data(stream, bytes(unsent[:size]), end_stream=size == len(unsent))
                unsent = unsent[size:]
            for event in self.exchange(deadline):
                if getattr(event, "stream_id", None) != stream:
                    continue
                if isinstance(event, events.ResponseReceived | events.TrailersReceived):
                    status.update((str(name), str(value)) for name, value in event.headers)
                elif isinstance(event, events.DataReceived):
                    reply += event.data
                    h2.acknowledge_received_data(event.flow_controlled_length, stream)
                elif isinstance(event, events.StreamEnded):
                    self._is_ending |= bool(unsent)
                    return bytes(reply), status
                elif isinstance(event, events.StreamReset):
                    raise ConnectionError("the node has ended the call")

    def exchange(self, deadline: float) -> list[events.Event]:
        self.socket.settimeout(_left(deadline))
        self.socket.sendall(self.h2.data_to_send())
        if not (received := self.socket.recv(1 << 16)):
            raise ConnectionError("the node has closed the connection")
        news = self.h2.receive_data(received)
        self._is_ending |= any(isinstance(event, events.ConnectionTerminated) for event in news)
        return news


def prefix(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4)


def _left(deadline: float) -> float:
    if (left := deadline - time.monotonic()) <= 0:
        raise TimeoutError("timed out")
    return left

"""Sends requests to a cluster: it finds the leader and follows it.

Laws:
- each call ends by its deadline;
- an operation is never done twice: all attempts at it are the same call of one session, and no two processes share one;
- an operation that may have been done raises `Unknown`, never `NotDone` or `Refused`.
"""

import copy
import random
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self, cast

import grpc
from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import credentials, groups
from . import jobs_pb2 as wire
from .forks import PerProcess, may_use_grpcio
from .plain_grpc import Connections
from .stream import NotSent, Streams

# All times are in seconds.
TIMEOUT = 10.0
ATTEMPT_MAX = 2.0  # before another node is asked; it doubles for a node that has missed it
PAUSE = 0.04  # between attempts
PAUSE_FULL = 0.2  # between attempts at a cluster that is full

METHODS = {
    method.input_type.name: method
    for service in wire.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}

# Any node works these off. They have no session, so an attempt takes as long as it needs, and is not repeated.
BULK_REQUESTS = (wire.BulkRequest, wire.RetryDependentsRequest)

# The attempt may have been done.
UNDECIDED = {Code.UNAVAILABLE, Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.CANCELLED, Code.INTERNAL}
# The node refused without a look at the session, so an earlier attempt may still have been done.
NOT_ADMITTED = {Code.UNAUTHENTICATED, Code.PERMISSION_DENIED, Code.UNIMPLEMENTED}
# gRPC says only in words that it had no connection. If these change, `NotDone` becomes `Unknown`, which is safe.
NEVER_SENT = ("failed to connect to all addresses", "errors resolving", "DNS resolution failed")

OPTIONS = [
    ("grpc.enable_retries", 0),  # The client must know of every attempt.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.max_receive_message_length", -1),
]

_thread = threading.local()


class Error(Exception):
    """A request has failed."""


class NotDone(Error):
    """Nothing was done: the request reached no node that could decide it."""


class Refused(Error):
    """Nothing was done: a node decided against the request."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code

    def __reduce__(self) -> tuple[type[Self], tuple[Code, str]]:
        """A process pool pickles the errors of its children."""
        return type(self), (self.code, str(self))


class Unknown(Error):
    """The request was sent and no reply came: it may have been done, or may be done later."""


class Caller:
    """The connections and sessions of a `Client`."""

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
        self._seeds = _split(addresses) if isinstance(addresses, str) else list(addresses)
        if not self._seeds:
            raise ValueError("expected the address of at least one node")
        if bool(cert) != bool(key):
            raise ValueError("expected both cert and key, or neither")
        if token and token_file:
            raise ValueError("expected either token or token_file")
        if (cert or token or token_file) and not ca:
            raise ValueError("expected ca: a certificate or a token needs TLS")
        given = {"ca": ca, "cert": cert, "key": key}
        files = {name: str(Path(file).absolute()) for name, file in given.items() if file}
        self._certificates = certificates = credentials.Certificates(files) if ca else None
        token = credentials.token(token, token_file)
        self._headers = [("authorization", f"Bearer {token}")] if token else []
        sockets = PerProcess(lambda: certificates.for_sockets() if certificates else None)
        identity = list(self._headers)
        self._streams = PerProcess(lambda: Streams(sockets.get(), identity))
        self._group = 1  # of the calls on a stream; 0 if they name none
        self._headers.append(("raftdeck-routes", "1"))
        self._arguments = {"addresses": self._seeds, "token": token}
        self._locks = PerProcess(threading.Lock)
        self._members: list[str] = []
        self._leader = self._seeds[0]
        self._connections: PerProcess[dict[str, grpc.Channel]] = PerProcess(dict)
        self._plain = PerProcess(lambda: Connections(sockets.get()))
        self._sessions: PerProcess[list[wire.SessionCall]] = PerProcess(list)
        self._count = 0  # of the groups among which this client routes; 0 until a node has shown it
        self._in_group: dict[int, Any] = {}

    @property
    def _lock(self) -> threading.Lock:
        return self._locks.get()

    @property
    def _channels(self) -> dict[str, grpc.Channel]:
        return self._connections.get()

    @property
    def _idle_sessions(self) -> list[wire.SessionCall]:
        return self._sessions.get()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. A later call opens new ones."""
        with self._lock:
            while self._channels:
                self._channels.popitem()[1].close()
        if plain := self._plain.made():
            plain.close()
        if streams := self._streams.made():
            streams.close()

    def group_count(self, timeout: float = TIMEOUT) -> int:
        """Returns the number of Raft groups among which this client routes."""
        if not self._count:
            try:
                session = self._attempts(wire.OpenSessionRequest(), None, time.monotonic() + timeout).session
                self._idle_sessions.append(wire.SessionCall(id=session))
                self._count = 1  # With more, a session needs a group.
            except Refused:
                if not self._count:
                    raise
        return self._count

    def in_group(self, group: int) -> Self:
        """Returns a client that sends all its calls to one Raft group, over the connections of this one.

        With group 0 it names none, and a node passes each call to the groups that it concerns.
        """
        with self._lock:
            if group not in self._in_group:
                client = self._in_group[group] = copy.copy(self)
                client._headers = [header for header in self._headers if not header[0].startswith("raftdeck-")]
                client._headers += [("raftdeck-group", str(group)) if group else ("raftdeck-forward", "1")]
                client._sessions, client._count, client._group = PerProcess(list), 1, group
            return cast(Self, self._in_group[group])

    def call(self, request: Message, timeout: float = TIMEOUT) -> Any:
        """Carries out any request of the service `Jobs` once, and returns its reply. Fills in the session."""
        deadline = time.monotonic() + timeout
        if isinstance(request, BULK_REQUESTS):
            return self._attempts(request, None, deadline)
        if (self.group_count(timeout) if hasattr(request, "session") else self._count) > 1:
            own = groups.of_request(request, self._count)
            return self.in_group(own.pop() if len(own) == 1 else 0).call(request, _left(deadline))
        if not hasattr(request, "session"):
            routes = self._count
            try:
                return self._attempts(request, None, deadline)
            except Refused as refusal:
                if refusal.code != Code.INVALID_ARGUMENT or routes or self._count <= 1:
                    raise
            return self.call(request, _left(deadline))  # The refusal has named the number of groups.
        with self._lock:
            session = self._idle_sessions.pop() if self._idle_sessions else wire.SessionCall()
        session.seq += 1
        try:
            return self._attempts(copy.deepcopy(request), session, deadline)
        finally:
            with self._lock:
                self._idle_sessions.append(session)

    def _attempts(self, request: Any, session: wire.SessionCall | None, deadline: float) -> Any:
        """Asks one node after the other, until one decides the request or the time is up."""
        maybe_done = False
        is_bulk = isinstance(request, BULK_REQUESTS)
        first_timeout = _left(deadline) if is_bulk else ATTEMPT_MAX
        started = time.monotonic()
        patience: dict[str, float] = {}
        failure: Error = NotDone("no time to ask a node")
        while _left(deadline):
            if session is not None:
                session.id = session.id or self._attempts(wire.OpenSessionRequest(), None, deadline).session
                request.session.CopyFrom(session)
            address, pause = self._leader, PAUSE
            try:
                return self._send(address, request, deadline, patience.setdefault(address, first_timeout))
            except grpc.RpcError as error:
                code, text, headers = _status(error)
            if code == Code.DEADLINE_EXCEEDED:
                patience[address] *= 2
            self._count = self._count or int(headers.get("raftdeck-groups", 0))
            failure = NotDone(f"no leader replied in time; last attempt at {address}: {text}")
            if session is not None and headers.get("raftdeck-session") == "expired" and not maybe_done:
                session.id = 0
            elif "raftdeck-session" in headers or code in NOT_ADMITTED:
                failure = Refused(code, text)
                break
            elif code == Code.FAILED_PRECONDITION:
                self._leave(address, headers)
            elif code in UNDECIDED:
                maybe_done |= (session is not None or is_bulk) and not text.startswith(NEVER_SENT)
                self._leave(address, headers)
            elif code == Code.RESOURCE_EXHAUSTED:
                failure, pause = Refused(code, text), PAUSE_FULL
                if session is not None and not maybe_done:
                    session.seq += 1  # The session may have recorded the refusal.
            elif code != Code.ABORTED:  # ABORTED: another leader replaced the entry, so try again.
                raise Refused(code, text)
            if is_bulk and maybe_done:
                raise Unknown(f"the outcome is unknown: {text}")
            if is_bulk and time.monotonic() - started > TIMEOUT:
                break
            if _left(deadline) < 2 * pause:
                break  # An attempt without time for its reply would only make the outcome unknown.
            time.sleep(pause)
        raise Unknown(f"the outcome is unknown: {failure}") if maybe_done else failure

    def _send(self, address: str, request: Message, deadline: float, patience: float) -> Any:
        method = METHODS[request.DESCRIPTOR.name]
        reply = getattr(wire, method.output_type.name)
        path = f"/{method.containing_service.full_name}/{method.name}"
        limit = min(patience + getattr(getattr(request, "claim", request), "wait_ms", 0) / 1000, _left(deadline))
        until = time.monotonic() + limit
        if self._group:
            with suppress(NotSent):
                lingers = getattr(_thread, "lingers", False)
                return self._streams.get().call(address, request, self._group, limit, lingers)
        return reply.FromString(self._exchange(address, path, request.SerializeToString(), _left(until)))

    def _exchange(self, address: str, path: str, request: bytes, timeout: float) -> bytes:
        if not may_use_grpcio():
            return self._plain.get().call(address, path, request, self._headers, timeout)
        rpc: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._channel(address).unary_unary(path, None, None)
        return rpc(request, timeout=timeout, metadata=tuple(self._headers))

    def _channel(self, address: str) -> grpc.Channel:
        with self._lock:
            if address not in self._channels:
                if self._certificates:
                    self._channels[address] = grpc.secure_channel(address, self._certificates.for_grpcio(), OPTIONS)
                else:
                    self._channels[address] = grpc.insecure_channel(address, OPTIONS)
            return self._channels[address]

    def _leave(self, address: str, headers: dict[str, str]) -> None:
        """Turns to the leader that a node has named, or else to any other node."""
        with self._lock:
            self._members = _split(headers.get("raftdeck-members", "")) or self._members
            if self._leader != address:
                return  # Another thread has left this node already.
            if leader := headers.get("raftdeck-leader"):
                self._leader = leader
            else:
                others = sorted({*self._seeds, *self._members} - {address}) or [address]
                self._leader = random.choice(others)


@contextmanager
def with_next_call(is_expected: bool) -> Iterator[None]:
    """Lets the calls of this thread share a frame with a call that another thread is about to send."""
    _thread.lingers = is_expected
    try:
        yield
    finally:
        _thread.lingers = False


def _status(error: Any) -> tuple[Code, str, dict[str, str]]:
    return error.code(), error.details() or "", dict(error.trailing_metadata() or ())


def _split(addresses: str) -> list[str]:
    return addresses.replace(",", " ").split()


def _left(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0.0)

"""The client of a cluster: it finds the leader and follows it.

Laws:
- each call ends by its deadline;
- an operation is never done twice: all attempts at it are the same call of one session, and no two processes share one;
- an operation that may have been done raises `Unknown`, never `NotDone` or `Refused`.
"""

import copy
import random
import threading
import time
from collections.abc import Iterable
from datetime import timedelta
from pathlib import Path
from typing import Any, Self

import grpc
from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import groups
from . import jobs_pb2 as wire
from .forks import PerProcess, may_use_grpcio
from .plain_grpc import Connections
from .values import Value, new_job
from .values import to_bytes as to_bytes

# All times are in seconds.
TIMEOUT = 10.0
ATTEMPT_MAX = 2.0  # before another node is asked; it doubles for a node that has missed it
PAUSE = 0.04  # between attempts
PAUSE_FULL = 0.2  # between attempts at a cluster that is full

PAGE_MAX = 1000  # jobs

METHODS = {method.input_type.name: method for method in wire.DESCRIPTOR.services_by_name["Jobs"].methods}
FINISHED = {wire.JOB_STATE_COMPLETED, wire.JOB_STATE_CANCELLED, wire.JOB_STATE_DISCARDED}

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


class Client:
    """Submits and manages jobs. Threads may share a client, and so may the children of `fork()`.

    `addresses` are the api addresses of some nodes: a list, or `"HOST:PORT,HOST:PORT"`. A cluster with TLS needs the
    file `ca`, and either the files `cert` and `key` or a `token`.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        ca: str | Path | None = None,
        cert: str | Path | None = None,
        key: str | Path | None = None,
        token: str | None = None,
    ) -> None:
        self._seeds = _split(addresses) if isinstance(addresses, str) else list(addresses)
        if not self._seeds:
            raise ValueError("expected the address of at least one node")
        if bool(cert) != bool(key):
            raise ValueError("expected both cert and key, or neither")
        if (cert or token) and not ca:
            raise ValueError("expected ca: a certificate or a token needs TLS")
        pems = [Path(file).read_bytes() if file else None for file in (ca, key, cert)]
        self._tls = grpc.ssl_channel_credentials(*pems) if ca else None
        self._headers = [("authorization", f"Bearer {token.strip()}")] if token else []
        self._headers.append(("raftdeck-routes", "1"))
        files = {name: str(Path(file).resolve()) for name, file in {"ca": ca, "cert": cert, "key": key}.items() if file}
        self._arguments = {"addresses": self._seeds, "token": token, **files}
        self._locks = PerProcess(threading.Lock)
        self._members: list[str] = []
        self._leader = self._seeds[0]
        self._connections: PerProcess[dict[str, grpc.Channel]] = PerProcess(dict)
        self._plain = PerProcess(lambda: Connections(files))
        self._sessions: PerProcess[list[wire.SessionCall]] = PerProcess(list)
        self._count = 0  # of the groups among which this client routes; 0 until a node has shown it
        self._in_group: dict[int, Client] = {}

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

    def submit(self, /, handler: str, payload: Value = b"", **fields: Any) -> wire.Submitted:
        """Submits a job. `fields` are those of `wire.NewJob`, such as `queue="mail"` or `delay_ms=5000`.

        Without its ending `_ms`, a field takes a `timedelta` or a `datetime`. A payload such as a dict is JSON.
        """
        reply: wire.SubmitReply = self.call(wire.SubmitRequest(job=new_job(handler, payload, fields)))
        return reply.job

    def get(self, job_id: int, timeout: float = TIMEOUT) -> wire.Job:
        """Reads a job with its result and its history."""
        reply: wire.GetReply = self.call(wire.GetRequest(id=job_id), timeout)
        return reply.job

    def wait(self, job_id: int, timeout: float = float("inf")) -> wire.Job:
        """Returns a job once it is completed, cancelled or discarded. Raises `TimeoutError` if that takes too long."""
        deadline, pause, cause = time.monotonic() + timeout, PAUSE, None
        while left := _left(deadline):
            try:
                if (job := self.get(job_id, left)).state in FINISHED:
                    return job
            except NotDone as error:
                cause = error
            time.sleep(min(pause, _left(deadline)))
            pause = min(1.5 * pause, 1.0)
        raise TimeoutError(f"job {job_id} has not finished within {timeout:g} s") from cause

    def cancel(self, job_id: int) -> wire.CancelReply:
        """Cancels a job. One that runs is asked to stop."""
        reply: wire.CancelReply = self.call(wire.CancelRequest(id=job_id))
        return reply

    def retry(self, job_id: int) -> wire.RetryReply:
        """Lets a job that waits or has failed start now."""
        reply: wire.RetryReply = self.call(wire.RetryRequest(id=job_id))
        return reply

    def jobs(self, *states: str, queue: str = "", handler: str = "", limit: int = 100) -> list[wire.Job]:
        """Returns the newest jobs in any of these states, such as `"discarded"`, without payloads and results."""
        wanted = [f"JOB_STATE_{state.upper()}" for state in states]
        request = wire.ListRequest(states=wanted, queue=queue, handler=handler, allow_empty=True)
        found: list[wire.Job] = []
        while len(found) < limit:
            request.limit = min(limit - len(found), PAGE_MAX)
            page: wire.ListReply = self.call(request)
            found += page.jobs
            if not (page.more and page.next_before):
                break
            request.before_id = page.next_before
        return found

    def event(self, name: str) -> int:
        """Says that an event has happened. Returns how many jobs have waited for it."""
        return int(self.call(wire.EventRequest(name=name)).waiting)

    def pause(self, queue: str) -> None:
        """Lets no further job of a queue start."""
        self.call(wire.PauseQueueRequest(queue=queue, paused=True))

    def resume(self, queue: str) -> None:
        self.call(wire.PauseQueueRequest(queue=queue, paused=False))

    def workers(self) -> list[wire.Worker]:
        return list(self.call(wire.WorkersRequest()).workers)

    def set_schedule(
        self,
        /,
        name: str,
        cron: str,
        handler: str,
        payload: Value = b"",
        *,
        time_zone: str = "UTC",
        overlap: str = "skip",
        catch_up: str = "last",
        **fields: Any,
    ) -> wire.ScheduleReply:
        """Adds a schedule, or replaces that of this name. `fields` are those of its jobs, as for `submit`."""
        job = new_job(handler, payload, fields)
        schedule = wire.Schedule(name=name, cron=cron, time_zone=time_zone, job=job, overlap=overlap, catch_up=catch_up)
        reply: wire.ScheduleReply = self.call(wire.SetScheduleRequest(schedule=schedule, replace=True))
        return reply

    def schedules(self) -> list[wire.ScheduleStatus]:
        return list(self.call(wire.SchedulesRequest()).schedules)

    def pause_schedule(self, name: str, note: str = "") -> None:
        self.call(wire.ChangeScheduleRequest(name=name, pause=note))

    def resume_schedule(self, name: str) -> None:
        self.call(wire.ChangeScheduleRequest(name=name, resume=True))

    def remove_schedule(self, name: str) -> None:
        self.call(wire.ChangeScheduleRequest(name=name, remove=True))

    def set_limits(
        self,
        queue: str,
        *,
        running: int | None = None,
        rate: tuple[int, timedelta] | None = None,
        running_per_key: int | None = None,
        rate_per_key: tuple[int, timedelta] | None = None,
        waiting: int | None = None,
    ) -> None:
        """Gives a queue these limits and no others. A rate is so many jobs in a time."""
        limits = wire.QueueLimits(queue=queue, running=running, running_per_key=running_per_key, waiting=waiting)
        for given, field in ((rate, limits.rate), (rate_per_key, limits.rate_per_key)):
            if given:
                field.jobs, field.period_ms = given[0], round(given[1].total_seconds() * 1000)
        self.call(wire.SetLimitsRequest(limits=limits))

    def limits(self) -> list[wire.QueueLimits]:
        return list(self.call(wire.LimitsRequest()).queues)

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

    def in_group(self, group: int) -> "Client":
        """Returns a client that sends all its calls to one Raft group, over the connections of this one.

        With group 0 it names none, and a node passes each call to the groups that it concerns.
        """
        with self._lock:
            if group not in self._in_group:
                client = self._in_group[group] = copy.copy(self)
                client._headers = [header for header in self._headers if not header[0].startswith("raftdeck-")]
                client._headers += [("raftdeck-group", str(group))] if group else []
                client._sessions, client._count = PerProcess(list), 1
            return self._in_group[group]

    def call(self, request: Message, timeout: float = TIMEOUT) -> Any:
        """Carries out any request of the service `Jobs` once, and returns its reply. Fills in the session."""
        deadline = time.monotonic() + timeout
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
        patience: dict[str, float] = {}
        failure: Error = NotDone("no time to ask a node")
        while _left(deadline):
            if session is not None:
                session.id = session.id or self._attempts(wire.OpenSessionRequest(), None, deadline).session
                request.session.CopyFrom(session)
            address, pause = self._leader, PAUSE
            try:
                return self._send(address, request, deadline, patience.setdefault(address, ATTEMPT_MAX))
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
                maybe_done |= session is not None and not text.startswith(NEVER_SENT)
                self._leave(address, headers)
            elif code == Code.RESOURCE_EXHAUSTED:
                failure, pause = Refused(code, text), PAUSE_FULL
                if session is not None and not maybe_done:
                    session.seq += 1  # The session may have recorded the refusal.
            elif code != Code.ABORTED:  # ABORTED: another leader replaced the entry, so try again.
                raise Refused(code, text)
            if _left(deadline) < 2 * pause:
                break  # An attempt without time for its reply would only make the outcome unknown.
            time.sleep(pause)
        raise Unknown(f"the outcome is unknown: {failure}") if maybe_done else failure

    def _send(self, address: str, request: Message, deadline: float, patience: float) -> Any:
        method = METHODS[request.DESCRIPTOR.name]
        reply = getattr(wire, method.output_type.name)
        path = f"/{method.containing_service.full_name}/{method.name}"
        limit = min(patience + getattr(getattr(request, "claim", request), "wait_ms", 0) / 1000, _left(deadline))
        if not may_use_grpcio():
            answer = self._plain.get().call(address, path, request.SerializeToString(), self._headers, limit)
            return reply.FromString(answer)
        rpc = self._channel(address).unary_unary(path, type(request).SerializeToString, reply.FromString)
        return rpc(request, timeout=limit, metadata=tuple(self._headers))

    def _channel(self, address: str) -> grpc.Channel:
        with self._lock:
            if address not in self._channels:
                if self._tls:
                    self._channels[address] = grpc.secure_channel(address, self._tls, OPTIONS)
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


def _status(error: Any) -> tuple[Code, str, dict[str, str]]:
    return error.code(), error.details() or "", dict(error.trailing_metadata() or ())


def _split(addresses: str) -> list[str]:
    return addresses.replace(",", " ").split()


def _left(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0.0)

"""Sends requests to a cluster, finding and following the leader. `Caller._attempts` is the only retry loop.

Invariants:
- Every call returns by its deadline.
- An operation is never executed twice. All attempts use the same session and sequence number, and processes never share
  a session.
- An operation that may have been executed raises `Unknown`, never `NotDone` or `Refused`.
"""

import asyncio
import copy
import math
import threading
from collections.abc import Iterable
from contextlib import closing
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, cast

from google.protobuf.message import Message
from typing_extensions import Self

from . import clock, credentials, groups, keys_pb2, redirects
from . import jobs_pb2 as wire
from .codes import StatusCode as Code
from .errors import Error, NotDone, Refused, Unknown
from .forks import PerProcess
from .interrupts import shielded
from .plain_grpc import Failed, NotSent
from .pool import Pool
from .search import AttemptAtGuess, Guess, Nodes, split
from .sockets import authority
from .steps import Step, Steps, run, run_async, sleep, time_left
from .transport import BULK_REQUESTS, OPERATIONS_MAX, Transport, wait_of
from .values import Duration, to_seconds

# All times are in seconds.
TIMEOUT = 10.0
ATTEMPT_MAX = 2.0  # The timeout for a node. It doubles each time it expires, up to SLOW_ATTEMPT_MAX.
SLOW_ATTEMPT_MAX = 32.0
PAUSE = 0.04  # between attempts
PAUSE_FULL = 0.2  # between attempts if the cluster is full, or has been unreachable for a while

# These refusals come before the session check, so an earlier attempt may still have been executed.
NOT_ADMITTED = {Code.UNAUTHENTICATED, Code.PERMISSION_DENIED, Code.UNIMPLEMENTED}

UNKNOWN_CALL = "expected the api port of a current node, not its etcd or peer port"

# In etcd's protocol, only the error text distinguishes overload from a full store.
TOO_MANY_REQUESTS = "etcdserver: too many requests"


class GiveUp(NamedTuple):
    """After how many seconds a call gives up early, in each of these situations."""

    if_full: float = math.inf
    if_unreachable: float = math.inf  # No node accepts a connection.


AT_DEADLINE = GiveUp()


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
        timeout: Duration = TIMEOUT,
    ) -> None:
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        if not (isinstance(timeout, int | float) and timeout > 0):
            raise ValueError(f"expected a timeout of more than 0 seconds, got {timeout!r}")
        addresses = split(addresses) if isinstance(addresses, str) else list(addresses)
        if not addresses:
            raise ValueError("expected the address of at least one node")
        if all("://" in authority(address) for address in addresses):
            raise ValueError(f"expected an address as HOST:PORT, got {addresses[0]!r}")
        if bool(cert) != bool(key):
            raise ValueError("expected both cert and key, or neither")
        if token and token_file:
            raise ValueError("expected either token or token_file")
        if (cert or token or token_file) and not ca:
            raise ValueError("expected ca: a certificate or a token needs TLS")
        given = {"ca": ca, "cert": cert, "key": key}
        files = {name: str(Path(file).absolute()) for name, file in given.items() if file}
        self._certificates = certificates = credentials.Certificates(files) if ca else None
        self._token = secret = credentials.Token(token, token_file)
        self._transport = PerProcess(lambda: Transport(certificates.context() if certificates else None, secret))
        self._timeout = timeout  # the default for calls
        self._group = 1  # the group of calls on the stream, or 0 to name none
        self._headers = [("raftdeck-routes", "1")]
        self._nodes = Nodes(addresses)
        self._sessions: PerProcess[dict[str | None, list[wire.SessionCall]]] = PerProcess(dict)
        self._count = 0  # the number of groups, or 0 until a node has reported it
        self._in_group: dict[int, Any] = {}
        self._is_of_group = False  # True if this client was created by `in_group`.
        self._is_pinned = False  # If true, starting or ending a test does not redirect this client.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. A later call opens new ones."""
        if transport := self._transport.made():
            transport.close()
        target = None if self._is_pinned else redirects.target_of(self._nodes.given)
        if target and self._nodes in target.stand_ins:
            target.stand_ins[self._nodes].close()

    def group_count(self, timeout: Duration | None = None) -> int:
        """Returns the number of Raft groups that this client routes to."""
        return run(count_groups(self, self._seconds_for(timeout)))

    def in_group(self, group: int) -> Self:
        """Returns a client that sends all calls to one Raft group. The two clients share their connections.

        With group 0, the client names no group, and a node forwards each call to the groups concerned.
        """
        if group not in self._in_group:
            client = copy.copy(self)
            client._headers = [("raftdeck-group", str(group))] if group else []
            client._sessions, client._count, client._group = PerProcess(dict), 1, group
            client._is_of_group = True
            self._in_group.setdefault(group, client)
        return cast(Self, self._in_group[group])

    def call(self, request: Message, timeout: Duration | None = None) -> Any:
        """Executes any request of the `Jobs` service at most once, and returns its reply. Fills in the session."""
        return run(perform(self, request, self._seconds_for(timeout)))

    def _seconds_for(self, timeout: Duration | None) -> float:
        return self._timeout if timeout is None else to_seconds("timeout", timeout)

    def _redirected(self) -> Self:
        """Returns the client that should make our calls: normally `self`, but in a test a client of the test node."""
        target = None if self._is_pinned else redirects.target_of(self._nodes.given)
        if target is None or target.is_named_by(self._nodes.given):
            return self
        if not target.address:
            raise RuntimeError("the handler uses a client, but its test has no node; mock it, or use raftdeck_node")
        if self._nodes not in target.stand_ins:
            client = copy.copy(self)
            Caller.__init__(client, target.address, timeout=self._timeout)
            client._is_pinned = True
            target.stand_ins.setdefault(self._nodes, client)
        stand_in: Self = target.stand_ins[self._nodes]
        return stand_in.in_group(self._group) if self._is_of_group else stand_in

    def _for_leases(self) -> Self:
        """Returns a client that is pinned to the current cluster, because a lease is meaningless in any other.

        It uses the default timeout, since a short timeout meant for web requests would cut off claims and outcomes.
        """
        client = copy.copy(self._redirected())
        client._is_pinned = True
        client._in_group = {}
        client._timeout = TIMEOUT
        return client

    def _idle_sessions(self) -> list[wire.SessionCall]:
        """Returns the idle sessions for the current token. A new token may be another user's, so it starts afresh."""
        sessions = self._sessions.get()
        token = self._token.current()
        if token not in sessions:
            sessions.clear()
        return sessions.setdefault(token, [])

    async def _call_async(self, request: Message, timeout: Duration | None) -> Any:
        timeout = self._seconds_for(timeout)
        if isinstance(request, BULK_REQUESTS) or wait_of(request):
            return await run_async(perform(self, request, timeout))
        deadline = clock.monotonic() + timeout
        caller = self._redirected()
        turns = caller._transport.get().of_loop().turns
        try:
            await asyncio.wait_for(turns.acquire(), timeout if turns.locked() and timeout < math.inf else None)
        except asyncio.TimeoutError:
            raise NotDone(f"no time to ask a node: {OPERATIONS_MAX} earlier calls are still pending") from None
        try:
            return await run_async(perform(caller, request, time_left(deadline)))
        finally:
            turns.release()

    def _ask(self, request: Message, timeout: Duration | None = None) -> Step:
        return Step(self.call, self._call_async, (request, timeout))

    def _attempts(self, request: Any, session: wire.SessionCall | None, deadline: float, give_up: GiveUp) -> Steps[Any]:
        """Tries one node after another, until a node executes or refuses the request or time runs out."""
        is_bulk = isinstance(request, BULK_REQUESTS)
        is_of_keys = _is_of_keys(request)
        # A lock renewal has a short deadline, and must still leave time to try a second node.
        first_timeout = min(ATTEMPT_MAX, time_left(deadline) / 3) if is_of_keys else ATTEMPT_MAX
        started = clock.monotonic()
        maybe_done = False
        timeouts: dict[str, float] = {}
        unreachable: set[str] = set()
        asked: set[str] = set()
        failure: Error = NotDone("no time to ask a node")
        while time_left(deadline):
            if session is not None:
                if not session.id:
                    session.id = (yield from self._attempts(wire.OpenSessionRequest(), None, deadline, give_up)).session
                request.session.CopyFrom(session)
            guess = self._guess_for(request)
            address = guess.address
            attempted_at = clock.monotonic()
            timeout = timeouts.get(address, first_timeout)
            try:
                return (yield Step(self._send, self._send_async, (address, request, deadline, timeout)))
            except Failed as error:
                failed = error
            code, text, headers = failed.code, str(failed), failed.headers
            is_sent = not isinstance(failed, NotSent)
            elapsed = clock.monotonic() - started
            pause = PAUSE if elapsed < TIMEOUT / 2 else PAUSE_FULL
            if failed.is_timeout or clock.monotonic() - attempted_at >= 0.9 * timeout:
                timeouts[address] = min(2 * timeout, SLOW_ATTEMPT_MAX)
            elif not (is_sent or failed.is_of_connection):
                unreachable.add(address)
            if is_sent:
                unreachable.discard(address)
            self._count = self._count or int(headers.get("raftdeck-groups", 0))
            is_redirect = code == Code.FAILED_PRECONDITION and not is_of_keys and "raftdeck-session" not in headers
            if not (is_redirect or failed.is_undecided()):
                guess.record_reply(address)
            elif _turn_to_next(self._guess_for(request), address, attempted_at, failed, asked):
                pause = 0
            if code == Code.UNIMPLEMENTED and not text:
                text = f"{address} does not have this call: {UNKNOWN_CALL}"
            failure = NotDone(f"no leader replied in time; last attempt at {address}: {text}")
            if session is not None and headers.get("raftdeck-session") == "expired" and not maybe_done:
                session.id = 0
            elif "raftdeck-session" in headers or code in NOT_ADMITTED or failed.is_refusal_of_proxy():
                failure = Refused(code, text)
                break
            elif failed.is_undecided():
                maybe_done |= is_sent and (session is not None or is_bulk)
            elif is_of_keys and text != TOO_MANY_REQUESTS:
                raise Refused(code, text)
            elif code == Code.RESOURCE_EXHAUSTED:
                failure, pause = Refused(code, text), PAUSE_FULL
                if elapsed >= give_up.if_full:
                    break
                if session is not None and not maybe_done:
                    session.seq += 1  # The session may have recorded the refusal.
            elif not is_redirect and code != Code.ABORTED:  # ABORTED: a new leader replaced the entry, so retry.
                raise Refused(code, text)
            if is_bulk and maybe_done:
                raise Unknown(f"the outcome is unknown; the node at {address}: {text}")
            if is_bulk and elapsed > self._timeout:
                break
            if elapsed >= give_up.if_unreachable and unreachable >= set(self._nodes.addresses()):
                break
            if time_left(deadline) < max(2 * pause, PAUSE):
                break  # An attempt with no time left for its reply would only make the outcome unknown.
            yield sleep(pause)
        raise Unknown(f"the outcome is unknown: {failure}") if maybe_done else failure

    def _guess_for(self, request: Message) -> Guess:
        if isinstance(request, BULK_REQUESTS) or _is_of_keys(request):
            return self._nodes.guess(self._group, is_any_node=True)
        # Look this up each time, because a new client learns the number of groups in the middle of a call.
        own = groups.of_request(request, self._count) if self._count > 1 else set()
        return self._nodes.guess(own.pop() if len(own) == 1 else self._group)

    def _send(self, address: str, request: Message, deadline: float, timeout: float) -> Any:
        # Other threads share the connection, so a job's timeout must not leave it half written.
        return shielded(partial(self._send_in_thread, address, request, deadline, timeout))

    def _send_in_thread(self, address: str, request: Message, deadline: float, timeout: float) -> Any:
        transport = self._transport.get()
        thread = threading.get_ident()
        if thread in transport.busy_threads:
            # We are in a signal handler. The interrupted call may be the connection's reader, so use a new pool.
            with closing(transport.new_pool()) as own:
                return run(self._attempt(own, address, request, deadline, timeout))
        try:
            transport.busy_threads.add(thread)
            return run(self._attempt(transport.pool, address, request, deadline, timeout))
        finally:
            transport.busy_threads.discard(thread)

    async def _send_async(self, address: str, request: Message, deadline: float, timeout: float) -> Any:
        pool = self._transport.get().of_loop().pool
        return await run_async(self._attempt(pool, address, request, deadline, timeout))

    def _attempt(self, pool: Pool, address: str, request: Message, deadline: float, timeout: float) -> Steps[Any]:
        attempt = AttemptAtGuess(self._guess_for(request), address, wait_of(request))
        try:
            if isinstance(request, BULK_REQUESTS) and len(self._nodes.addresses()) > 1:
                # A bulk action cannot be retried at another node, so first check that this node responds.
                yield from attempt.guess.ask(pool, attempt, deadline, timeout)
                attempt.record_reply()
            return (yield from attempt.send(pool, request, self._group, self._headers, deadline, timeout))
        except Failed as failed:
            self._nodes.learn(failed)
            if failed.is_undecided() and not (failed.is_of_connection or failed.has_other_leader):
                if not isinstance(failed, NotSent):
                    self._nodes.reconnect(pool, address)
                elif attempt.guess.address == address:
                    attempt.guess.search(pool, has_head_start=False)
            raise


def _turn_to_next(guess: Guess, address: str, attempted_at: float, failed: Failed, asked: set[str]) -> bool:
    """Moves the leader guess after a failed attempt. Returns whether to retry without a pause."""
    is_first = address not in asked
    asked.add(address)
    if failed.has_other_leader or (failed.is_of_connection and is_first):
        return True
    leader = failed.headers.get("raftdeck-leader")
    if leader and leader != address:
        guess.record_redirect(address, leader, attempted_at)
        return leader not in asked
    guess.record_failure(address)
    return False


def perform(caller: Caller, request: Any, timeout: float, give_up: GiveUp = AT_DEADLINE) -> Steps[Any]:
    """Finds the group and a session for a request, and executes it."""
    caller = caller._redirected()
    deadline = clock.monotonic() + timeout
    if isinstance(request, BULK_REQUESTS):
        request = copy.deepcopy(request)
        request.progress = True  # Without progress messages, we could not tell a stalled node from a busy one.
    if isinstance(request, BULK_REQUESTS) or _is_of_keys(request):
        return (yield from caller._attempts(request, None, deadline, give_up))
    has_session = hasattr(request, "session")
    count = (yield from count_groups(caller, timeout, give_up)) if has_session else caller._count
    if count > 1:
        own = groups.of_request(request, count)
        if len(own) == 1 and groups.may_move(request):
            return (yield from _submit_in_group(caller, own.pop(), request, deadline, give_up))
        caller = caller.in_group(own.pop() if len(own) == 1 else 0)
    if not has_session:
        try:
            return (yield from caller._attempts(request, None, deadline, give_up))
        except Refused as refusal:
            if refusal.code != Code.INVALID_ARGUMENT or count or caller._count <= 1:
                raise
        # The refusal told us the number of groups, so route the request again.
        return (yield from perform(caller, request, time_left(deadline), give_up))
    idle = caller._idle_sessions()
    try:
        session = idle.pop()
    except IndexError:
        session = wire.SessionCall()
    session.seq += 1
    own_request = type(request)()
    own_request.CopyFrom(request)
    try:
        return (yield from caller._attempts(own_request, session, deadline, give_up))
    finally:
        idle.append(session)


def _submit_in_group(caller: Caller, group: int, request: Message, deadline: float, give_up: GiveUp) -> Steps[Any]:
    """Tries a job's usual group. If its task is declared for another, a node must forward the request."""
    try:
        return (yield from perform(caller.in_group(group), request, time_left(deadline), give_up))
    except Refused as refusal:
        if refusal.code != Code.INVALID_ARGUMENT:
            raise
    return (yield from perform(caller.in_group(0), request, time_left(deadline), give_up))


def count_groups(caller: Caller, timeout: float, give_up: GiveUp = AT_DEADLINE) -> Steps[int]:
    caller = caller._redirected()
    if not caller._count:
        try:
            reply = yield from caller._attempts(wire.OpenSessionRequest(), None, clock.monotonic() + timeout, give_up)
            caller._idle_sessions().append(wire.SessionCall(id=reply.session))
            caller._count = 1  # With several groups, the node would have refused this session.
        except Refused:
            if not caller._count:
                raise
    return caller._count


def _is_of_keys(request: Message) -> bool:
    return request.DESCRIPTOR.file is keys_pb2.DESCRIPTOR

"""Locks, as in `shared/src/client/lock.rs`: the oldest keys under `NAME/` hold the lock.

Invariant: the holder measures its lease from the moment it sent the renewal. It therefore learns that it has lost the
lock before another client can acquire it.
"""

import math
import os
import re
import secrets
import threading
from contextlib import suppress

from typing_extensions import Self

from . import clock, keys
from . import jobs_pb2 as wire
from . import keys_pb2 as pb
from .caller import PAUSE, Caller
from .codes import StatusCode as Code
from .errors import Error, Refused
from .steps import Steps, run, run_async, sleep
from .values import Duration, process_name, to_seconds

# In seconds.
WAITER_LOOKS_EVERY = 0.25
HOLDER_LOOKS_EVERY = 1.0  # how often the holder checks that nobody has deleted its key


class LockLost(Error):
    """Another client may hold the lock by now."""


class Lock:
    """A single acquisition of a lock, for `with` or `async with`.

    Leaving the block raises `LockLost` if it was lost.
    """

    def __init__(self, caller: Caller, name: str, ttl: Duration, limit: int, timeout: Duration | None) -> None:
        if not name:
            raise ValueError("expected the name of a lock")
        ttl = to_seconds("ttl", ttl)
        if isinstance(ttl, float) and ttl.is_integer():
            ttl = int(ttl)
        for what, value in (("ttl", ttl), ("limit", limit)):
            if not isinstance(value, int) or value < 1:
                raise ValueError(f"expected a whole number from 1 as the {what} of a lock, got {value!r}")
        self.name = name
        self.token = 0  # the fencing token, which increases with each holder
        self._caller = caller
        self._ttl, self._limit = int(ttl), limit
        self._timeout = None if timeout is None else to_seconds("timeout", timeout)
        self._lease = self._pid = 0
        self._valid_until = math.inf
        self._lost = ""
        self._released = threading.Event()

    @property
    def fence(self) -> wire.Fence:
        """The value for `submit(..., fence=lock.fence)`. The submit is refused unless we still hold the lock."""
        return wire.Fence(lock=self.name, token=self.token)

    def check(self) -> None:
        """Raises `LockLost` if the holder must stop its work. Does not wait for the cluster."""
        if clock.monotonic() >= self._valid_until:
            self._lost = self._lost or "its lease was not renewed in time"
        if self._lost:
            raise LockLost(f"the lock {self.name} was lost: {self._lost}")

    def __enter__(self) -> Self:
        run(self._acquire())
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        run(self._leave(failure))

    async def __aenter__(self) -> Self:
        await run_async(self._acquire())
        return self

    async def __aexit__(self, failure: object, *_: object) -> None:
        await run_async(self._leave(failure))

    @property
    def _key(self) -> bytes:
        return f"{self.name}/{self._lease:x}".encode()

    def _acquire(self) -> Steps[None]:
        if self._lease:
            raise RuntimeError("this lock was used before; expected a new one from `lock`")
        self._keys = keys.Keys(self._caller._for_leases(), self._caller._timeout)
        self._lease, self._pid = 1 + secrets.randbelow(2**63 - 1), os.getpid()
        try:
            yield from self._wait_for_turn()
        except BaseException:
            yield from self._release()
            raise

    def _leave(self, failure: object) -> Steps[None]:
        try:
            if not failure:
                self.check()
        finally:
            yield from self._release()

    def _wait_for_turn(self) -> Steps[None]:
        """Joins the lock's queue, and waits until we hold the lock."""
        deadline, pause = clock.monotonic() + (math.inf if self._timeout is None else self._timeout), PAUSE / 4
        yield from self._keys.find_leader()
        self._valid_until = clock.monotonic() + self._ttl
        yield from self._keys.grant(self._lease, self._ttl)
        value = process_name(self._pid) + (f" limit={self._limit}" if self._limit > 1 else "")
        own = [keys.put(self._key, value.encode(), self._lease), keys.get(self._key)]
        reply = yield from self._keys.perform(
            pb.TxnRequest(compare=[keys.is_absent(self._key)], success=own, failure=own[1:])
        )
        self.token = reply.responses[-1].response_range.kvs[0].create_revision
        threading.Thread(target=self._keep, name="raftdeck", daemon=True).start()
        while not (yield from self._holds()):
            if clock.monotonic() >= deadline:
                raise TimeoutError(f"the lock {self.name} was not free within {self._timeout:g} s")
            yield sleep(pause)
            pause = min(1.5 * pause, WAITER_LOOKS_EVERY)

    def _holds(self) -> Steps[bool]:
        oldest = pb.RangeRequest(**keys.below(self.name.encode()), sort_target="CREATE", limit=self._limit)
        holders = (yield from self._keys.perform(oldest)).kvs
        self.check()
        for plain in (holder.key.decode(errors="replace") for holder in holders if not holder.lease):
            raise Refused(Code.OUT_OF_RANGE, f"the lock needs all keys below its name, but {plain} is an ordinary key")
        for first in holders[:1]:
            if (limit := int(found[1]) if (found := re.search(rb" limit=(\d+)\Z", first.value)) else 1) != self._limit:
                raise Refused(Code.OUT_OF_RANGE, f"{self.name} is held with the limit {limit}, not {self._limit}")
        return any(holder.create_revision == self.token for holder in holders)

    def _keep(self) -> None:
        while not self._released.wait(min(self._ttl / 4, HOLDER_LOOKS_EVERY)):
            try:
                self.check()
                if self._valid_until - (asked := clock.monotonic()) < 0.8 * self._ttl:
                    if self._keys.call(pb.LeaseKeepAliveRequest(ID=self._lease), self._ttl / 2).TTL <= 0:
                        self._lost = "its lease has ended"
                    self._valid_until = asked + self._ttl
                found = self._keys.call(pb.RangeRequest(key=self._key), self._ttl / 4).kvs
                if [key.create_revision for key in found] != [self.token]:
                    self._lost = self._lost or "its key was deleted"
            except LockLost:
                return
            except Error:
                continue  # `check` notices if the errors go on for too long.

    def _release(self) -> Steps[None]:
        """Releases the lock, or lets the lease expire if that fails. A child of `fork()` leaves it to its parent."""
        if self._pid == os.getpid():
            self._released.set()
            self._lost = self._lost or "it was released"
            with suppress(Error):
                yield from self._keys.perform(pb.LeaseRevokeRequest(ID=self._lease), min(self._ttl, 4))

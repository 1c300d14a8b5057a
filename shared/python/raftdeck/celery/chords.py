"""The state of a chord. Each part is counted once, however often it runs.

Under the chord's key, `parts/ID` holds each part's outcome, and the version of the key `parts` counts them. In the same
way, `added` counts the parts that tasks have added to the chord's `size`. `shape` holds the ids in nested groups. A
marker next to the chord's key distinguishes a finished chord from an expired one.

The keys share one key lease, which the parts renew. If it expires between two parts (`result_chord_expires`, 30 days by
default), the next part fails the chord. The callback may start just before the last part's result can be read.
"""

import math
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from .. import clock, keys
from .. import keys_pb2 as pb
from ..codes import StatusCode as Code
from ..errors import Refused
from ..steps import run
from .store import DAY, KEPT_LONG, NOTICE, Store, lease_of, value_of

PARTS_PAGE = 128

# A process renews a chord's lease at most this many times per TTL.
RENEWALS = 30


class Expired(Exception):
    """The chord's state has expired."""


class Counts(NamedTuple):
    parts: int
    added: int
    size: bytes | None
    begun_at: int  # The revision of the first part, which distinguishes two chords with the same id.
    is_repeat: bool  # The task had already been counted.


class Chord:
    def __init__(self, store: Store, key: bytes, expires: float | None) -> None:
        self._store = store
        self._key = key
        self._lease = lease_of(key)
        self._ttl = math.ceil(expires or KEPT_LONG)

    def begin(self) -> None:
        run(self._store.grant(self._lease, self._ttl))

    def set(self, name: bytes, value: bytes) -> None:
        request = pb.TxnRequest(success=[keys.put(self._key + name, NOTICE + value, self._lease)])
        self._store.write_with(request, self._lease, self._ttl)

    def get(self, name: bytes) -> bytes | None:
        return self._store.read(self._key + name)

    def count(self, counter: bytes, task_id: str, value: bytes, *, replaces: bool, has_begun: bool) -> Counts | None:
        """Counts a task, unless it was already counted. Returns `None` if the chord has ended.

        `has_begun` says that `begin` is known to have been called, so a chord without a lease and a size has expired.
        """
        own = b"%s%s/%s" % (self._key, counter, str(task_id).encode())
        put = keys.put(own, value, self._lease)
        reads = [keys.get(self._key + name) for name in (b"/parts", b"/added", b"/size")]
        request = pb.TxnRequest(
            compare=[keys.is_absent(own)],
            success=[put, keys.put(self._key + counter, lease=self._lease), *reads],
            failure=[put, *reads] if replaces else reads,
        )
        try:
            reply = self._store.call(request)
        except Refused as refusal:
            if refusal.code != Code.NOT_FOUND:
                raise
            if self.get(b".ended") is not None:
                return None
            if has_begun and self.get(b"/size") is None:
                raise Expired(f"no part has ended for {self._ttl} s; result_chord_expires sets that time") from None
            reply = self._store.write_with(request, self._lease, self._ttl)
        parts, added, size = (response.response_range for response in reply.responses[-3:])
        return Counts(
            parts=sum(key.version for key in parts.kvs),
            added=sum(key.version for key in added.kvs),
            size=value_of(size),
            begun_at=sum(key.create_revision for key in parts.kvs),
            is_repeat=not reply.succeeded,
        )

    def renew(self) -> None:
        _renew(self._store, self._lease, clock.monotonic() // (self._ttl / RENEWALS))

    def parts(self) -> list[bytes]:
        """Returns the parts' outcomes in the order in which the parts finished."""
        found = sorted(self._store.scan(self._key + b"/parts", PARTS_PAGE), key=lambda part: part.create_revision)
        return [part.value[1:] for part in found]

    def end(self) -> None:
        def request(lease: int) -> pb.TxnRequest:
            note = keys.put(self._key + b".ended", NOTICE, lease)
            return pb.TxnRequest(success=[note, keys.delete(**keys.below(self._key))])

        with suppress(Refused):  # The quota is used up.
            self._store.write(request, DAY)
        with suppress(Refused):  # Another run of the last part got here first.
            self._store.call(pb.LeaseRevokeRequest(ID=self._lease))


@lru_cache(1024)
def _renew(store: Store, lease: int, period: float) -> None:
    """Renews a lease. The cache limits this to once per period."""
    store.call(pb.LeaseKeepAliveRequest(ID=lease))

"""The state of a chord. It counts each of its parts once, however often the part runs.

Below the key of a chord, `parts/ID` has the outcome of each part, and the version of `parts` counts them. Likewise
`added` counts the parts that tasks have added to its `size`. `shape` has the ids of nested groups. They share one key
lease, which the parts renew. A note beside the chord's key tells a chord that has ended from one that has expired.
"""

import math
import time
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from grpc import StatusCode as Code

from .. import keys
from .. import keys_pb2 as pb
from ..errors import Refused
from ..steps import run
from .store import DAY, KEPT_LONG, NOTICE, Store, lease_of, value_of

PARTS_PAGE = 128

# A process renews the lease of a chord at most this often in its time to live.
RENEWALS = 30


class Expired(Exception):
    """The state of the chord is lost."""


class Counts(NamedTuple):
    parts: int
    added: int
    size: bytes | None
    begun_at: int  # The revision of the first part tells two chords with the same id apart.
    is_repeat: bool  # The task was counted before.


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
        """Counts a task unless it was counted. Returns `None` if the chord has ended.

        `has_begun` says that `begin` was called for it, which release 0.3.0 did not do.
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
        _renew(self._store, self._lease, time.monotonic() // (self._ttl / RENEWALS))

    def parts(self) -> list[bytes]:
        """Returns their outcomes in the order in which they have ended."""
        found = sorted(self._store.scan(self._key + b"/parts", PARTS_PAGE), key=lambda part: part.create_revision)
        return [part.value[1:] for part in found]

    def end(self) -> None:
        def request(lease: int) -> pb.TxnRequest:
            note = keys.put(self._key + b".ended", NOTICE, lease)
            return pb.TxnRequest(success=[note, keys.delete(**keys.below(self._key))])

        with suppress(Refused):  # The quota is used up.
            self._store.write(request, DAY)
        with suppress(Refused):  # Another run of the last part was first.
            self._store.call(pb.LeaseRevokeRequest(ID=self._lease))


@lru_cache(1024)
def _renew(store: Store, lease: int, period: float) -> None:
    """The cache makes this happen once in a period."""
    store.call(pb.LeaseKeepAliveRequest(ID=lease))

"""The result backend. Results are coordination keys, and expire with key leases.

A chord counts each of its parts once, however often the part runs.
"""

# mypy: disable-error-code="import-untyped", allow-subclassing-any

import logging
import math
import time
import zlib
from collections.abc import Callable
from functools import cached_property
from typing import Any

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult
from grpc import StatusCode as Code
from kombu.exceptions import EncodeError

from .. import keys
from .. import keys_pb2 as pb
from ..client import NotDone, Refused, Unknown
from .settings import Settings, client_of

# Limits of the cluster. A request has room for the key, too.
VALUE_BYTES_MAX = 1_500_000
READS_MAX = 128

TIMEOUT = 60.0  # seconds. Celery does not run a task again whose result it could not store.
FIRST_PAUSE = 0.005  # while it waits for a result

# So many key leases share the results, which stay longer than they must by this part of their time.
LEASES = 100

# The first byte of a value. A success is never replaced, which a transaction sees by comparing with this.
FINAL, OPEN = b"S", b"-"

logger = logging.getLogger("raftdeck")


class Backend(KeyValueStoreBackend):
    task_keyprefix = "celery/tasks/"
    group_keyprefix = "celery/groups/"
    chord_keyprefix = "celery/chords/"
    supports_autoexpire = True
    supports_native_join = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app=app, url=url, **options)
        conf = app.conf
        given = conf.result_backend_transport_options or {}
        if (url or "raftdeck://") == "raftdeck://" and str(conf.broker_url).startswith("raftdeck://"):
            url, given = conf.broker_url, {**conf.broker_transport_options, **given}
        self._client = client_of(Settings.parse((url or "").split(";"), given))

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    @cached_property
    def _keys(self) -> keys.Keys:
        store = keys.Keys(self._client, TIMEOUT)
        store.find_leader()
        return store

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url or "raftdeck://")

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        return isinstance(exc, NotDone | Unknown)

    def get(self, key: bytes) -> bytes | None:
        return _value(self._keys.call(pb.RangeRequest(key=key)))

    def mget(self, wanted: list[bytes]) -> list[bytes | None]:
        values: list[bytes | None] = []
        for part in (wanted[start : start + READS_MAX] for start in range(0, len(wanted), READS_MAX)):
            try:
                replies = self._keys.call(pb.TxnRequest(success=map(keys.get, part))).responses
                values += [_value(reply.response_range) for reply in replies]
            except Refused:  # Together they may be too large for one reply.
                values += map(self.get, part)
        return values

    def set(self, key: bytes, value: bytes | str) -> None:
        self._write(lambda lease: pb.TxnRequest(success=[keys.put(key, _stored(value), lease)]))

    def delete(self, key: bytes) -> None:
        self._keys.call(pb.DeleteRangeRequest(key=key))

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        key = self.get_key_for_task(task_id)
        value = _stored(self.encode({**meta, "task_id": str(task_id)}), FINAL if state == states.SUCCESS else OPEN)
        is_final = pb.Compare(key=key, target=pb.Compare.VALUE, result=pb.Compare.GREATER, value=FINAL)
        self._write(lambda lease: pb.TxnRequest(compare=[is_final], failure=[keys.put(key, value, lease)]))
        return result

    def _write(self, request: Callable[[int], pb.TxnRequest], expires: float | None = None) -> pb.TxnResponse:
        """All processes derive the same lease from the time. The first one that misses it grants it."""
        lease = ttl = 0
        if expires := expires or self.expires:
            period = math.ceil(expires / LEASES)
            ttl = math.ceil(expires) + period
            lease = zlib.crc32(b"celery %d" % ttl) >> 1 << 32 | int(time.time() // period) % 2**32
        try:
            reply: pb.TxnResponse = self._keys.call(request(lease))
        except Refused as refusal:
            if refusal.code != Code.NOT_FOUND:
                raise
            self._keys.grant(lease, ttl)
            reply = self._keys.call(request(lease))
        return reply

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
    ) -> Any:
        """Asks often at first, so that a short task does not take a whole interval."""
        deadline, pause = time.monotonic() + (math.inf if timeout is None else timeout), FIRST_PAUSE
        while (meta := self.get_task_meta(task_id))["status"] not in states.READY_STATES:
            if on_interval:
                on_interval()
            if (left := deadline - time.monotonic()) <= 0:
                raise ResultTimeout(f"task {task_id} has not finished within {timeout:g} s")
            time.sleep(min(pause, left))
            pause = min(1.5 * pause, interval or 0.5)
        return meta

    def mark_as_done(
        self, task_id: str, result: Any, request: Any = None, store_result: bool = True, state: str = states.SUCCESS
    ) -> None:
        """The chord comes first: if the process dies, Celery may not repeat a task whose success is stored."""
        if request and request.chord:
            self.on_chord_part_return(request, state, result)
        if store_result and not getattr(request, "ignore_result", False):
            self.store_result(task_id, result, state, request=request)

    # Below the key of a chord, `parts/ID` has the outcome of each part, and the version of `parts` counts them.
    # Likewise `added` counts the parts that tasks have added to its `size`. `shape` has the ids of nested groups.

    def apply_chord(self, header_result_args: tuple[Any, ...], body: Any, **_: Any) -> None:
        header = self.app.GroupResult(*header_result_args)
        # A generator is not unrolled here, because its tasks are to start while it runs.
        if isinstance(header.results, list) and any(isinstance(part, GroupResult) for part in header.results):
            self._set_of_chord(header.id, b"/shape", _shape(header))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._set_of_chord(group_id, b"/size", chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        self._count(self.get_key_for_chord(group_id), b"/added", result.id, b"")

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        chord = self.get_key_for_chord(request.group)
        part = [getattr(request, "group_index", None), request.id, state, self.encode_result(result, state)]
        parts, added, size = self._count(chord, b"/parts", request.id, _stored(self.encode(part)))
        if size is None or parts < self.decode(size) + added:
            return
        shape = self.get(chord + b"/shape")
        found = self._keys.call(pb.RangeRequest(**keys.below(chord + b"/parts"))).kvs
        if len(found) >= parts:  # Otherwise another run of this part has finished the chord.
            found = sorted(found, key=lambda part: part.create_revision)
            self._finish_chord(request.chord, [self.decode(part.value[1:]) for part in found], shape)
            self._keys.call(pb.DeleteRangeRequest(**keys.below(chord)))

    def _finish_chord(self, body: Any, parts: list[list[Any]], shape: bytes | None) -> None:
        callback = maybe_signature(body, app=self.app)
        parts.sort(key=lambda part: math.inf if part[0] is None else part[0])
        for _, task_id, state, result in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(result)
                return self._fail_chord(callback, f"Dependency {task_id} raised {cause!r}", cause)
        results = {task_id: result for _, task_id, _, result in parts}
        try:
            callback.delay(_filled(self.decode(shape), results) if shape else list(results.values()))
        except Exception as cause:
            self._fail_chord(callback, f"Callback error: {cause!r}", cause)

    def _fail_chord(self, callback: Any, reason: str, cause: BaseException) -> None:
        logger.error("the chord of %s has failed: %s", callback.task, reason)
        try:
            raise ChordError(reason) from cause
        except ChordError as error:
            self.chord_error_from_stack(callback, error)

    def _set_of_chord(self, group_id: str, name: bytes, value: Any) -> None:
        key, stored = self.get_key_for_chord(group_id) + name, _stored(self.encode(value))
        self._write(lambda lease: pb.TxnRequest(success=[keys.put(key, stored, lease)]), self._chord_time)

    def _count(self, chord: bytes, counter: bytes, task_id: str, value: bytes) -> tuple[int, int, bytes | None]:
        """Counts a task unless it was counted. Returns the two counts and the size."""
        own = b"%s%s/%s" % (chord, counter, str(task_id).encode())
        reads = [keys.get(chord + name) for name in (b"/parts", b"/added", b"/size")]

        def request(lease: int) -> pb.TxnRequest:
            writes = [keys.put(own, value, lease), keys.put(chord + counter, lease=lease)]
            return pb.TxnRequest(compare=[keys.is_absent(own)], success=writes + reads, failure=reads)

        parts, added, size = (reply.response_range for reply in self._write(request, self._chord_time).responses[-3:])
        return sum(key.version for key in parts.kvs), sum(key.version for key in added.kvs), _value(size)

    @property
    def _chord_time(self) -> float | None:
        expires: float | None = self.prepare_expires(self.app.conf.get("result_chord_expires"))
        return expires


def _stored(value: bytes | str, mark: bytes = OPEN) -> bytes:
    """Celery records an `EncodeError` as the failure of the task."""
    value = value.encode() if isinstance(value, str) else value
    if len(value) > VALUE_BYTES_MAX:
        raise EncodeError(f"expected a result of at most {VALUE_BYTES_MAX} bytes, got {len(value)}")
    return mark + value


def _value(found: pb.RangeResponse) -> bytes | None:
    return found.kvs[0].value[1:] if found.kvs else None


def _shape(result: Any) -> Any:
    return [_shape(part) for part in result.results] if isinstance(result, GroupResult) else result.id


def _filled(shape: Any, results: dict[str, Any]) -> Any:
    return [_filled(part, results) for part in shape] if isinstance(shape, list) else results[shape]

"""The result backend. Results are stored as keys with their own quota, and expire through key leases.

The store counts as full at seven eighths of its quota. The last eighth is a reserve for small results, brief failures,
chord parts and parked tasks. A task whose result does not fit is still acknowledged, and its chain continues.
"""

# mypy: disable-error-code="import-untyped", allow-subclassing-any

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from celery import signals, states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult
from kombu.exceptions import EncodeError

from .. import clock, keys
from .. import keys_pb2 as pb
from ..codes import StatusCode as Code
from ..errors import NotDone, Refused, Unknown
from ..leases import logger
from ..steps import time_left
from ..values import cut
from . import context, messages, private_names, running
from .chords import Chord, Counts, Expired
from .repeats import Sender, task_ids
from .settings import Settings
from .store import FINAL, NOTICE, OPEN, store_of, value_of, with_reserve

# The cluster's limits. The value limit leaves room for the key in the same request.
VALUE_BYTES_MAX = 1_500_000
READS_MAX = 128

NOTICE_BYTES_MAX = 300  # the maximum size of the error in a notice
RESERVE_RESULT_BYTES_MAX = 64 << 10  # Larger results would soon use up the reserve.

ADVICE = "see keys.celery_percent and result_expires"

TIMEOUT = 60.0  # seconds
FIRST_PAUSE = 0.005  # between polls for a result
LAST_READ_MAX = 5.0  # how far the last poll may overrun the caller's timeout


class NoRoom(EncodeError):
    """The cluster has refused a value that may fit later."""


class SuccessWithoutResult(dict[str, Any]):
    """The stored state of a task whose result did not fit. Reading the result raises, since we have no value."""

    def __missing__(self, key: str) -> Any:
        if key == "result":
            cause = "the result store had no room for its result"
            raise NoRoom(f"the task {self['task_id']} has succeeded, but {cause}; {ADVICE}")
        raise KeyError(key)


class Backend(KeyValueStoreBackend):
    """The backend. Celery's methods pass keys that are relative to the application's key prefix."""

    task_keyprefix = "tasks/"
    group_keyprefix = "groups/"
    chord_keyprefix = "chords/"
    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app=app, url=url, **options)
        conf = app.conf
        failure_expires = conf.get("result_failure_expires")
        self._failure_expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires)
        given = own = conf.result_backend_transport_options or {}
        if (url or "raftdeck://") == "raftdeck://" and str(conf.broker_url).startswith("raftdeck://"):
            url, given = conf.broker_url, {**conf.broker_transport_options, **own}
        settings = Settings.parse((url or "").split(";"), given)
        self._store = store_of(settings, TIMEOUT)
        self._old_folder = _folder_of_0_3(own.get("global_keyprefix") or "") if settings.was_unnamed else None

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def _add_global_keyprefix(self) -> None:
        """Does nothing, because `global_keyprefix` is already part of the application's key prefix."""

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url or "raftdeck://")

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        return isinstance(exc, NotDone | Unknown) and not context.must_not_wait()

    # Values.

    def get(self, key: bytes) -> bytes | None:
        return self.mget([key])[0]

    def mget(self, wanted: list[bytes]) -> list[bytes | None]:
        values = self._read([self._full(key) for key in wanted])
        if self._old_folder and None in values:
            with suppress(Refused):
                old = self._read([self._old_folder + key for key in wanted])
                return [value or older for value, older in zip(values, old, strict=True)]
        return values

    def set(self, key: bytes, value: bytes | str) -> None:
        with _within_quota():
            self._store.put_or_use_reserve(self._full(key), _checked(value), self.expires)

    def delete(self, key: bytes) -> None:
        self._store.call(pb.DeleteRangeRequest(key=self._full(key)))
        if self._old_folder:
            with suppress(Refused):
                self._store.call(pb.DeleteRangeRequest(key=self._old_folder + key))

    def _full(self, key: bytes | str) -> bytes:
        return self._store.key(key if isinstance(key, str) else key.decode())

    def _read(self, wanted: list[bytes]) -> list[bytes | None]:
        if len(wanted) == 1:
            return [self._store.read(wanted[0])]
        values: list[bytes | None] = []
        for part in (wanted[start : start + READS_MAX] for start in range(0, len(wanted), READS_MAX)):
            try:
                replies = self._store.call(pb.TxnRequest(success=map(keys.get, part))).responses
                values += [value_of(reply.response_range) for reply in replies]
            except Refused:  # Together they may be too large for one reply.
                values += map(self._store.read, part)
        return values

    # Results.

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        if state == states.SUCCESS and (receipt := messages.receipt(request)):
            meta[messages.STORED_BY] = receipt["job"]
        key = self._full(self.get_key_for_task(task_id))
        try:
            self._store_meta(key, task_id, meta, FINAL if state == states.SUCCESS else OPEN)
        except EncodeError as error:
            if state == states.SUCCESS and not (request and isinstance(error, NoRoom)):
                raise  # Celery records this as the failure of the task.
            logger.error("cannot store the state %s of the task %s in full: %s", state, task_id, error)
            if state in states.READY_STATES:
                with suppress(EncodeError):
                    self._store_meta(key, task_id, self._notice(meta), NOTICE)
        return result

    def _store_meta(self, key: bytes, task_id: str, meta: dict[str, Any], mark: bytes) -> None:
        value = _checked(self.encode({**meta, "task_id": str(task_id)}))
        is_final = pb.Compare(key=key, target=pb.Compare.VALUE, result=pb.Compare.GREATER, value=FINAL)

        def request(lease: int) -> pb.TxnRequest:
            return pb.TxnRequest(compare=[is_final], failure=[keys.put(key, mark + value, lease)])

        expires = self._failure_expires if meta["status"] == states.FAILURE else self.expires
        with _within_quota():
            self._store.write(request, expires)

    def _notice(self, meta: dict[str, Any]) -> dict[str, Any]:
        """Reduces a final state to what is small enough for the reserve."""
        if meta["status"] != states.SUCCESS:
            return {"status": meta["status"], "result": self._brief(meta["result"])}
        if len(self.encode(meta)) <= RESERVE_RESULT_BYTES_MAX:
            return meta
        names = {"status", "date_done", messages.STORED_BY}
        if len(self.encode(meta["result"])) <= RESERVE_RESULT_BYTES_MAX:
            names.add("result")
        return {name: value for name, value in meta.items() if name in names}

    def meta_from_decoded(self, meta: dict[str, Any]) -> Any:
        return super().meta_from_decoded(meta) if "result" in meta else SuccessWithoutResult(meta)

    def _brief(self, failure: Any) -> Any:
        """Returns an encoded exception that is small enough for a notice."""
        if len(self.encode(failure)) <= NOTICE_BYTES_MAX:
            return failure
        return self.prepare_exception(EncodeError(cut(repr(self.exception_to_python(failure)), NOTICE_BYTES_MAX)))

    def mark_as_done(
        self, task_id: str, result: Any, request: Any = None, store_result: bool = True, state: str = states.SUCCESS
    ) -> None:
        """Counts the chord part first, then stores the result.

        If the process dies in between, the task runs again, which Celery may not allow once its success is stored.
        """
        if running.mute_if_cancelled():
            return
        if request and request.chord:
            self.on_chord_part_return(request, state, result)
        if store_result and not getattr(request, "ignore_result", False):
            self.store_result(task_id, result, state, request=request)

    def mark_as_failure(self, *args: Any, **kwargs: Any) -> Any:
        return self._outside_loop(partial(super().mark_as_failure, *args, **kwargs))

    def mark_as_revoked(self, *args: Any, **kwargs: Any) -> Any:
        return self._outside_loop(partial(super().mark_as_revoked, *args, **kwargs))

    def mark_as_retry(self, *args: Any, **kwargs: Any) -> Any:
        return self._outside_loop(partial(super().mark_as_retry, *args, **kwargs))

    def _outside_loop(self, write: Callable[[], Any]) -> Any:
        def write_for_app() -> None:
            self.app.set_current()
            write()

        if running.mute_if_cancelled():
            return None
        return context.deferred.get().add(write_for_app) if context.must_not_wait() else write()

    def wait_for_pending(self, result: Any, *args: Any, on_message: Any = None, **options: Any) -> Any:
        with context.using("on_message", on_message):
            return super().wait_for_pending(result, *args, **options)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
    ) -> Any:
        """Polls quickly at first, so that waiting for a short task does not take a whole interval."""
        deadline = clock.monotonic() + (math.inf if timeout is None else timeout)
        on_message = context.of_thread().get("on_message")
        pause = FIRST_PAUSE
        seen = None
        while True:
            cause = None
            try:
                with context.using("timeout", time_left(deadline) + LAST_READ_MAX):
                    meta = self.get_task_meta(task_id)
                    if on_interval and meta["status"] not in states.READY_STATES:
                        on_interval()
            except (NotDone, Unknown) as error:
                cause = error
            else:
                if on_message and meta["status"] != states.PENDING and repr(meta) != seen:
                    seen = repr(meta)
                    on_message(meta)
                if meta["status"] in states.READY_STATES:
                    return meta
            if not time_left(deadline):
                raise ResultTimeout(f"task {task_id} has not finished within {timeout:g} s") from cause
            time.sleep(min(pause, time_left(deadline)))
            pause = min(1.5 * pause, interval or 0.5)

    # Chords.

    def apply_chord(self, header_result_args: tuple[Any, ...], body: Any, **_: Any) -> None:
        group_id, parts = header_result_args[:2]
        chord = self._chord(group_id)
        chord.begin()
        # Do not unroll a generator: its tasks should start while it still runs. Celery wraps it in a subclass.
        if type(parts) in (list, tuple) and any(isinstance(part, GroupResult) for part in parts):
            chord.set(b"/shape", _checked(self.encode([_shape(part) for part in parts])))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        with _within_quota():
            self._chord(group_id).set(b"/size", _checked(self.encode(chord_size)))

    def add_to_chord(self, group_id: str, result: Any) -> None:
        self._chord(group_id).count(b"/added", result.id, b"", replaces=False, has_begun=False)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        chord = self._chord(request.group)
        part = [getattr(request, "group_index", None), request.id, state, self.encode_result(result, state)]
        try:
            counts = _count_part(chord, request, state, _checked(self.encode(part)))
            if not counts:
                return
            if counts.size is None or counts.parts < self.decode(counts.size) + counts.added:
                chord.renew()
                return
            shape = chord.get(b"/shape")
            # When a nested group starts, Celery 5.3 overwrites the size of the chord with that of the group.
            if shape and counts.parts < _size(self.decode(shape)) + counts.added:
                chord.renew()
                return
            parts = [self.decode(value) for value in chord.parts()]
        except (Expired, EncodeError, Refused) as cause:
            if chord.get(b".ended") is None:
                self._fail_chord(request.chord, f"cannot count the part {request.id}: {cause}", cause)
                chord.end()
            return
        if len(parts) >= counts.parts:  # Otherwise another run of this part has finished the chord.
            with context.using("sender", Sender(f"chord {counts.begun_at}", counts.is_repeat, task_ids(request.chord))):
                self._finish_chord(request.chord, parts, shape)
            chord.end()

    def _chord(self, group_id: str) -> Chord:
        expires = self.app.conf.get("result_chord_expires")
        expires = expires and self.prepare_expires(expires)
        key = self.get_key_for_chord(group_id)
        if self._old_folder:
            with suppress(Refused):
                if self._store.read(self._old_folder + key + b"/size"):
                    return Chord(self._store, self._old_folder + key, expires)
        return Chord(self._store, self._full(key), expires)

    def _finish_chord(self, body: Any, parts: list[list[Any]], shape: bytes | None) -> None:
        parts.sort(key=lambda part: math.inf if part[0] is None else part[0])
        for _, task_id, state, result in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(result)
                return self._fail_chord(body, f"Dependency {task_id} raised {cause!r}", cause)
        results = {task_id: result for _, task_id, _, result in parts}
        try:
            callback = maybe_signature(body, app=self.app)
            callback.delay(_filled(self.decode(shape), results) if shape else list(results.values()))
        except Exception as cause:
            self._fail_chord(body, f"Callback error: {cause!r}", cause)

    def _fail_chord(self, body: Any, reason: str, cause: BaseException) -> None:
        callback = maybe_signature(body, app=self.app)
        logger.error("the chord of %s has failed: %s", callback.task, reason)
        try:
            raise ChordError(reason) from cause
        except ChordError as error:
            self.chord_error_from_stack(callback, error)


def _count_part(chord: Chord, request: Any, state: str, value: bytes) -> Counts | None:
    has_begun = bool(messages.receipt(request))
    # If a failed part is retried in time, its success replaces the failure. The request then holds the value twice.
    replaces = state == states.SUCCESS and _is_redelivered(request) and 2 * len(value) < VALUE_BYTES_MAX

    def count(mark: bytes) -> Counts | None:
        return chord.count(b"/parts", request.id, mark + value, replaces=replaces, has_begun=has_begun)

    with _within_quota():
        return with_reserve(count)


@contextmanager
def _within_quota() -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        if refusal.code != Code.RESOURCE_EXHAUSTED:
            raise
        raise NoRoom(f"no room for results; {ADVICE}: {refusal}") from None


def _checked(value: bytes | str) -> bytes:
    value = value.encode() if isinstance(value, str) else value
    if len(value) > VALUE_BYTES_MAX:
        raise EncodeError(f"expected a result of at most {VALUE_BYTES_MAX} bytes, got {len(value)}")
    return value


def _folder_of_0_3(prefix: str) -> bytes:
    """Returns where the results and chords that release 0.3.0 has stored are: `global_keyprefix` comes first."""
    separator = "_" if prefix and prefix[-1] not in ":_-." else ""
    return f"{prefix}{separator}celery/".encode()


def _is_redelivered(request: Any) -> bool:
    return bool((getattr(request, "delivery_info", None) or {}).get("redelivered"))


def _shape(result: Any) -> Any:
    return [_shape(part) for part in result.results] if isinstance(result, GroupResult) else result.id


def _size(shape: Any) -> int:
    return sum(map(_size, shape)) if isinstance(shape, list) else 1


def _filled(shape: Any, results: dict[str, Any]) -> Any:
    return [_filled(part, results) for part in shape] if isinstance(shape, list) else results[shape]


signals.worker_ready.connect(private_names.report_missing)  # The application may use another broker.

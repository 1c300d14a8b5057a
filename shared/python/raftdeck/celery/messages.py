"""Converts between kombu messages and jobs. The payload is a JSON line of headers and properties, then the body."""

# mypy: disable-error-code="import-untyped,no-untyped-call"

import hashlib
import re
import time
from collections.abc import Callable
from datetime import datetime, timezone
from functools import lru_cache
from typing import Any

from kombu.utils import json

from .. import jobs_pb2 as wire
from ..values import BUILT_IN_HANDLERS
from . import context
from .settings import NOT_IN_NAMES, Settings, plain_name

Message = dict[str, Any]

NAME_BYTES_MAX = 128
TASK_ID_BYTES_MAX = 64  # in a unique key
KEYS_PER_QUERY = 30  # A query has at most 4 KiB.
PRIORITY_MAX = 9
ATTEMPTS_MAX = 1000

# If the last real attempt loses its worker, the spare attempt lets another worker tell Celery that the task failed.
SPARE_ATTEMPTS = 1

# A client only resends a message until its call returns, so this is long enough. In seconds.
CLIENT_REPEATS_WITHIN = 600

# A worker whose clock is behind by at most this many seconds waits for the `eta` by its own clock.
CLOCKS_DIFFER = 2

# Message properties. On delivery RECEIVED replaces SENT, so that republishing the message creates a new job.
# The nodes recognize a task by SENT.
SENT = "raftdeck_sent"
RECEIVED = "raftdeck"
MAY_HAVE_RUN = "may_have_run"  # in RECEIVED

# The field in a stored success that names its job, because several jobs may share a task id.
STORED_BY = "raftdeck_job"

# An attempt only fails if its worker dies, so there is no need for a long backoff.
RETRY_DELAY_MS = 100

QUEUE = re.compile(r"(?:[\w.-]+|[\w.-]*\{[\w.-]+\}[\w.-]*)(?:@[1-9][0-9]?)?", re.ASCII)


def encode(message: Message) -> bytes:
    head: str = json.dumps({**message, "body": None}, separators=(",", ":"))
    return b"\n".join([head.encode(), body_of(message)])


def body_of(message: Message) -> bytes:
    body = message["body"]
    return body.encode() if isinstance(body, str) else bytes(body)


def decode(payload: bytes) -> Message:
    head, _, body = payload.partition(b"\n")
    try:
        message: Message = {**json.loads(head), "body": body}
        message["properties"]["delivery_info"].setdefault("routing_key", "")
        message["properties"]["delivery_tag"] = None
        message["headers"] = dict(message.get("headers") or {})
    except (ValueError, LookupError, TypeError, AttributeError):
        raise ValueError(f"expected a message of Celery as the payload, got {payload[:40]!r}") from None
    return message


def of_job(job: wire.ClaimedJob | wire.Job) -> Message:
    message = decode(job.payload)
    properties = message["properties"]
    sent = properties.pop(SENT, None)
    properties[RECEIVED] = {"job": job.id}
    if isinstance(sent, dict) and isinstance(sent.get("max_attempts"), int):  # Stored tasks of 0.3.0 lack this.
        properties[RECEIVED]["max_attempts"] = sent["max_attempts"]
    # A released job has not used up an attempt, but it has a step that records the release.
    if job.attempt > 1 or getattr(job, "steps", None):
        properties[RECEIVED][MAY_HAVE_RUN] = True
    properties["delivery_info"]["redelivered"] = job.attempt > 1
    return message


def make_due(message: Message) -> None:
    """Moves a future `eta` to now, because the cluster has decided that the job is due.

    Otherwise Celery would hold a job that was retried early until its original `eta`.
    """
    eta = message["headers"].get("eta")
    run_at_ms = _run_at_ms(str(eta)) if eta else None
    if run_at_ms and run_at_ms / 1000 > time.time() + CLOCKS_DIFFER:
        message["headers"]["eta"] = datetime.now(timezone.utc).isoformat()


def receipt(request: Any) -> dict[str, int]:
    """Returns the `RECEIVED` property of a task's message."""
    return dict((getattr(request, "properties", None) or {}).get(RECEIVED, {}))


def new_job(queue: str, message: Message, settings: Settings, nonce: Callable[[str, Message], str]) -> wire.NewJob:
    headers, properties = message["headers"], message["properties"]
    task_id = str(headers.get("id") or properties.get("correlation_id") or "")
    max_attempts = min(settings.max_attempts, ATTEMPTS_MAX - SPARE_ATTEMPTS)
    # kombu resends a message with the same properties, so the nonce stays the same.
    if SENT not in properties:
        properties[SENT] = {"nonce": nonce(task_id, message), "max_attempts": max_attempts}
    is_of_task = context.role() == context.Role.TASK
    period = settings.deduplicate if is_of_task else min(settings.deduplicate, CLIENT_REPEATS_WITHIN)
    # An expired task must still go to a worker, which marks it as revoked.
    expiration = None if "task" in headers or "correlation_id" in properties else properties.get("expiration")
    return wire.NewJob(
        handler=handler_name(headers.get("task") or "message"),
        queue=queue_name(settings.name, queue),
        payload=encode(message),
        priority=_priority(properties.get("priority") or 0, settings.highest_priority),
        run_at_ms=_run_at_ms(headers["eta"]) if headers.get("eta") else None,
        expires_ms=max(int(expiration), 1) if expiration else None,
        max_attempts=max_attempts + SPARE_ATTEMPTS,
        retry_delay_ms=RETRY_DELAY_MS,
        unique=wire.Unique(key=unique_key(settings.name, task_id, properties[SENT]["nonce"]), period_ms=1000 * period),
        allow_unknown_handler=True,
        retry_of=_retried_job(task_id, headers),
    )


def _retried_job(task_id: str, headers: dict[str, Any]) -> int:
    """Returns the running task's job id if the message is a retry of that task, and otherwise 0."""
    request = context.running_request()
    is_retry = request and request.id == task_id and (headers.get("retries") or 0) > (request.retries or 0)
    return receipt(request).get("job", 0) if is_retry else 0


def unique_key(application: str, task_id: str, nonce: str) -> str:
    return f"{plain_name(task_id, TASK_ID_BYTES_MAX)}/{application}/{nonce}"


def digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


@lru_cache(4096)
def handler_name(task: str) -> str:
    """Converts a task name to a handler name. This is only for display, as workers read the name from the message.

    Characters outside `a-z A-Z 0-9 . _ -` become `_`, and the names of built-in handlers get the prefix `celery.`.
    """
    return f"celery.{task}" if task in BUILT_IN_HANDLERS else NOT_IN_NAMES.sub("_", task)[:NAME_BYTES_MAX]


@lru_cache(4096)
def queue_name(application: str, queue: str) -> str:
    name = f"{application}.{queue}" if application else queue
    return name if QUEUE.fullmatch(name) and len(name) <= NAME_BYTES_MAX else plain_name(name or " ", NAME_BYTES_MAX)


def _priority(priority: object, highest: int) -> int:
    most = highest or PRIORITY_MAX
    if not (str(priority).isdecimal() and (number := int(str(priority))) <= most):
        raise ValueError(f"expected a priority from 0 to {most}, got {priority!r}; highest_priority sets the range")
    return round((highest - number) * PRIORITY_MAX / highest) if highest else number


def _run_at_ms(eta: str) -> int | None:
    """Parses an `eta`, or returns `None` if it has passed. As in Celery, a time without a zone is in UTC."""
    try:
        at = datetime.fromisoformat(eta.replace("Z", "+00:00"))
    except ValueError:
        raise ValueError(f"expected a time in ISO 8601 as the eta, got {eta!r}") from None
    seconds = at.replace(tzinfo=at.tzinfo or timezone.utc).timestamp()
    return int(seconds * 1000) + 1 if seconds > time.time() else None

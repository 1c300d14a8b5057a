"""A message of kombu as a job. The payload is a line of JSON with its headers and properties, and then its body."""

# mypy: disable-error-code="import-untyped,no-untyped-call"

import re
import time
import zlib
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from kombu.utils import json

from .. import jobs_pb2 as wire
from .settings import Settings

Message = dict[str, Any]

NAME_BYTES_MAX = 128
PRIORITY_MAX = 9

# An attempt fails only if its worker ends, so the next one need not wait long.
RETRY_DELAY_MS = 100

NOT_IN_NAMES = re.compile(r"[^A-Za-z0-9._-]")
QUEUE = re.compile(r"(?:[\w.-]+|[\w.-]*\{[\w.-]+\}[\w.-]*)(?:@[1-9][0-9]?)?", re.ASCII)

# The nodes would run jobs of these names themselves.
BUILT_IN = {"echo", "sleep", "fail"}


def encode(message: Message) -> bytes:
    body = message["body"]
    head: str = json.dumps({**message, "body": None}, separators=(",", ":"))
    return b"\n".join([head.encode(), body.encode() if isinstance(body, str) else body])


def decode(payload: bytes) -> Message:
    head, _, body = payload.partition(b"\n")
    try:
        message: Message = {**json.loads(head), "body": body}
        message["properties"]["delivery_info"].setdefault("routing_key", "")
    except (ValueError, LookupError, TypeError, AttributeError):
        raise ValueError(f"expected a message of Celery as the payload, got {payload[:40]!r}") from None
    return message


def new_job(queue: str, message: Message, settings: Settings) -> wire.NewJob:
    headers = message["headers"]
    return wire.NewJob(
        handler=handler_name(headers.get("task") or "message"),
        queue=queue_name(queue),
        payload=encode(message),
        priority=_priority(message["properties"].get("priority") or 0, settings.highest_priority),
        run_at_ms=_run_at_ms(headers["eta"]) if headers.get("eta") else None,
        max_attempts=settings.max_attempts,
        retry_delay_ms=RETRY_DELAY_MS,
        allow_unknown_handler=True,
    )


@lru_cache(4096)
def handler_name(task: str) -> str:
    """It is only shown: workers read the name of the task from the message."""
    return f"celery.{task}" if task in BUILT_IN else NOT_IN_NAMES.sub("_", task)[:NAME_BYTES_MAX]


@lru_cache(4096)
def queue_name(queue: str) -> str:
    """A name that the cluster does not take gets a checksum, which keeps it apart from similar ones."""
    if QUEUE.fullmatch(queue) and len(queue) <= NAME_BYTES_MAX:
        return queue
    return f"{NOT_IN_NAMES.sub('_', queue)[: NAME_BYTES_MAX - 9]}-{zlib.crc32(queue.encode()):08x}"


def _priority(priority: object, highest: int) -> int:
    most = highest or PRIORITY_MAX
    if not (str(priority).isdecimal() and (number := int(str(priority))) <= most):
        raise ValueError(f"expected a priority from 0 to {most}, got {priority!r}; highest_priority sets the range")
    return round((highest - number) * PRIORITY_MAX / highest) if highest else number


def _run_at_ms(eta: str) -> int | None:
    """As for Celery's worker, a time without a zone is in UTC."""
    try:
        at = datetime.fromisoformat(eta)
    except ValueError:
        raise ValueError(f"expected a time in ISO 8601 as the eta, got {eta!r}") from None
    seconds = at.replace(tzinfo=at.tzinfo or UTC).timestamp()
    return int(seconds * 1000) + 1 if seconds > time.time() else None

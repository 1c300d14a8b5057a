"""Converts Python values to the bytes, names and fields used in requests."""

import dataclasses
import json
import math
import re
import socket
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, ClassVar, Protocol
from uuid import UUID

from . import jobs_pb2 as wire

BUILT_IN_HANDLERS = {"echo", "fail", "sleep"}

# A number counts seconds.
Duration = float | timedelta


class Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class Model(Protocol):
    """A model of pydantic, which this package does not import."""

    def model_dump(self, *, mode: str) -> Any: ...


@dataclasses.dataclass(frozen=True)
class Unstorable:
    """Takes the place of a result that could not be encoded."""

    cause: Exception


# Anything but bytes, text and None is stored as JSON.
Json = dict[Any, Any] | list[Any] | tuple[Any, ...] | int | float
Value = bytes | str | None | Json | UUID | date | time | Decimal | Enum | Dataclass | Model


def to_bytes(value: Value) -> bytes:
    if isinstance(value, bytes | None):
        return value or b""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, Unstorable):
        raise value.cause
    try:
        text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    except TypeError:  # The hook `default` would not reach the keys of a dict.
        text = json.dumps(as_json(value), separators=(",", ":"), allow_nan=False)
    return text.encode()


def as_json(value: Any) -> Any:
    if isinstance(value, dict):
        return {as_json(key): as_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return tuple(as_json(item) for item in value)
    if isinstance(value, Enum):
        return as_json(value.value)
    if isinstance(value, UUID | Decimal):
        return str(value)
    if isinstance(value, date | time):
        return value.isoformat()
    if dataclasses.is_dataclass(type(value)):
        return {field.name: as_json(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if hasattr(type(value), "model_dump"):
        return value.model_dump(mode="json")
    return value


def process_name(pid: int) -> str:
    """Returns a name for a process on this machine, for use as a worker name or lock holder."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", f"{socket.gethostname()[:100]}-{pid}")


def job_state(name: str) -> str:
    if (state := f"JOB_STATE_{name.upper()}") not in wire.JobState.keys():
        names = ", ".join(state.removeprefix("JOB_STATE_").lower() for state in wire.JobState.keys()[1:])
        raise ValueError(f"expected one of the states {names}; got {name!r}")
    return state


def to_seconds(name: str, value: object) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"expected seconds or a timedelta for {name}, got {value!r:.80}")
    return value


def duration_ms(name: str, value: object) -> int:
    seconds = to_seconds(name, value)
    if not math.isfinite(seconds):
        raise ValueError(f"expected a finite number of seconds for {name}, got {seconds}")
    return round(seconds * 1000)


def time_ms(name: str, value: object) -> int:
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise TypeError(f"expected a datetime with a time zone for {name}, got {value!r}")
    return round(value.timestamp() * 1000)


def cut(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")

"""Converts Python values to the bytes, names and fields used in requests."""

import json
import re
import socket
from datetime import datetime, timedelta
from typing import Any

from . import jobs_pb2 as wire

# Anything but bytes, text and None is stored as JSON.
Value = bytes | str | None | dict[str, Any] | list[Any] | tuple[Any, ...] | int | float


def to_bytes(value: Value) -> bytes:
    if isinstance(value, bytes | None):
        return value or b""
    if isinstance(value, str):
        return value.encode()
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode()


def process_name(pid: int) -> str:
    """Returns a name for a process on this machine, for use as a worker name or lock holder."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", f"{socket.gethostname()[:100]}-{pid}")


def job_state(name: str) -> str:
    if (state := f"JOB_STATE_{name.upper()}") not in wire.JobState.keys():
        names = ", ".join(state.removeprefix("JOB_STATE_").lower() for state in wire.JobState.keys()[1:])
        raise ValueError(f"expected one of the states {names}; got {name!r}")
    return state


def duration_ms(name: str, value: object) -> int:
    if not isinstance(value, timedelta):
        raise TypeError(f"expected a timedelta for {name}, got {type(value).__name__}")
    return round(value / timedelta(milliseconds=1))


def time_ms(name: str, value: object) -> int:
    if not isinstance(value, datetime) or value.utcoffset() is None:
        raise TypeError(f"expected a datetime with a time zone for {name}, got {value!r}")
    return round(value.timestamp() * 1000)


def cut(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")

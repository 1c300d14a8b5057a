"""Values of Python as the bytes, names and fields of requests."""

import json
import re
import socket
from datetime import datetime, timedelta
from typing import Any

from . import jobs_pb2 as wire

# Anything but bytes, text and None is stored as JSON.
Value = bytes | str | None | dict[str, Any] | list[Any] | tuple[Any, ...] | int | float

# Times in unix seconds are below this until the year 5138, and times in milliseconds above it since 1973.
MILLISECONDS_MIN = 10**11

TIMES = {"run_at_ms"}
LISTS_OF_NAMES = {"needs", "events"}


def to_bytes(value: Value) -> bytes:
    if isinstance(value, bytes | None):
        return value or b""
    if isinstance(value, str):
        return value.encode()
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode()


def new_job(handler: str, payload: Value, given: dict[str, Any]) -> wire.NewJob:
    """Takes the fields of `NewJob`. Without its ending `_ms`, a field takes a `timedelta` or a `datetime`."""
    fields: dict[str, Any] = {}
    for name, value in given.items():
        if f"{name}_ms" in wire.NewJob.DESCRIPTOR.fields_by_name:
            if f"{name}_ms" in given:
                raise ValueError(f"expected either {name} or {name}_ms")
            name, value = f"{name}_ms", (time_ms if f"{name}_ms" in TIMES else duration_ms)(name, value)
        elif name in TIMES and value is not None and 10**9 <= value < MILLISECONDS_MIN:
            raise ValueError(f"{name} is {value}, which is in 1970 to 1973: expected milliseconds, not seconds")
        elif name in LISTS_OF_NAMES and isinstance(value, str):
            value = [value]
        fields[name] = value
    return wire.NewJob(handler=handler, payload=to_bytes(payload), **fields)


def process_name(pid: int) -> str:
    """Names a process of this machine, as a worker or as the holder of a lock."""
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

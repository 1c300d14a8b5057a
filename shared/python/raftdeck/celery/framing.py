"""Encodes broadcasts as key values. A value is usually a single message.

A backlog of task events is sent in lists, with the routing key `task.multi`.
"""

import secrets
import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby

from . import messages
from .messages import Message

# Larger messages are split into pieces. Each starts with `PIECE`, the message id, its offset and the total size.
VALUE_BYTES_MAX = 1_500_000
PIECE = b"\1"
PIECE_HEAD = struct.Struct(">c8sQQ")
INCOMPLETE_MAX = 256  # the number of messages that can be reassembled concurrently

# Only merge a backlog, because a monitor that filters by routing key does not receive merged events.
MERGED_FROM = 20
MERGED_BYTES_MAX = 256 << 10


def pieces(value: bytes) -> list[bytes]:
    if len(value) <= VALUE_BYTES_MAX:
        return [value]
    name = secrets.token_bytes(8)
    size = VALUE_BYTES_MAX - PIECE_HEAD.size
    starts = range(0, len(value), size)
    return [PIECE_HEAD.pack(PIECE, name, start, len(value)) + value[start : start + size] for start in starts]


def merged_events(values: list[bytes]) -> Iterator[bytes]:
    """Merges task events into lists, in the format that Celery uses for its own event buffer."""
    if len(values) < MERGED_FROM:
        yield from values
        return
    size = max(MERGED_BYTES_MAX // max(map(len, values)), 1)
    for start in range(0, len(values), size):
        for can_merge, adjacent in groupby(map(messages.decode, values[start : start + size]), _can_merge):
            events = list(adjacent)
            if can_merge:
                bodies = (event["body"].removeprefix(b"[").removesuffix(b"]") for event in events)
                events = [{**events[0], "body": b"[" + b",".join(filter(None, bodies)) + b"]"}]
                events[0]["properties"]["delivery_info"]["routing_key"] = "task.multi"
            yield from map(messages.encode, events)


def _can_merge(event: Message) -> bool:
    is_of_task: bool = event["properties"]["delivery_info"]["routing_key"].startswith("task.")
    return is_of_task and event.get("content-type") == "application/json" and not event["headers"].get("compression")


class Reader:
    """Decodes the successive values of one key into messages."""

    def __init__(self) -> None:
        self._incomplete: dict[bytes, bytearray] = {}

    def read(self, value: bytes) -> list[Message]:
        received = []
        with suppress(ValueError, struct.error):  # Someone else has written the key.
            for whole in self._whole(value):
                received.append(messages.decode(whole))
        return received

    def _whole(self, value: bytes) -> Iterator[bytes]:
        if value.startswith(PIECE):
            _, name, offset, size = PIECE_HEAD.unpack_from(value)
            joined = self._incomplete.setdefault(name, bytearray())
            if offset == len(joined):  # A piece may be written twice.
                joined += value[PIECE_HEAD.size :]
            if len(joined) == size:
                yield bytes(self._incomplete.pop(name))
            elif len(self._incomplete) > INCOMPLETE_MAX:
                del self._incomplete[next(iter(self._incomplete))]
        else:
            yield value

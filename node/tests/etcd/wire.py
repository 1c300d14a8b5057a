"""Just enough HTTP/2 to send prepared gRPC messages. grpcio spends more on a small message than a server does."""

import itertools
import select
import socket
import struct
from collections import deque
from dataclasses import dataclass, field

from stubs import METHODS, path

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = INITIAL_WINDOW = 4
FRAME_BYTES_MAX = 16_384
WINDOW_DEFAULT, WINDOW_MAX = 65_535, 2**31 - 1
SILENCE_S = 120
HEAD = struct.Struct(">IBI")  # the length and the type in one number, the flags, the stream


class Broken(Exception):
    """The server did not answer every request."""


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


def pieces(messages: list[bytes]) -> deque[bytes]:
    """The payloads of a call's frames. Each message begins a frame, as with Go's client."""
    framed = (struct.pack(">BI", 0, len(message)) + message for message in messages)
    return deque(data[at : at + FRAME_BYTES_MAX] for data in framed for at in range(0, len(data), FRAME_BYTES_MAX))


@dataclass
class Call:
    unsent: deque[bytes]
    awaited: int
    spent: int = 0  # of its window
    received: bytearray = field(default_factory=bytearray)


class Exchange:
    """Calls of one method on one connection, each a list of requests. Every request has one reply."""

    def __init__(self, address: str, method: str, calls: list[list[bytes]], at_once: int) -> None:
        self.address, self.at_once = address, at_once
        self.is_unary = not METHODS[method].client_streaming
        fields = {":method": "POST", ":scheme": "http", ":path": path(method), ":authority": address}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        self.headers = "".join(f"\0{chr(len(k))}{k}{chr(len(v))}{v}" for k, v in fields.items()).encode()
        self.waiting = deque(Call(pieces(messages), len(messages)) for messages in calls)
        self.open: dict[int, Call] = {}
        self.numbers = itertools.count(1, 2)
        self.window = self.stream_window = WINDOW_DEFAULT
        self.replies: list[bytes] = []
        self.outbox = bytearray(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.outbox += frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW, WINDOW_MAX))
        self.outbox += frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_MAX - WINDOW_DEFAULT))

    def run(self) -> list[bytes]:
        """Returns the replies in the order of their arrival. They may have 2 GiB in all."""
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port))) as link:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.setblocking(False)
            inbox = b""
            while self.waiting or self.open:
                self.fill_outbox()
                readable, writable, _ = select.select([link], [link] if self.outbox else [], [], SILENCE_S)
                if readable:
                    if not (data := link.recv(1 << 18)):
                        raise Broken(f"the connection ended after {len(self.replies)} replies")
                    inbox = self.take_frames(inbox + data)
                elif not writable:
                    raise Broken(f"silence after {len(self.replies)} replies")
                if writable:
                    del self.outbox[: link.send(self.outbox)]
        return self.replies

    def fill_outbox(self) -> None:
        while self.waiting and len(self.open) < self.at_once:
            number = next(self.numbers)
            self.open[number] = self.waiting.popleft()
            self.outbox += frame(HEADERS, END_HEADERS, number, self.headers)
        for number, call in self.open.items():
            while call.unsent and len(call.unsent[0]) <= min(self.window, self.stream_window - call.spent):
                piece = call.unsent.popleft()
                self.window -= len(piece)
                call.spent += len(piece)
                self.outbox += frame(DATA, END_STREAM if self.is_unary and not call.unsent else 0, number, piece)

    def take_frames(self, data: bytes) -> bytes:
        """Returns what is left after the last whole frame."""
        at = 0
        while at + HEAD.size <= len(data):
            first, flags, number = HEAD.unpack_from(data, at)
            if (end := at + HEAD.size + (first >> 8)) > len(data):
                break
            self.take(first & 255, flags, number, data[at + HEAD.size : end])
            at = end
        return data[at:]

    def take(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        call = self.open.get(number)
        if call and kind == DATA:
            call.received += payload
            while len(call.received) >= (end := 5 + int.from_bytes(call.received[1:5])):
                self.replies.append(bytes(call.received[5:end]))
                del call.received[:end]
                call.awaited -= 1
            if not call.awaited:
                del self.open[number]
        elif kind == WINDOW_UPDATE and not number:
            self.window += int.from_bytes(payload)
        elif call and kind == WINDOW_UPDATE:
            call.spent -= int.from_bytes(payload)
        elif kind in (SETTINGS, PING) and not flags & ACK:
            if kind == SETTINGS:
                self.stream_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW, self.stream_window)
            self.outbox += frame(kind, ACK, 0, payload if kind == PING else b"")
        elif kind == GOAWAY:
            raise Broken(f"GOAWAY {payload[8:].decode(errors='replace')} after {len(self.replies)} replies")
        elif call and (kind == RESET or kind == HEADERS and flags & END_STREAM):
            raise Broken(f"a call was refused after {len(self.replies)} replies")

"""gRPC over a single HTTP/2 connection, built on the h2 library. It consumes and produces bytes, and does no I/O."""

from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from google.protobuf.message import DecodeError
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error
from h2.settings import SettingCodes

from .codes import StatusCode as Code

CODES = {str(code.value[0]): code for code in Code}

# A proxy that answers with one of these statuses has not forwarded the request, and would refuse it again.
PROXY_REFUSALS = {
    "401": Code.UNAUTHENTICATED,
    "403": Code.PERMISSION_DENIED,
    "404": Code.UNIMPLEMENTED,
    "413": Code.OUT_OF_RANGE,
}

UNDECIDED = {Code.UNAVAILABLE, Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.CANCELLED, Code.INTERNAL}

PREFIX_BYTES = 5  # before each message: a compression flag and the length
WINDOW_BYTES = 16 << 20
STREAM_ID_MAX = 2**30  # half of the stream ids available on a connection

Headers = list[tuple[str, str]]


class Failed(Exception):
    """An attempt at one node has failed."""

    def __init__(self, code: Code, text: str, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(text)
        self.code = code
        self.headers = headers or {}
        self.is_of_connection = False  # A working connection broke, which says nothing about the node.
        self.has_other_leader = False  # We abandoned the attempt, because the search found another leader.
        self.is_timeout = code == Code.DEADLINE_EXCEEDED

    def is_undecided(self) -> bool:
        """Returns whether the request may have been executed, assuming that it was sent."""
        return self.code in UNDECIDED

    def before_sending(self) -> "NotSent":
        """Converts the failure of a preliminary step into that of the actual request, which was never sent."""
        failure = NotSent(str(self), self.is_timeout)
        failure.is_of_connection = self.is_of_connection
        failure.has_other_leader = self.has_other_leader
        return failure

    def is_refusal_of_proxy(self) -> bool:
        return self.headers.get(":status") in PROXY_REFUSALS


class NotSent(Failed):
    """The node definitely did not receive the request."""

    def __init__(self, text: str, is_timeout: bool = False) -> None:
        super().__init__(Code.UNAVAILABLE, text)
        self.is_timeout = is_timeout


class Exchange:
    """Collects a node's replies to one request. The waiting caller sets `wake`."""

    def __init__(self) -> None:
        self.messages: deque[object] = deque()
        self.has_ended = False
        self.failure: Failed | None = None
        self.wake: Callable[[], object] = lambda: None

    def has_news(self) -> bool:
        return bool(self.messages) or self.has_ended

    def end(self, failure: Failed | None = None) -> None:
        self.failure = failure
        self.has_ended = True
        self.wake()

    def cancel(self) -> None:
        """Signals that nobody is waiting for the replies any more."""


class Rpc(Exchange):
    """One HTTP/2 stream."""

    def __init__(self, channel: "Channel", path: str, headers: Headers, decode: Callable[[bytes], object]) -> None:
        super().__init__()
        self.headers: dict[str, str] = {}  # the reply's headers and trailers
        self.is_accepted = False  # The node has begun a reply.
        self.unsent = bytearray()  # waiting for HTTP/2 flow control
        self.has_last_request = False
        self._channel = channel
        self._decode = decode
        self._received = bytearray()
        self.id = channel.open(self, path, headers)

    def send(self, message: bytes, is_last: bool) -> None:
        self.unsent += b"\0" + len(message).to_bytes(4, "big") + message
        self.has_last_request = is_last
        self._channel.sending[self.id] = self

    def receive(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= (end := PREFIX_BYTES + int.from_bytes(received[1:PREFIX_BYTES], "big")):
            self.messages.append(self._decode(bytes(received[PREFIX_BYTES:end])))
            del received[:end]
            self.wake()

    def status(self) -> Failed | None:
        if "grpc-status" not in self.headers:  # A proxy has answered.
            status = self.headers.get(":status", "")
            code = PROXY_REFUSALS.get(status, Code.UNAVAILABLE)
            return Failed(code, f"expected gRPC, got the HTTP status {status}", self.headers)
        code = CODES.get(self.headers["grpc-status"], Code.UNKNOWN)
        return None if code == Code.OK else Failed(code, unquote(self.headers.get("grpc-message", "")), self.headers)

    def cancel(self) -> None:
        self._channel.reset(self)


class DrainingH2(H2Connection):
    """Works around h2 rejecting all frames after a GOAWAY, although the server still answers accepted streams."""

    def _receive_goaway_frame(self, frame: Any) -> tuple[list[Any], list[events.Event]]:
        event = events.ConnectionTerminated()
        event.last_stream_id = frame.last_stream_id
        return [], [event]


class Channel:
    """The state of a connection. `identity` holds the headers sent with every request."""

    def __init__(self, authority: str, has_tls: bool, identity: Headers) -> None:
        self.identity = identity
        self.greeting = Exchange()  # ends when the node has shown that it is alive
        self.end_reason = ""
        self.is_draining = False  # The server takes no new calls.
        self.sending: dict[int, Rpc] = {}
        self._rpcs: dict[int, Rpc] = {}
        self._target = [(":method", "POST"), (":scheme", "https" if has_tls else "http"), (":authority", authority)]
        # Validating the headers would be a large part of a call's cost.
        config = H2Configuration(
            header_encoding="latin-1",
            validate_outbound_headers=False,
            normalize_outbound_headers=False,
            validate_inbound_headers=False,
            normalize_inbound_headers=False,
        )
        self._h2 = DrainingH2(config)
        self._h2.initiate_connection()
        self._h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES})
        self._h2.increment_flow_control_window(WINDOW_BYTES)

    def has_room(self) -> bool:
        return (
            not self.end_reason
            and not self.is_draining
            and len(self._rpcs) < self._h2.remote_settings.max_concurrent_streams
            and self._h2.highest_outbound_stream_id < STREAM_ID_MAX
        )

    def open(self, rpc: Rpc, path: str, headers: Headers) -> int:
        stream = self._h2.get_next_available_stream_id()
        fixed = [(":path", path), ("content-type", "application/grpc"), ("te", "trailers")]
        self._h2.send_headers(stream, [*self._target, *fixed, *self.identity, *headers])
        self._rpcs[stream] = rpc
        return stream

    def reset(self, rpc: Rpc) -> None:
        self.sending.pop(rpc.id, None)
        if self._rpcs.pop(rpc.id, None):
            with suppress(H2Error):
                self._h2.reset_stream(rpc.id, ErrorCodes.CANCEL)

    def outgoing(self) -> bytes:
        """Returns the bytes that HTTP/2 flow control allows us to send now."""
        h2 = self._h2
        for stream, rpc in list(self.sending.items()):
            unsent = rpc.unsent
            while unsent and (size := min(h2.local_flow_control_window(stream), h2.max_outbound_frame_size)) > 0:
                h2.send_data(stream, bytes(unsent[:size]), end_stream=rpc.has_last_request and size >= len(unsent))
                del unsent[:size]
            if not unsent:
                del self.sending[stream]
        return h2.data_to_send()

    def receive(self, data: bytes) -> None:
        try:
            for event in self._h2.receive_data(data):
                self._handle(event)
        except (H2Error, DecodeError) as error:
            self.end(f"expected gRPC: {error}")

    def end(self, reason: str) -> None:
        self.end_reason = self.end_reason or reason
        self.sending.clear()
        self.greeting.end()
        while self._rpcs:
            self._rpcs.popitem()[1].end(Failed(Code.UNAVAILABLE, reason))

    def _drain(self, last_accepted: int) -> None:
        self.is_draining = True
        for rpc in [rpc for rpc in self._rpcs.values() if rpc.id > last_accepted]:
            self.reset(rpc)
            rpc.end(NotSent("the node is closing the connection"))

    def _handle(self, event: events.Event) -> None:
        rpc = self._rpcs.get(getattr(event, "stream_id", 0))
        if isinstance(event, events.DataReceived):
            self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            if rpc and rpc.is_accepted:
                rpc.receive(event.data)
        elif isinstance(event, events.RemoteSettingsChanged):
            self.greeting.end()
        elif isinstance(event, events.ConnectionTerminated):
            self._drain(event.last_stream_id or 0)
        elif rpc is None:
            return
        elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
            rpc.headers.update((str(name), str(value)) for name, value in event.headers)
            rpc.is_accepted |= rpc.headers.get(":status") == "200" and "grpc-status" not in rpc.headers
        elif isinstance(event, events.StreamEnded):
            if rpc.unsent or not rpc.has_last_request:
                self.reset(rpc)
            self._rpcs.pop(rpc.id, None)
            rpc.end(rpc.status())
        elif isinstance(event, events.StreamReset):
            self.reset(rpc)
            if event.error_code == ErrorCodes.REFUSED_STREAM:
                rpc.end(NotSent("the node takes no more calls"))
            else:
                rpc.end(Failed(Code.UNAVAILABLE, "the node has ended the call"))

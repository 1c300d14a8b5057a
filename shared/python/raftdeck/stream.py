"""Multiplexes frequent requests over a connection's `Jobs/Calls` stream, which saves sending headers for each."""

from typing import cast

from google.protobuf.message import Message

from . import jobs_pb2 as wire
from .codes import StatusCode as Code
from .plain_grpc import CODES, Channel, Exchange, Failed, NotSent, Rpc

# The requests that can use the stream, and their field names in `Call` and `Answer`.
FIELDS = {
    "SubmitRequest": "submit",
    "SubmitBulkRequest": "submit_bulk",
    "ClaimRequest": "claim",
    "HeartbeatLeasesRequest": "heartbeat",
    "AckRequest": "ack",
    "FailRequest": "fail",
    "ReleaseRequest": "release",
    "ReportRequest": "report",
}

# A larger request would hold up the calls behind it.
REQUEST_BYTES_MAX = 32 << 10
CALLS_MAX = 1024  # A node stops reading at this many calls in flight.


class Stream:
    """The stream opens on the first call, and reopens after the node has ended it."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._rpc: Rpc | None = None
        self._pending: dict[int, Exchange] = {}
        self._last_number = 0

    def takes(self, request: Message) -> bool:
        is_small = request.DESCRIPTOR.name in FIELDS and request.ByteSize() <= REQUEST_BYTES_MAX
        return is_small and len(self._pending) < CALLS_MAX

    def call(self, request: Message, group: int) -> Exchange:
        if self._rpc is None:
            self._rpc = Rpc(self._channel, "/raftdeck.v1.Jobs/Calls", [], wire.AnswerFrame.FromString)
            self._rpc.wake = self._distribute
        self._last_number += 1
        frame = wire.CallFrame()
        call = frame.calls.add(number=self._last_number, group=group)
        getattr(call, FIELDS[request.DESCRIPTOR.name]).CopyFrom(request)
        self._rpc.send(frame.SerializeToString(), is_last=False)
        exchange = self._pending[self._last_number] = Exchange()
        return exchange

    def _distribute(self) -> None:
        rpc = self._rpc
        assert rpc
        while rpc.messages:
            for answer in cast(wire.AnswerFrame, rpc.messages.popleft()).answers:
                if exchange := self._pending.pop(answer.number, None):
                    _answer(exchange, answer)
        if rpc.has_ended:
            self._rpc = None
            failure = rpc.failure or Failed(Code.UNAVAILABLE, "the node has ended the stream")
            # If the stream had been accepted, its final status says nothing about the individual calls.
            code = Code.UNAVAILABLE if rpc.is_accepted else failure.code
            while self._pending:
                own = (
                    NotSent(str(failure))
                    if isinstance(failure, NotSent)
                    else Failed(code, str(failure), failure.headers)
                )
                self._pending.popitem()[1].end(own)


def _answer(exchange: Exchange, answer: wire.Answer) -> None:
    outcome = answer.WhichOneof("outcome")
    if outcome and outcome != "failure":
        exchange.messages.append(getattr(answer, outcome))
        exchange.end()
    else:
        failure = answer.failure
        headers = {f"raftdeck-{field.name}": value for field, value in failure.ListFields() if field.number > 2}
        exchange.end(Failed(CODES.get(str(failure.code), Code.UNKNOWN), failure.message, headers))

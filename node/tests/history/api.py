"""The api of the nodes: stubs made from `proto/` in a temporary folder, and messages as dictionaries."""

import asyncio
import itertools
import os
import re
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

os.environ["GRPC_VERBOSITY"] = "NONE"  # Broken connections are expected.

import grpc
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message as Protobuf
from grpc_tools import protoc

from history import Message

PROTO = Path(__file__).resolve().parents[3] / "proto"

with tempfile.TemporaryDirectory(prefix="raftdeck-stubs-") as _folder:
    _files = [str(path) for path in PROTO.glob("*.proto")]
    if protoc.main(["protoc", f"-I{PROTO}", f"--python_out={_folder}", f"--grpc_python_out={_folder}", *_files]):
        raise SystemExit(f"cannot make stubs from {PROTO}")
    sys.path.insert(0, _folder)
    import admin_pb2 as admin
    import admin_pb2_grpc
    import faults_pb2 as faults
    import jobs_pb2 as jobs
    import jobs_pb2_grpc

    sys.path.remove(_folder)

__all__ = ["Api", "Failed", "admin", "faults", "jobs", "operation", "plain"]

CODES = {code.value[0]: code.name for code in grpc.StatusCode}

# No attempt that the caller does not know of, and no long pause before a node that has restarted is reached again.
OPTIONS = [
    ("grpc.enable_retries", 0),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.max_receive_message_length", 16 << 20),
]


# The method that takes each type of request, and its name on a stream of calls.
METHODS = {method.input_type.name: method.name for method in jobs.DESCRIPTOR.services_by_name["Jobs"].methods}
FIELDS = {field.message_type.name: field.name for field in jobs.Call.DESCRIPTOR.fields if field.message_type}


def operation(request: Protobuf) -> str:
    """The word for a call: the first one of its method."""
    return re.findall("[A-Z][a-z]+", METHODS[request.DESCRIPTOR.name])[0].lower()


@dataclass
class Failed(Exception):
    """A call without a reply."""

    code: str
    text: str
    leader: str = ""
    session: str = ""


class Api:
    """The services of one node."""

    def __init__(self, address: str) -> None:
        channel = grpc.aio.insecure_channel(address, options=OPTIONS)
        self.jobs = jobs_pb2_grpc.JobsStub(channel)
        self.admin = admin_pb2_grpc.AdminStub(channel)
        self.stream: Stream | None = None

    async def call(self, request: Protobuf, within: float, on_stream: bool = False) -> Any:
        """Sends a request to the job service, as a call of its own or on a stream with others. Raises `Failed`."""
        if on_stream and request.DESCRIPTOR.name in FIELDS:
            if self.stream is None or self.stream.reader.done():
                self.stream = Stream(self.jobs.Calls())
            return await self.stream.call(request, within)
        try:
            return await getattr(self.jobs, METHODS[request.DESCRIPTOR.name])(request, timeout=within)
        except grpc.aio.AioRpcError as error:
            headers = dict(error.trailing_metadata() or ())
            names = (headers.get("raftdeck-leader", ""), headers.get("raftdeck-session", ""))
            raise Failed(error.code().name, error.details() or "", *names) from None


class Stream:
    """Many calls on one stream, which a node answers in any order."""

    def __init__(self, stream: Any) -> None:
        self.stream = stream
        self.pending: dict[int, asyncio.Future[Any]] = {}
        self.numbers = itertools.count(1)
        self.writing = asyncio.Lock()
        self.reader = asyncio.create_task(self._read())

    async def call(self, request: Protobuf, within: float) -> Any:
        number = next(self.numbers)
        answered = self.pending[number] = asyncio.get_running_loop().create_future()
        frame = jobs.CallFrame(calls=[jobs.Call(number=number, **{FIELDS[request.DESCRIPTOR.name]: request})])
        try:
            async with asyncio.timeout(within):
                async with self.writing:
                    await self.stream.write(frame)
                if (answer := await answered) is None:
                    raise Failed("UNAVAILABLE", "the stream is broken")
        except TimeoutError:
            raise Failed("DEADLINE_EXCEEDED", "no answer on the stream") from None
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            raise Failed("UNAVAILABLE", "the stream is broken") from None
        finally:
            self.pending.pop(number, None)
        if answer.WhichOneof("outcome") == "failure":
            failure = answer.failure
            raise Failed(CODES[failure.code], failure.message, failure.leader, failure.session)
        return getattr(answer, answer.WhichOneof("outcome"))

    async def _read(self) -> None:
        """Hands out the answers until the stream breaks. The outcome of all other calls is then unknown."""
        try:
            while (frame := await self.stream.read()) is not grpc.aio.EOF:
                for answer in frame.answers:
                    waiting = self.pending.get(answer.number)
                    if waiting and not waiting.done():
                        waiting.set_result(answer)
        except (grpc.aio.AioRpcError, asyncio.CancelledError):
            pass  # A call that is given up in the middle of its write cancels the whole stream.
        for waiting in self.pending.values():
            if not waiting.done():
                waiting.set_result(None)


def plain(message: Protobuf) -> Message:
    """A message as a dictionary, without fields that have their default value."""
    return {field.name: _plain(field, value) for field, value in message.ListFields()}


def _plain(field: FieldDescriptor, value: Any) -> Any:
    if field.is_repeated:
        return [_value(field, item) for item in value]
    return _value(field, value)


def _value(field: FieldDescriptor, value: Any) -> Any:
    if field.message_type:
        return plain(value)
    if field.enum_type:
        return field.enum_type.values_by_number[value].name.removeprefix("JOB_STATE_").lower()
    return value.decode() if isinstance(value, bytes) else value

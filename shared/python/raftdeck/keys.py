"""Calls for coordination keys. They have no session, so each request must be safe to do twice."""

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import jobs_pb2
from . import keys_pb2 as pb
from .caller import ATTEMPT_MAX, PAUSE, TIMEOUT, UNDECIDED, Caller, Refused, Unknown, _left, _status

METHODS = {
    method.input_type.name: (f"/etcdserverpb.{service.name}/{method.name}", method.output_type.name)
    for service in pb.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


class Keys:
    def __init__(self, caller: Caller, timeout: float = TIMEOUT) -> None:
        self._caller = caller.in_group(1)
        self._timeout = timeout

    def call(self, request: Message, timeout: float | None = None) -> Any:
        """Asks one node after the other. Each of them passes the request on to the leader."""
        timeout = self._timeout if timeout is None else timeout
        deadline, patience = time.monotonic() + timeout, min(ATTEMPT_MAX, timeout / 3)
        path, reply = METHODS[request.DESCRIPTOR.name]
        while True:
            address = self._caller._leader
            try:
                answer = self._caller._exchange(address, path, request.SerializeToString(), patience)
                return getattr(pb, reply).FromString(answer)
            except grpc.RpcError as error:
                code, text, headers = _status(error)
            if code not in UNDECIDED:
                raise Refused(code, text)
            self._caller._leave(address, headers)
            time.sleep(PAUSE)
            if not _left(deadline):
                raise Unknown(f"no leader replied in time; last attempt at {address}: {text}")
            patience = min(patience * (2 if code == Code.DEADLINE_EXCEEDED else 1), _left(deadline))

    def find_leader(self) -> None:
        """Learns the other nodes, and saves later calls the step through a follower. Only the leader reads a job."""
        with suppress(Refused):
            self._caller.call(jobs_pb2.GetRequest(id=0), self._timeout)

    def grant(self, lease: int, ttl: int) -> None:
        """Grants a key lease, unless it exists."""
        try:
            self.call(pb.LeaseGrantRequest(ID=lease, TTL=ttl))
        except Refused as refusal:
            if refusal.code != Code.FAILED_PRECONDITION:
                raise

    def watch(self, key: bytes, after: int) -> Iterator[pb.KeyValue]:
        """Yields each value of a key after a revision, as far as its history goes. Needs grpcio, so no forked child."""
        while True:
            address = self._caller._leader
            rpc = self._caller._channel(address).stream_stream(
                METHODS["WatchRequest"][0], pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
            )
            create = pb.WatchCreateRequest(key=key, start_revision=after + 1, filters=[pb.WatchCreateRequest.NODELETE])
            headers = (*self._caller._headers, ("hasleader", "true"))
            try:
                # It starts again after some time, because its node may be cut off.
                for response in rpc(iter([pb.WatchRequest(create_request=create)]), TIMEOUT, headers):
                    for event in response.events:
                        after = event.kv.mod_revision
                        yield event.kv
                    if response.canceled:
                        after = max(after, response.compact_revision - 1)
                        break
            except grpc.RpcError as error:
                code, text, trailers = _status(error)
                if code not in UNDECIDED:
                    raise Refused(code, text) from None
                self._caller._leave(address, trailers)
            time.sleep(PAUSE)


def below(folder: bytes) -> dict[str, Any]:
    """Returns the fields of a request for all keys that begin with `FOLDER/`."""
    return {"key": folder + b"/", "range_end": folder + b"0"}


def is_absent(key: bytes) -> pb.Compare:
    return pb.Compare(key=key, target=pb.Compare.CREATE, result=pb.Compare.EQUAL, create_revision=0)


def put(key: bytes, value: bytes = b"", lease: int = 0) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))


def get(key: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))

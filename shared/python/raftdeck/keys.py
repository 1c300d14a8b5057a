"""Calls to the key-value store. They have no session, so every request must be idempotent."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from google.protobuf.message import Message

from . import keys_pb2 as pb
from .caller import TIMEOUT, Caller, perform
from .codes import StatusCode as Code
from .errors import NotDone, Refused, Unknown
from .search import WHO_LEADS
from .steps import Steps, run


class Keys:
    def __init__(self, caller: Caller, timeout: float = TIMEOUT) -> None:
        self._caller = caller.in_group(1)
        self._timeout = timeout

    def call(self, request: Message, timeout: float | None = None) -> Any:
        return run(self.perform(request, timeout))

    def perform(self, request: Message, timeout: float | None = None) -> Steps[Any]:
        """Sends a request to any node, which forwards it to the leader."""
        try:
            return (yield from perform(self._caller, request, self._timeout if timeout is None else timeout))
        except NotDone as error:
            raise Unknown(str(error)) from None

    def find_leader(self, timeout: float = TIMEOUT) -> Steps[None]:
        """Discovers the other nodes and the leader, so that later calls avoid the hop through a follower."""
        with suppress(Refused):
            caller = self._caller._redirected()
            yield from perform(caller, WHO_LEADS, timeout)
            nodes = caller._nodes
            nodes.guess(1, is_any_node=True).confirm(nodes.guess(1).address)

    def grant(self, lease: int, ttl: int) -> Steps[None]:
        """Grants a key lease, unless it exists."""
        try:
            yield from self.perform(pb.LeaseGrantRequest(ID=lease, TTL=ttl))
        except Refused as refusal:
            if refusal.code != Code.FAILED_PRECONDITION:
                raise

    def scan(self, folder: bytes, page: int) -> Iterator[pb.KeyValue]:
        """Yields the keys under `FOLDER/`, reading `page` keys at a time."""
        request = pb.RangeRequest(**below(folder), limit=page)
        while True:
            reply = self.call(request)
            yield from reply.kvs
            if not reply.more:
                return
            request.key = reply.kvs[-1].key + b"\0"

    def changes(self, key: bytes, after: int) -> tuple[list[pb.KeyValue], int]:
        """Waits a few seconds for a key's values after revision `after`. Also returns the revision to pass next."""
        create = pb.WatchCreateRequest(key=key, start_revision=after + 1, filters=[pb.WatchCreateRequest.NODELETE])
        reply = self.call(pb.WatchRequest(create_request=create))
        if reply.events:
            return [event.kv for event in reply.events], reply.events[-1].kv.mod_revision
        if reply.canceled and not reply.compact_revision:
            raise Refused(Code.PERMISSION_DENIED, reply.cancel_reason)
        now = self.call(pb.RangeRequest(key=key))
        newer = [value for value in now.kvs if value.mod_revision > after]
        if not newer or newer[0].mod_revision < reply.compact_revision:
            return newer, now.header.revision
        return [], max(after, reply.compact_revision - 1)


def below(folder: bytes) -> dict[str, Any]:
    """Returns the fields of a request for all keys that begin with `FOLDER/`."""
    return {"key": folder + b"/", "range_end": folder + b"0"}


def is_absent(key: bytes) -> pb.Compare:
    return pb.Compare(key=key, target=pb.Compare.CREATE, result=pb.Compare.EQUAL, create_revision=0)


def put(key: bytes, value: bytes = b"", lease: int = 0) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))


def get(key: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key))


def delete(**span: Any) -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(**span))

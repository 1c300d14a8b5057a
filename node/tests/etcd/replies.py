"""Calls a server, and returns its replies without what no two servers share: ids, terms, clocks and map order."""

from collections import defaultdict
from dataclasses import dataclass
from queue import SimpleQueue
from threading import Event, Thread

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from stubs import METHODS, auth, connect, grpc, path, pb, services

TIMEOUT_S = 30


@dataclass(frozen=True)
class Refusal:
    code: str
    text: str


Reply = Message | Refusal


def comparable(method: str, reply: Message) -> Message:
    reply.header.cluster_id = reply.header.member_id = reply.header.raft_term = 0
    if method == "LeaseTimeToLive":
        reply.keys.sort()
        if 0 <= reply.grantedTTL - reply.TTL < 120 and reply.TTL > 0:
            reply.TTL = reply.grantedTTL
    elif method == "LeaseLeases":
        reply.leases.sort(key=lambda lease: lease.ID)
    elif method == "RoleGet":  # etcd may list a permission twice, and those of one key in any order.
        distinct = {perm.SerializeToString() for perm in reply.perm}
        reply.ClearField("perm")
        for data in sorted(distinct):
            reply.perm.add().MergeFromString(data)
    elif method == "AuthStatus":
        reply.authRevision = 0  # It counts changes, also those that only one server accepted.
    return reply


class Server:
    def __init__(self, address: str) -> None:
        self.channel = connect(address)
        self.tokens = {"stranger": "unknown.1"}
        self.methods = {
            name: (self.channel.stream_stream if method.client_streaming else self.channel.unary_unary)(
                path(name), response_deserializer=GetMessageClass(method.output_type).FromString
            )
            for name, method in METHODS.items()
        }

    def metadata(self, user: str) -> list[tuple[str, str]]:
        return [("token", self.tokens[user])] if user in self.tokens else []

    def call(self, method: str, request: Message, user: str = "root") -> Reply:
        data, send = request.SerializeToString(), self.methods[method]
        try:
            if METHODS[method].client_streaming:
                return comparable(method, next(send(iter([data]), TIMEOUT_S, self.metadata(user))))
            return comparable(method, send(data, TIMEOUT_S, self.metadata(user)))
        except grpc.RpcError as error:
            return Refusal(error.code().name, error.details())

    def must(self, method: str, request: Message, user: str = "root") -> Message:
        reply = self.call(method, request, user)
        if isinstance(reply, Refusal):
            raise SystemExit(f"FAILED: {method} while preparing a round: {reply}")
        return reply

    def log_in(self, user: str) -> None:
        self.tokens[user] = self.must("Authenticate", auth.AuthPasswordRequest(name=user, password=user), "").token

    def watch(self, requests: list[Message], user: str) -> list[Reply]:
        """Creates the watches on one stream. Returns all responses of each up to now, merged into one.

        The answer to a request for progress marks the end. etcd gives none while a watch is behind or compacted, so
        the request is repeated, and compacted watches are cancelled.
        """
        outbox: SimpleQueue[Message | None] = SimpleQueue()
        ended = Event()

        def ask() -> None:
            while not ended.wait(0.02):
                outbox.put(pb.WatchRequest(progress_request={}))

        for request in requests:
            outbox.put(pb.WatchRequest(create_request=request))
        created: list[Message] = []
        later: dict[int, Message] = defaultdict(pb.WatchResponse)
        stream = services.WatchStub(self.channel).Watch(iter(outbox.get, None), TIMEOUT_S, self.metadata(user))
        try:
            for response in stream:
                if response.created:
                    created.append(comparable("Watch", response))
                    if len(created) == len(requests):
                        Thread(target=ask).start()
                elif response.watch_id == -1:
                    break
                elif not later[response.watch_id].canceled:
                    response.ClearField("header")
                    later[response.watch_id].MergeFrom(response)
                    if response.canceled:
                        outbox.put(pb.WatchRequest(cancel_request={"watch_id": response.watch_id}))
                if len(created) == len(requests):
                    if all(first.canceled or later[first.watch_id].canceled for first in created):
                        break
        except grpc.RpcError as error:
            return [Refusal(error.code().name, error.details())] * len(requests)
        finally:
            ended.set()
            outbox.put(None)
            stream.cancel()
        for first in created:
            first.MergeFrom(later[first.watch_id])
        return list(created)

"""The transport for kombu. A message for a queue is a job; a broadcast is a new value of a key, which is watched."""

# kombu has few annotations.
# mypy: disable-error-code="import-untyped,no-untyped-call,assignment", allow-subclassing-any

import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.metadata import version
from typing import Any
from urllib.parse import quote

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from kombu.utils.uuid import uuid

from .. import jobs_pb2 as wire
from .. import keys
from .. import keys_pb2 as pb
from ..client import TIMEOUT, NotDone, Unknown
from . import messages
from .link import AgentEnded, Link
from .messages import Message, queue_name
from .settings import Settings, client_of

WAITING = ("available", "scheduled", "retryable")
CANCELS_AT_A_TIME = 32

# The event loop gets its turn after this many seconds of deliveries. The pool `solo` runs a task in each.
DELIVER_FOR = 0.005

Lease = tuple[int, int]  # the job and its token; the delivery tag of its message


class Channel(virtual.Channel):
    body_encoding = None
    from_transport_options = ()

    def __init__(self, connection: "Transport", **options: Any) -> None:
        super().__init__(connection, **options)
        self._transport = connection
        self._unsettled: set[Lease] = set()
        self._tags: dict[str, str] = {}  # the queue of each consumer

    def queue_declare(self, queue: str = "", passive: bool = False, **_: Any) -> Any:
        """A queue exists once it has a job. Counting costs a call, so only a passive declaration does it."""
        size = self._transport.cluster.count(*WAITING, queue=queue_name(queue)) if passive and queue else 0
        return queue_declare_ok_t(queue or f"amq.gen-{uuid()}", size, 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        if not exchange:
            return
        kind = self.typeof(exchange).type
        if kind == "fanout" or _is_of_celery(exchange):
            self._transport.listen(queue, exchange, kind, routing_key)
            queue = routing_key = ""
        if not _is_of_celery(exchange) and not (exchange == routing_key == queue and kind == "direct"):
            self._transport.keys.call(pb.PutRequest(key=_binding(exchange, kind, routing_key, queue)))

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        key = _binding(exchange, self.typeof(exchange).type, routing_key, queue)
        self._transport.keys.call(pb.DeleteRangeRequest(key=key))

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Cancels the tasks that wait."""
        cluster = self._transport.cluster
        jobs = [job.id for job in cluster.jobs(*WAITING, queue=queue_name(queue), limit=None)]
        with ThreadPoolExecutor(CANCELS_AT_A_TIME) as threads:
            return sum(reply.state == wire.JOB_STATE_CANCELLED for reply in threads.map(cluster.cancel, jobs))

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if not self._transport.listeners.pop(queue, None) and not if_empty:
            self.queue_purge(queue)

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        transport = self._transport
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        queues = self._route(exchange, routing_key) if exchange else {routing_key}
        if not queues and "task" in message["headers"]:
            raise ValueError(f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}")
        for queue in queues:
            if exchange and not queue:
                transport.keys.call(pb.PutRequest(key=_broadcasts(exchange), value=messages.encode(message)))
            else:
                transport.cluster.call(wire.SubmitRequest(job=messages.new_job(queue, message, transport.settings)))

    def _route(self, exchange: str, routing_key: str) -> set[str]:
        """Returns the queues that get a message. The empty name stands for a broadcast."""
        if _is_of_celery(exchange):
            return {""}
        folder, queues = _bindings(exchange), set()
        for binding in self._transport.keys.call(pb.RangeRequest(**keys.below(folder))).kvs:
            kind, pattern, queue = json.loads(binding.key[len(folder) + 1 :])
            if self.matches(kind, pattern, routing_key):
                queues.add(queue)
        # Celery binds a queue so by default. That is not stored, so that most programs need no keys to send a task.
        return queues or ({routing_key} if exchange == routing_key else set())

    def matches(self, kind: str, pattern: str, routing_key: str) -> bool:
        exchange: Any = self.exchange_types[kind]
        return bool(exchange.lookup([exchange.prepare_bind("queue", "", pattern, None)], "", routing_key, None))

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any
    ) -> None:
        def deliver(raw: Message, lease: Lease | None) -> None:
            raw["properties"]["delivery_tag"] = lease
            message = self.Message(raw, channel=self)
            if lease:
                self._unsettled.add(lease)
            if no_ack:
                self.basic_ack(lease)
            callback(message)

        self._tags[consumer_tag] = queue
        self._transport.consume(queue, self, deliver)

    def basic_cancel(self, consumer_tag: str) -> None:
        if (queue := self._tags.pop(consumer_tag, None)) is not None:
            self._transport.cancel(queue)

    def basic_get(self, queue: str, *_: Any, **__: Any) -> None:
        raise NotImplementedError("Raftdeck has no basic_get; use a consumer, and raftdeck:// in place of rpc://")

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._transport.prefetch = prefetch_count
        self._transport.tell_agent()

    def basic_ack(self, delivery_tag: Lease | None, multiple: bool = False) -> None:
        self._settle(delivery_tag, "ack")

    def basic_reject(self, delivery_tag: Lease | None, requeue: bool = False) -> None:
        self._settle(delivery_tag, *(["release"] if requeue else ["discard", "the worker has rejected the message"]))

    def basic_recover(self, requeue: bool = False) -> None:
        for lease in list(self._unsettled):
            self._settle(lease, "release")

    def _settle(self, lease: Lease | None, outcome: str, error: str = "") -> None:
        if lease in self._unsettled:
            self._unsettled.discard(lease)
            self._transport.link.send("settle", lease, (outcome, error))

    def close(self) -> None:
        for tag in list(self._tags):
            self.basic_cancel(tag)
        self.basic_recover()
        super().close()


class Transport(virtual.Transport):
    Channel = Channel
    can_parse_url = True
    driver_type = driver_name = "raftdeck"
    connection_errors = recoverable_connection_errors = (NotDone, Unknown, AgentEnded)
    channel_errors = (ChannelError,)
    recoverable_channel_errors = ()
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.settings = Settings.parse(client.alt or [client.hostname or ""], client.transport_options)
        self.cluster = client_of(self.settings)
        self._connect_timeout = client.connect_timeout or TIMEOUT
        self.prefetch = 0
        # The queues that get broadcasts: the exchange, its type, the pattern, and the revision of the binding.
        self.listeners: dict[str, dict[tuple[str, str, str], int]] = {}
        self._consumers: dict[str, tuple[Channel, Callable[[Message, Lease | None], None]]] = {}
        self._claimed: dict[str, str] = {}  # the name of each queue of jobs in the cluster, and in kombu
        self._watched: set[str] = set()
        self._link: Link | None = None
        self._loop: Any = None

    @property
    def keys(self) -> keys.Keys:
        return keys.Keys(self.cluster)

    @property
    def link(self) -> Link:
        """Only a connection that consumes has an agent."""
        self._link = self._link or Link(self.settings)
        return self._link

    def driver_version(self) -> str:
        return version("raftdeck")

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri

    def establish_connection(self) -> Any:
        self.cluster.group_count(self._connect_timeout)
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        if self._link:
            if self._loop:
                with suppress(OSError, ValueError):  # The loop may be closed.
                    self._loop.remove(self._link.descriptor)
            self._link.close()
        self._link = self._loop = None
        self._watched.clear()

    def listen(self, queue: str, exchange: str, kind: str, pattern: str) -> None:
        """Lets a queue get the broadcasts from now on."""
        if (exchange, kind, pattern) not in self.listeners.get(queue, {}):
            now = self.keys.call(pb.RangeRequest(key=_broadcasts(exchange), count_only=True)).header.revision
            self.listeners.setdefault(queue, {})[exchange, kind, pattern] = now

    def consume(self, queue: str, channel: Any, deliver: Callable[[Message, Lease | None], None]) -> None:
        self._consumers[queue] = channel, deliver
        for (exchange, _, _), revision in self.listeners.get(queue, {}).items():
            if exchange not in self._watched:
                self._watched.add(exchange)
                self.link.send("watch", exchange, _broadcasts(exchange), revision)
        if queue not in self.listeners:
            self._claimed[queue_name(queue)] = queue
            self.tell_agent()

    def cancel(self, queue: str) -> None:
        self._consumers.pop(queue, None)
        if self._claimed.pop(queue_name(queue), None):
            self.tell_agent()

    def tell_agent(self) -> None:
        if self._claimed or self._link:
            self.link.send("consume", list(self._claimed), self.prefetch, self.cluster.group_count())

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._loop = loop
        loop.add_reader(self.link.descriptor, self._on_readable)

    def _on_readable(self) -> None:
        deadline = time.monotonic() + DELIVER_FOR
        while self._link and time.monotonic() < deadline and (news := self._link.receive(0)):
            self._take(*news)

    def drain_events(self, connection: Any, timeout: float | None = None, **_: Any) -> None:
        deadline = None if timeout is None else time.monotonic() + timeout
        while news := self.link.receive(deadline and deadline - time.monotonic()):
            if self._take(*news):
                return
        raise TimeoutError("timed out")

    def _take(self, kind: str, *news: Any) -> bool:
        """Returns whether a consumer has got a message."""
        if kind == "error":
            raise news[0]
        return self._take_job(*news) if kind == "job" else self._take_broadcast(*news)

    def _take_job(self, lease: Lease, queue: str, attempt: int, payload: bytes) -> bool:
        if queue not in self._claimed:
            self.link.send("settle", lease, ("release", ""))
            return False
        try:
            message = messages.decode(payload)
        except ValueError as error:
            self.link.send("settle", lease, ("discard", str(error)))
            return False
        message["properties"]["delivery_info"]["redelivered"] = attempt > 1
        self._consumers[self._claimed[queue]][1](message, lease)
        return True

    def _take_broadcast(self, exchange: str, revision: int, value: bytes) -> bool:
        is_taken = False
        for queue, (channel, deliver) in list(self._consumers.items()):
            for (source, kind, pattern), since in self.listeners.get(queue, {}).items():
                if source == exchange and since < revision:
                    try:
                        message = messages.decode(value)
                    except ValueError:
                        return False  # Someone else has written the key.
                    if channel.matches(kind, pattern, message["properties"]["delivery_info"]["routing_key"]):
                        deliver(message, None)
                        is_taken = True
                        break
        return is_taken


def _is_of_celery(exchange: str) -> bool:
    """Whether it carries remote control, its replies, or events. They are only for those who listen now."""
    return exchange == "celeryev" or exchange.endswith(".pidbox")


def _broadcasts(exchange: str) -> bytes:
    return f"celery/broadcasts/{exchange}".encode()


def _bindings(exchange: str) -> bytes:
    return f"celery/bindings/{quote(exchange, safe='')}".encode()


def _binding(exchange: str, kind: str, pattern: str, queue: str) -> bytes:
    return _bindings(exchange) + b"/" + json.dumps([kind, pattern, queue]).encode()

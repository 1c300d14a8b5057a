"""The kombu transport. Messages for queues become jobs, while bindings and broadcasts are stored as keys."""

# kombu has few annotations.
# mypy: disable-error-code="import-untyped,no-untyped-call,assignment", allow-subclassing-any

import json
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from importlib.metadata import version
from typing import Any, ClassVar
from urllib.parse import quote

from amqp.protocol import queue_declare_ok_t
from celery import canvas, current_app, signals
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from kombu.utils.uuid import uuid

from .. import clock, keys
from .. import keys_pb2 as pb
from ..caller import TIMEOUT, count_groups
from ..errors import NotDone, Unknown
from ..leases import DONE, RELEASED
from ..steps import run
from . import broadcasts, context, messages, private_names, repeats, revokes, running
from .broadcasts import Subscription
from .consumer import INTERRUPTED, Inbox, JobConsumer
from .context import Role
from .delivery import Delivery
from .messages import Message, queue_name
from .publisher import OF_CLIENT, ProducerBatch, Publisher, batched
from .settings import Settings, client_of, reportable, warn_of_ignored
from .silence import NOT_SILENT, SILENT, purge
from .store import store_of

WAITING = ("available", "scheduled", "retryable")

# Yield to the event loop after this many seconds of deliveries. With the `solo` pool, each delivery runs a task.
DELIVER_FOR = 0.005

Tag = tuple[int, int] | None  # the job and its token; a broadcast has none


class Channel(virtual.Channel):
    body_encoding = None
    from_transport_options = ()

    def __init__(self, connection: "Transport", **options: Any) -> None:
        super().__init__(connection, **options)
        self.unsettled: dict[Tag, Delivery] = {}
        self._transport = connection
        self._store = connection.store
        self._tags: dict[str, str] = {}  # the queue of each consumer

    def queue_declare(self, queue: str = "", passive: bool = False, **options: Any) -> Any:
        """Declares a queue. Queues exist implicitly, and only a passive declaration pays for counting the jobs."""
        for argument in options.get("arguments") or {}:
            if argument != "x-max-priority" or not self._transport.settings.highest_priority:
                warn_of_ignored(f"the queue argument {argument}")
        size = self._transport.cluster.count(*WAITING, queue=self._name(queue)) if passive and queue else 0
        return queue_declare_ok_t(queue or f"amq.gen-{uuid()}", size, 0)

    def prepare_queue_arguments(self, arguments: Any, **limits: Any) -> Any:
        # Ignore these two. Celery sets them for its own queues, which here end with their connection.
        given = {name: value for name, value in limits.items() if value and name not in ("expires", "message_ttl")}
        return {**arguments, **{"x-" + name.replace("_", "-"): value for name, value in given.items()}}

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        if not exchange:
            return
        kind = self.typeof(exchange).type
        is_of_celery = self._transport.is_of_celery(exchange)
        # Allow blocking: a worker binds queues at startup and for `add_consumer`, and cannot go on without them.
        with context.using("role", Role.TASK if context.role() == Role.TASK else Role.CLIENT):
            if kind == "fanout" or is_of_celery:
                self._transport.subscribe(queue, exchange).patterns.add(routing_key)
                queue = routing_key = ""
            if not is_of_celery and not (exchange == routing_key == queue and kind == "direct"):
                self._store.call(pb.PutRequest(key=self._binding(exchange, routing_key, queue)))

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", *_: Any, **__: Any) -> None:
        if subscription := self._transport.subscriptions.get(queue, {}).get(exchange):
            subscription.patterns.discard(routing_key)
        self._store.call(pb.DeleteRangeRequest(key=self._binding(exchange, routing_key, queue)))

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Cancels the waiting tasks."""
        query = f'state:{",".join(WAITING)} queue:"{self._name(queue)}"'
        client = self._transport.cluster
        cancelled = client.cancel_all(f"{query} {NOT_SILENT}").done
        cancelled += sum(purge(client, job.id) for job in client.jobs(query=f"{query} {SILENT}", limit=None))
        return cancelled + self._transport.publisher.delete_parked(self._name(queue))

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        subscriptions = self._transport.subscriptions.pop(queue, {})
        for subscription in subscriptions.values():
            subscription.stop()
        if not subscriptions and not if_empty:
            self.queue_purge(queue)

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        queues = self._route(exchange, routing_key) if exchange else {routing_key}
        if not queues and "task" in message["headers"]:
            raise ValueError(f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}")
        for queue in queues:
            if exchange and not queue:
                self._broadcast(exchange, message)
            elif not running.mute_if_cancelled():
                self._transport.publisher.publish(queue, message)

    def create_publish_batch(self, max_size: int) -> ProducerBatch:
        return ProducerBatch(self, max_size)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any
    ) -> None:
        def deliver_job(delivery: Delivery) -> None:
            callback(self._message(delivery, no_ack))

        def deliver_broadcast(exchange: str, patterns: set[str], raw: Message) -> bool:
            kind, routing_key = self.typeof(exchange).type, raw["properties"]["delivery_info"]["routing_key"]
            if is_wanted := any(self._matches(kind, pattern, routing_key) for pattern in patterns):
                callback(self.Message(raw, channel=self))
            return is_wanted

        transport = self._transport
        self._tags[consumer_tag] = queue
        for exchange, subscription in transport.subscriptions.get(queue, {}).items():
            subscription.start(transport.inbox, _prepare, partial(deliver_broadcast, exchange, subscription.patterns))
        if queue not in transport.subscriptions:
            transport.jobs.callbacks[queue] = deliver_job
            transport.inbox.add(transport.jobs.update)  # Deferred, so that the first claim covers all queues.

    def basic_cancel(self, consumer_tag: str) -> None:
        if (queue := self._tags.pop(consumer_tag, None)) is not None:
            self._transport.cancel(queue)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        delivery = self._transport.jobs.get(queue)
        return delivery and self._message(delivery, no_ack)

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._transport.set_prefetch(prefetch_count)

    def basic_ack(self, delivery_tag: Tag, multiple: bool = False) -> None:
        tags = list(self.unsettled) if multiple else [delivery_tag]
        for tag in tags[: tags.index(delivery_tag) + 1] if delivery_tag in tags else []:
            if delivery := self.unsettled.get(tag):
                delivery.acknowledge()

    def basic_reject(self, delivery_tag: Tag, requeue: bool = False) -> None:
        if delivery := self.unsettled.get(delivery_tag):
            task = delivery.message["headers"].get("task")
            is_unknown = task and context.role() == Role.LOOP and str(task) not in current_app.tasks
            delivery.reject(requeue, f"NotRegistered: this worker has no task {task!r}" if is_unknown else "")

    def basic_recover(self, requeue: bool = False) -> None:
        for delivery in list(self.unsettled.values()):
            if delivery.is_open():
                delivery.settle(INTERRUPTED if delivery.outcome else RELEASED)

    def close(self) -> None:
        if self._transport.consumes_here():
            for tag in list(self._tags):
                self.basic_cancel(tag)
            self.basic_recover()
        super().close()

    def _message(self, delivery: Delivery, no_ack: bool) -> Any:
        lease = delivery.lease
        tag = delivery.message["properties"]["delivery_tag"] = (lease.job.id, lease.job.token)
        if no_ack:
            delivery.settle(DONE)
        else:
            self.unsettled[tag] = delivery
            delivery.on_settle = partial(self.unsettled.pop, tag, None)
            if context.role() != Role.LOOP:  # Only Celery's worker reports when it starts a message.
                delivery.consumer.engine.start(lease)
        return self.Message(delivery.message, channel=self)

    def _broadcast(self, exchange: str, message: Message) -> None:
        is_event = exchange == self._transport.event_exchange
        is_control = exchange.endswith(".pidbox")
        if is_event or (is_control and exchange.startswith("reply.")):
            broadcasts.outbox.get().add(self._store, exchange, is_event, messages.encode(message))
        elif context.must_not_wait():
            context.deferred.get().add(partial(self._broadcast, exchange, message))
        else:
            broadcasts.send(self._store, exchange, messages.encode(message))
            if is_control:
                revokes.apply(self._transport.settings, self._store, message)

    def _route(self, exchange: str, routing_key: str) -> set[str]:
        """Returns the queues that receive a message. An empty name stands for a broadcast."""
        if self._transport.is_of_celery(exchange):
            return {""}
        folder, queues = self._bindings(exchange), set()
        for binding in self._store.call(pb.RangeRequest(**keys.below(folder))).kvs:
            kind, pattern, queue = json.loads(binding.key[len(folder) + 1 :])
            if self._matches(kind, pattern, routing_key):
                queues.add(queue)
        # Celery's default binding is implied and not stored, so that most programs can send tasks without keys.
        return queues or ({routing_key} if exchange == routing_key else set())

    def _matches(self, kind: str, pattern: str, routing_key: str) -> bool:
        exchange: Any = self.exchange_types[kind]
        return bool(exchange.lookup([exchange.prepare_bind("queue", "", pattern, None)], "", routing_key, None))

    def _name(self, queue: str) -> str:
        return queue_name(self._transport.settings.name, queue)

    def _bindings(self, exchange: str) -> bytes:
        return self._store.key(f"bindings/{quote(exchange, safe='')}")

    def _binding(self, exchange: str, pattern: str, queue: str) -> bytes:
        return self._bindings(exchange) + b"/" + json.dumps([self.typeof(exchange).type, pattern, queue]).encode()


class Transport(virtual.Transport):
    Channel = Channel
    can_parse_url = True
    driver_type = driver_name = "raftdeck"
    connection_errors = recoverable_connection_errors = (NotDone, Unknown)
    channel_errors = (ChannelError,)
    recoverable_channel_errors = ()
    implements = virtual.Transport.implements.extend(
        asynchronous=True, batch_publish=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    # Hooks that see every broadcast that this process receives. They run outside the consuming thread.
    before_broadcast: ClassVar[list[Callable[[Message], None]]] = []

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.settings = Settings.parse(client.alt or [client.hostname or ""], client.transport_options)
        client.transport_options = reportable(client.transport_options)
        if client.ssl:
            warn_of_ignored("broker_use_ssl; the option ca turns TLS on")
        self.cluster = client_of(self.settings)
        self.store = store_of(self.settings, TIMEOUT)
        self.publisher = Publisher(self.settings)
        self.event_exchange = current_app.conf.event_exchange
        self.subscriptions: dict[str, dict[str, Subscription]] = {}  # by queue and exchange
        self._connect_timeout = client.connect_timeout or TIMEOUT
        self._prefetch = 0
        # Only a consuming connection has these, and a child of `fork()` leaves them to its parent.
        self._pid = 0
        self._inbox: Inbox | None = None
        self._jobs: JobConsumer | None = None
        self._loop: Any = None

    @property
    def inbox(self) -> Inbox:
        if not (self._inbox and self.consumes_here()):
            self._inbox, self._jobs, self._pid = Inbox(), None, os.getpid()
        return self._inbox

    @property
    def jobs(self) -> JobConsumer:
        inbox = self.inbox
        if not self._jobs:
            self._jobs = JobConsumer(self.settings, inbox)
            self._jobs.prefetch = self._prefetch
        return self._jobs

    def consumes_here(self) -> bool:
        return self._pid == os.getpid()

    def is_of_celery(self, exchange: str) -> bool:
        """Returns whether an exchange carries remote control, its replies, or events. These are broadcast."""
        return exchange in ("celeryev", self.event_exchange) or exchange.endswith(".pidbox")

    def driver_version(self) -> str:
        return version("raftdeck")

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return uri

    def establish_connection(self) -> Any:
        if context.role() != Role.TASK:  # A task will wait for the cluster when it publishes.
            run(count_groups(self.cluster, self._connect_timeout, OF_CLIENT))
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        if self._inbox and self.consumes_here():
            if self._loop:
                with suppress(OSError, ValueError):  # The loop may be closed.
                    self._loop.remove(self._inbox.readable.fileno())
            if self._jobs:
                self._jobs.close()
            self._inbox.close()
        self._inbox = self._jobs = self._loop = None

    def subscribe(self, queue: str, exchange: str) -> Subscription:
        known = self.subscriptions.get(queue, {}).get(exchange)
        subscription = known or Subscription(self.store, exchange)
        return self.subscriptions.setdefault(queue, {}).setdefault(exchange, subscription)

    def cancel(self, queue: str) -> None:
        for subscription in self.subscriptions.get(queue, {}).values():
            subscription.stop()
        if self._jobs:
            self._jobs.cancel(queue)

    def set_prefetch(self, count: int) -> None:
        self._prefetch = count
        if self._jobs:
            self._jobs.prefetch = count
            self.inbox.add(self._jobs.update)

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._loop = loop
        loop.add_reader(self.inbox.readable.fileno(), self._on_readable)

    def drain_events(self, connection: Any, timeout: float | None = None, **_: Any) -> None:
        self.inbox.deliver_one(timeout)

    def _on_readable(self) -> None:
        deadline = clock.monotonic() + DELIVER_FOR
        while self._inbox and clock.monotonic() < deadline and (work := self._inbox.take()):
            work()


def _prepare(message: Message) -> None:
    for prepare in list(Transport.before_broadcast):
        prepare(message)


def _on_worker_init(sender: Any, **_: Any) -> None:
    # Import lazily, because that module loads much of Celery that a program which only sends tasks does not need.
    import_module(".housekeeping", __package__).install(sender.app)


signals.worker_init.connect(_on_worker_init)
signals.worker_ready.connect(private_names.report_missing)
signals.task_prerun.connect(repeats.on_task_prerun)

# Celery does not tell a transport where a group begins or ends, so we wrap the method that sends it.
canvas.group.apply_async = batched(canvas.group.apply_async)

"""The process that claims, renews and settles the jobs of a Celery worker, and watches its broadcasts.

The worker only reads and writes a socket. So claims and acks do not delay its event loop, and leases are renewed
while a task blocks that loop or holds the GIL. Each Raft group has its own threads.

Laws:
- a job is completed only if the worker has acknowledged it;
- a lease is renewed until the cluster has settled it, unless the worker is suspended or has ended.
"""

import logging
import os
import signal
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection
from typing import Any

from google.protobuf.message import Message

from .. import groups
from .. import jobs_pb2 as wire
from ..client import Client, Error, NotDone, Unknown
from ..keeper import _is_suspended
from ..keys import Keys
from ..values import process_name
from ..worker import CLAIM_WAIT, LEASES_MAX, REGISTER_EVERY, STOP_TIMEOUT, _logged
from .settings import Settings, client_of

# In seconds: the wait for more of them, to send one request.
GATHER_SLOTS = 0.005
GATHER_ACKS = 0.02

LOOK_EVERY = 0.2  # whether the worker has ended
RETRY_AFTER = 0.2

Lease = tuple[int, int]  # the job and its token

# "ack", "release" or "discard" from the worker, or "fail" after its end; and the error.
Outcome = tuple[str, str]


class Agent:
    """The methods without an underscore, apart from `run`, are the commands of the worker."""

    def __init__(self, worker: Connection, pid: int, settings: Settings) -> None:
        self._worker, self._pid = worker, pid
        self._client = client_of(settings)
        self._lease_ms = settings.lease * 1000
        self._name = f"celery-{process_name(pid)}"
        self._sending = threading.Lock()
        self._lock = threading.Lock()  # guards all that follows
        self._has_slots = threading.Condition(self._lock)
        self._queues: list[str] = []
        self._prefetch = LEASES_MAX
        self._reserved = 0  # slots of pending claims
        self._held: set[Lease] = set()  # by the worker
        self._outcomes: dict[int, dict[Lease, Outcome]] = defaultdict(dict)  # that each group is yet to record
        self._has_outcomes: dict[int, threading.Condition] = {}  # for each group that has threads
        self._count = 0  # of Raft groups
        self._groups: set[int] = set()  # of the queues
        self._is_stopping = False

    def run(self) -> None:
        left: Outcome = ("fail", "the worker has ended")
        with suppress(EOFError, OSError):
            self._send("ready")
            # A child of the worker may have the socket open, too.
            while (is_readable := self._worker.poll(LOOK_EVERY)) or os.getppid() == self._pid:
                if is_readable:
                    command, *arguments = self._worker.recv()
                    if command == "stop":
                        left = ("release", "")
                        break
                    getattr(self, command)(*arguments)
        self._stop(left)

    def consume(self, queues: list[str], prefetch: int, count: int) -> None:
        with self._lock:
            self._queues, self._prefetch, self._count = queues, prefetch or LEASES_MAX, count
            self._groups = groups.of_queues(queues, count) if queues else set()
            for group in self._groups - self._has_outcomes.keys():
                self._has_outcomes[group] = threading.Condition(self._lock)
                for work in (self._claim, self._record, self._renew, self._stay_registered):
                    self._start(partial(work, group))
            self._has_slots.notify_all()

    def settle(self, lease: Lease, outcome: Outcome) -> None:
        with self._lock:
            self._settle(lease, outcome)

    def watch(self, exchange: str, key: bytes, after: int) -> None:
        def pass_on() -> None:
            for change in Keys(self._client).watch(key, after):
                self._send("broadcast", exchange, change.mod_revision, change.value)

        self._start(pass_on)

    def _start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:
                self._send("error", error)

        threading.Thread(target=run, daemon=True).start()

    def _send(self, *news: Any) -> None:
        with self._sending, suppress(OSError):  # `run` notices the end of the worker.
            self._worker.send(news)

    def _of(self, group: int) -> Client:
        return self._client.in_group(group) if self._count > 1 else self._client

    def _free(self) -> int:
        return self._prefetch - len(self._held) - self._reserved

    def _settle(self, lease: Lease, outcome: Outcome) -> None:
        if lease in self._held:
            self._held.remove(lease)
            outcomes = self._outcomes[group := groups.of_job(lease[0], self._count)]
            outcomes[lease] = outcome
            # Only when a thread has something new to do, because waking it is much of the cost of a task.
            if len(outcomes) == 1:
                self._has_outcomes[group].notify_all()
            if self._free() in (1, (self._prefetch + 1) // 2):
                self._has_slots.notify_all()

    def _claim(self, group: int) -> None:
        empty_at = 0
        while not self._is_stopping:
            with self._lock:
                self._has_slots.wait_for(lambda: group in self._groups and self._free() > 0)
                self._has_slots.wait_for(lambda: 2 * self._free() >= self._prefetch, GATHER_SLOTS)
                queues, sharers = self._queues, len(self._groups)
            request = wire.ClaimRequest(worker=self._name, queues=queues, handlers=["*"], lease_ms=self._lease_ms)
            request.max_jobs, request.wait_ms = 1, round(CLAIM_WAIT * 1000)
            with _logged("claim tasks", raise_refusal=True):
                if sharers > 1:  # It holds no slots while it waits, because other groups may have jobs.
                    awaiting = wire.AwaitJobsRequest(claim=request, after_index=empty_at)
                    if empty_at and not self._of(group).call(awaiting).available:
                        continue
                    request.wait_ms = 0
                empty_at = self._take(group, request, -(-self._prefetch // max(sharers, 1)))

    def _take(self, group: int, request: wire.ClaimRequest, most: int) -> int:
        """Claims jobs for the free slots, and passes them on. If there are none, returns the index of the claim."""
        with self._lock:
            slots = min(self._free(), most, LEASES_MAX)
            if slots < 1 or self._is_stopping or group not in self._groups:
                return 0
            self._reserved += slots
        request.max_jobs, reply = slots, wire.ClaimReply()
        try:
            reply = self._of(group).call(request)
        finally:
            with self._lock:
                self._reserved -= slots
                self._held.update((job.id, job.token) for job in reply.jobs)
                self._has_slots.notify_all()
        for job in reply.jobs:
            self._send("job", (job.id, job.token), job.queue, job.attempt, job.payload)
        return 0 if reply.jobs else reply.index

    def _record(self, group: int) -> None:
        outcomes, changed = self._outcomes[group], self._has_outcomes[group]
        while True:
            with changed:
                changed.wait_for(lambda: outcomes)
            time.sleep(GATHER_ACKS)
            with changed:
                batch = list(outcomes.items())[:LEASES_MAX]
            try:
                for leases, request in _requests(batch):
                    for (job, _), settled in zip(leases, self._of(group).call(request).settled, strict=True):
                        if settled.refused:
                            logging.warning("cannot settle job %d, which may run again: %s", job, settled.refused)
                    with changed:
                        for lease in leases:
                            del outcomes[lease]
                        changed.notify_all()
            except (NotDone, Unknown) as error:
                logging.warning("cannot settle tasks yet: %s", error)
                time.sleep(RETRY_AFTER)

    def _renew(self, group: int) -> None:
        while True:
            time.sleep(self._lease_ms / 4000)
            with self._lock:
                own = [lease for lease in self._held if groups.of_job(lease[0], self._count) == group]
                leases = [wire.LeaseRef(job=job, token=token) for job, token in (*own, *self._outcomes[group])]
            if leases and not _is_suspended(self._pid):
                for start in range(0, len(leases), LEASES_MAX):
                    part = wire.HeartbeatLeasesRequest(leases=leases[start:][:LEASES_MAX], lease_ms=self._lease_ms)
                    with _logged("renew leases"):
                        self._of(group).call(part, self._lease_ms / 2000)

    def _registration(self, stopping: bool = False) -> wire.RegisterRequest:
        """It must name a handler, although this worker claims all."""
        return wire.RegisterRequest(worker=self._name, handlers=["celery"], stopping=stopping)

    def _stay_registered(self, group: int) -> None:
        while not self._is_stopping:
            pause = RETRY_AFTER
            with _logged("register", raise_refusal=True):
                self._of(group).call(self._registration(), STOP_TIMEOUT)
                pause = REGISTER_EVERY
            time.sleep(pause)

    def _stop(self, left: Outcome) -> None:
        """Ends the claims, and settles what the worker has left. What that does not reach in time expires."""
        self._is_stopping, deadline = True, time.monotonic() + STOP_TIMEOUT
        for group in self._has_outcomes:
            with suppress(Error):
                self._of(group).call(self._registration(stopping=True), CLAIM_WAIT)
        with self._lock:
            self._has_slots.wait_for(lambda: not self._reserved, 2 * CLAIM_WAIT)
            for lease in list(self._held):
                self._settle(lease, left)
            for group, changed in self._has_outcomes.items():
                while self._outcomes[group] and changed.wait(max(deadline - time.monotonic(), 2 * GATHER_ACKS)):
                    pass


def _requests(batch: list[tuple[Lease, Outcome]]) -> Iterator[tuple[list[Lease], Message]]:
    alike = defaultdict(list)
    for lease, outcome in batch:
        alike[outcome].append(lease)
    for (kind, error), leases in alike.items():
        refs = [wire.LeaseRef(job=job, token=token) for job, token in leases]
        if kind == "ack":
            yield leases, wire.AckRequest(acks=[wire.Ack(lease=ref) for ref in refs])
        elif kind == "release":
            yield leases, wire.ReleaseRequest(leases=refs)
        else:
            failures = [wire.Failure(lease=ref, error=error, non_retryable=kind == "discard") for ref in refs]
            yield leases, wire.FailRequest(failures=failures)


def main() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # A service manager sends it to all, and tasks may still finish.
    logging.basicConfig(format="[%(asctime)s: %(levelname)s/raftdeck] %(message)s")
    worker = Connection(0)
    Agent(worker, *worker.recv()).run()
    sys.stderr.flush()
    os._exit(0)  # Other threads still wait for the cluster.

"""The lease engine registers a worker, and claims, renews and settles its jobs. `Worker` and Celery both use it.

Each of these activities has its own thread per Raft group, so that a slow call or a group without a quorum delays
nothing else.

Invariants:
- A job is completed only with the outcome that its holder reported.
- A started job with `max_attempts=1` is not released, unless its handler snoozes it.
- A lease is renewed until the cluster has recorded or refused its outcome.
- A job that has timed out keeps its lease until its handler or its process has ended.
- `start`, `free_slot` and `settle` never block on the cluster.
"""

import math
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

from . import clock, groups, leases
from . import jobs_pb2 as wire
from .client import Client
from .codes import StatusCode as Code
from .errors import Error, Refused
from .isolation import Isolation
from .keeper import IfStuck, Keeper
from .leases import LEASES_MAX, RELEASED, End, Lease, Outcome, Phase, logged, logger
from .steps import time_left

# All times are in seconds.
REGISTER_EVERY = 30.0
REGISTERED_FOR = 60.0  # A registration lasts two minutes, which must also cover the wait of a claim.
LABELS_EVERY = 1.0  # how often to check for changed labels or handlers, which trigger an early registration
AWAIT_MAX = 10.0  # how long to wait for a job without claiming
CLAIM_WAIT = 1.0  # Kept short, because a stopping worker waits for its last claim.
STOP_TIMEOUT = 4.0  # the timeout for calls that can delay the worker's shutdown
RETRY_AFTER = 0.5
KEEPER_RESTART_AFTER = 5.0


class Order(Enum):
    """How a worker chooses the queue for its next job."""

    OLDEST = auto()
    IN_TURN = auto()
    AS_LISTED = auto()


@dataclass(frozen=True)
class Profile:
    """Describes the worker that an engine serves. The engine's threads call the functions."""

    name: str
    handlers: Callable[[], list[str]]
    lease: float
    deliver: Callable[[list[Lease]], None]
    on_error: Callable[[Exception], None]  # called on a fatal error
    labels: Callable[[], list[wire.Label]] = list
    tasks: Callable[[], list[wire.Task]] | None = None
    on_registered: Callable[[], None] | None = None  # called once, when every group has accepted the worker
    reports_timeouts: bool = False
    takes_any_handler: bool = False
    order: Order = Order.OLDEST
    batch_delay: float = 0.0  # how long an outcome or a free slot waits to be batched with others
    spare_attempts: int = 0  # the number of final attempts that do not run the job
    isolate: bool = False  # An expired lease counts as a crash.
    interrupted: Outcome = RELEASED  # the outcome of a job that is still running when the engine closes
    if_stuck: IfStuck = IfStuck()


class Engine:
    def __init__(self, client: Client, profile: Profile) -> None:
        self._client = client._for_leases()
        self._profile = profile
        self._count = self._client.group_count()
        self._stopping = threading.Event()  # Once set, no more jobs are claimed.
        self._closed = threading.Event()
        self._is_accepted = False  # whether the cluster has ever accepted our registration
        self._registrations: dict[int, threading.Thread] = {}
        self._lock = threading.RLock()  # guards all that follows
        self._slots_changed = threading.Condition(self._lock)
        self._has_outcomes: dict[int, threading.Condition] = {}  # for each group that has threads
        self._queues: list[str] | None = None
        self._generation = 0  # Incremented when the queues change, which ends the old claim threads.
        self._registered: dict[int, tuple[list[str], float]] = {}  # by group: which handlers, and until when
        self._slots = 0
        self._claiming = 0  # the slots held by claims in flight
        self._turns: deque[object] = deque()  # the threads waiting for slots, in order
        self._held: set[Lease] = set()
        self._occupying: set[Lease] = set()  # the held leases that occupy a slot
        self._isolation = Isolation(profile.isolate, profile.spare_attempts)
        self._outcomes: dict[int, dict[Lease, Outcome]] = defaultdict(dict)  # not yet recorded, by group
        self._starts: dict[int, dict[Lease, float]] = defaultdict(dict)  # likewise, with each start time
        self._keeper: Keeper | None = None
        self._keeper_started_at = 0.0
        self._start_keeper()
        if self._keeper:
            self._keeper.wait_until_started()
        self._spawn(self._watch_deadlines)

    def consume(self, queues: Sequence[str] | None, slots: int) -> None:
        """Starts claiming jobs from these queues. An empty list means all queues, and `None` means none."""
        with self._lock:
            self._slots = slots
            self._slots_changed.notify_all()
            wanted = None if queues is None else list(queues)
            if wanted == self._queues:
                return
            self._queues = wanted
            self._generation += 1
            if wanted is None:
                return
            own = groups.of_queues(wanted, self._count)
            for group in own:
                self._spawn(partial(self._claim_forever, group, wanted, self._generation, len(own) > 1))
            # Register with every relevant group, since a group only accepts jobs for handlers that it knows.
            for group in own if self._profile.takes_any_handler else groups.of_queues([], self._count):
                if group not in self._registrations:
                    self._registrations[group] = self._spawn(partial(self._stay_registered, group))

    def claim_one(self, queue: str, wait: float) -> Lease | None:
        """Claims a job in the calling thread."""
        for group in groups.of_queues([queue], self._count):
            for lease in self._claim(group, self._claim_request([queue], 1, wait))[0]:
                return lease
        return None

    def start(self, lease: Lease, only_once: bool = False) -> None:
        """Marks a job as started. With `only_once`, the start is also recorded in the cluster as `STARTED_STEP`."""
        with self._lock:
            phase = Phase.STARTED_ONCE if only_once else Phase.STARTED
            if lease.phase < phase:
                if self._profile.reports_timeouts and lease.job.timeout_ms:
                    lease.times_out_at = clock.monotonic() + lease.job.timeout_ms / 1000
                self._advance([lease], phase)
                if only_once:
                    self._wake_recorder(lease.group)
                    self._starts[lease.group][lease] = clock.monotonic()

    def free_slot(self, lease: Lease) -> None:
        with self._lock:
            self._occupying.discard(lease)
            # Waking a thread is a large part of a job's cost, so only do it when the thread can make progress.
            if self._free() in (1, self._half()):
                self._slots_changed.notify_all()

    def settle(self, lease: Lease, outcome: Outcome) -> None:
        """Queues a job's outcome for the cluster. Only a lease's first outcome counts."""
        with self._lock:
            if lease.phase < Phase.ENDED:
                if lease.would_start_twice_after(outcome):
                    cause = lease.stop_reason or "its handler gave up"
                    error = f"interrupted because {cause}; not started again because max_attempts is 1"
                    logger.warning("job %d failed: %s", lease.job.id, error)
                    outcome = Outcome(End.FAIL, error=error)
                self._advance([lease], lease.phase_after(outcome))
                lease.on_stop = None
                self._wake_recorder(lease.group)
                self._outcomes[lease.group][lease] = outcome
                self._starts[lease.group].pop(lease, None)
                self.free_slot(lease)

    def flush(self, timeout: float = STOP_TIMEOUT) -> None:
        """Waits until the cluster has recorded the outcomes."""
        deadline = clock.monotonic() + timeout
        with self._lock:
            for group, changed in list(self._has_outcomes.items()):
                while self._outcomes[group] and time_left(deadline):
                    changed.wait(time_left(deadline))

    def stop_claims(self) -> None:
        """Stops claiming, and waits for the claims in flight."""
        with self._lock:
            if self._stopping.is_set():
                return
            self._stopping.set()
            self._slots_changed.notify_all()
        for thread in self._registrations.values():
            thread.join()
        with self._lock:
            self._slots_changed.wait_for(lambda: not self._claiming, STOP_TIMEOUT)

    def close(self) -> None:
        """Returns the remaining jobs to their queues. If the cluster does not answer in time, their leases expire."""
        self.stop_claims()
        cut_short = []
        overdue = []
        for lease in self._leases():
            if lease.runs_past_timeout():
                overdue.append(lease)
            elif lease.phase == Phase.STARTED_ONCE:
                lease.is_lost = True
                cut_short.append(lease)
            elif lease.phase < Phase.ENDED:
                lease.stop("the worker stopped")
                self.settle(lease, self._profile.interrupted if lease.phase == Phase.STARTED else RELEASED)
        self.flush()
        if overdue:
            self._spawn(partial(self._close_after, overdue))
            return
        with self._lock:
            self._closed.set()
            keeper, self._keeper = self._keeper, None
            for changed in self._has_outcomes.values():
                changed.notify_all()
        leases.abandon(self._client, cut_short, STOP_TIMEOUT, has_crashed=False)
        if keeper:
            keeper.close()

    def _close_after(self, overdue: list[Lease]) -> None:
        """Waits for the handlers that have timed out. If the process exits first, the keeper fails their jobs."""
        while any(lease.runs_past_timeout() for lease in overdue):
            time.sleep(RETRY_AFTER)
        self.close()

    def is_closed(self) -> bool:
        return self._closed.is_set()

    # Claims.

    def _claim_forever(self, group: int, queues: list[str], generation: int, shares_slots: bool) -> None:
        def is_current() -> bool:
            return generation == self._generation and not self._stopping.is_set()

        lists = [queues]
        if self._profile.order == Order.AS_LISTED:
            lists = [[queue] for queue in queues if group in groups.of_queues([queue], self._count)]
        # A long poll would hold slots that other groups or lists may need, so wait for a job without claiming.
        waits_apart = shares_slots or len(lists) > 1
        empty_at: int | None = 0  # the index of the last claim, if it got nothing
        while is_current():
            with self._retried("claim jobs"):
                if not self._wait_until_declared(group):
                    continue
                if waits_apart and empty_at is not None:
                    claim = self._claim_request(queues, 1, AWAIT_MAX)
                    awaiting = wire.AwaitJobsRequest(claim=claim, after_index=empty_at)
                    empty_at = 0
                    if not self._of(group).call(awaiting, 2 * AWAIT_MAX).available:
                        continue
                empty_at = 0
                with self._reserve(group, shares_slots, is_current) as slots:
                    if slots:
                        empty_at = self._claim_first(group, lists, slots, 0 if waits_apart else CLAIM_WAIT)

    def _wait_until_declared(self, group: int) -> bool:
        """Waits briefly until a group knows our tasks. Until then, it would give us their jobs from every queue."""

        def is_declared() -> bool:
            handlers, until = self._registered.get(group, ([], 0.0))
            return clock.monotonic() < until and handlers == self._profile.handlers()

        if not self._profile.tasks or is_declared():
            return True
        with self._lock:
            self._slots_changed.wait_for(lambda: is_declared() or self._stopping.is_set(), RETRY_AFTER)
        return False

    def _claim_first(self, group: int, lists: list[list[str]], slots: int, wait: float) -> int | None:
        """Delivers jobs from the first list of queues that has any. If none does, returns the first claim's index."""
        indexes = []
        for queues in lists:
            claimed, index = self._claim(group, self._claim_request(queues, slots, wait))
            if claimed:
                self._profile.deliver(claimed)
                return None
            indexes.append(index)
        return indexes[0]

    def _claim_request(self, queues: list[str], slots: int, wait: float) -> wire.ClaimRequest:
        return wire.ClaimRequest(
            worker=self._profile.name,
            queues=queues,
            handlers=["*"] if self._profile.takes_any_handler else self._profile.handlers(),
            max_jobs=slots,
            lease_ms=round(self._profile.lease * 1000),
            wait_ms=round(wait * 1000),
            round_robin=self._profile.order == Order.IN_TURN and len(queues) != 1,
            reports_timeouts=self._profile.reports_timeouts,
        )

    def _claim(self, group: int, request: wire.ClaimRequest) -> tuple[list[Lease], int]:
        length = self._profile.lease
        sent_at = clock.monotonic()
        reply = self._of(group).call(request)
        claimed = [Lease(job, self._count, sent_at + length) for job in reply.jobs]
        with self._lock:
            if not claimed or self._closed.is_set():  # If we are closed, let the leases expire.
                return [], reply.index
            self._advance(claimed, Phase.RESERVED)
        if clock.monotonic() - sent_at > length / 2:
            leases.renew(self._client, claimed, length, length / 2)
        with self._lock:
            if group not in self._has_outcomes:
                self._has_outcomes[group] = threading.Condition(self._lock)
                self._spawn(partial(self._record_forever, group))
                self._spawn(partial(self._renew_forever, group))
            return [lease for lease in claimed if self._admit(lease)], reply.index

    def _admit(self, lease: Lease) -> bool:
        self._held.add(lease)
        if postponed := self._isolation.admit(lease):
            self.settle(lease, postponed)
        else:
            self._occupying.add(lease)
        return not postponed

    @contextmanager
    def _reserve(self, group: int, shares_slots: bool, is_current: Callable[[], bool]) -> Iterator[int]:
        """Waits for free slots, and holds them for a claim. Groups are served in turn."""
        changed = self._slots_changed
        turn = object()
        with self._lock:
            while len(self._outcomes[group]) >= LEASES_MAX and is_current():  # Do not let outcomes pile up.
                self._has_outcomes[group].wait(RETRY_AFTER)
            self._turns.append(turn)
            changed.wait_for(lambda: (self._turns[0] is turn and self._free() > 0) or not is_current())
            if self._profile.batch_delay:
                changed.wait_for(lambda: self._free() >= self._half(), self._profile.batch_delay)
            self._turns.remove(turn)
            limit = min(self._half() if shares_slots else self._slots, LEASES_MAX)
            slots = max(min(self._free(), limit), 0) if is_current() else 0
            self._claiming += slots
            changed.notify_all()
        try:
            yield slots
        finally:
            with self._lock:
                self._claiming -= slots
                changed.notify_all()

    def _free(self) -> int:
        return self._slots - len(self._occupying) - self._claiming

    def _half(self) -> int:
        return (self._slots + 1) // 2

    # Outcomes and renewals.

    def _wake_recorder(self, group: int) -> None:
        if not (self._outcomes[group] or self._starts[group]):
            self._has_outcomes[group].notify_all()

    def _record_forever(self, group: int) -> None:
        outcomes, starts, changed = self._outcomes[group], self._starts[group], self._has_outcomes[group]
        delay = self._profile.batch_delay
        while not self._closed.is_set():
            with self._lock:
                changed.wait_for(lambda: outcomes or starts or self._closed.is_set())
            if delay:
                time.sleep(delay)
            with self._lock:
                pending = dict(outcomes)
                # Skip recent starts: if the job is short, its outcome makes the start record unnecessary.
                started = [lease for lease, at in starts.items() if clock.monotonic() - at >= delay]
            with self._retried("settle jobs"):
                for batch in leases.settle(self._client, pending):
                    with self._lock:
                        for lease in batch:
                            del outcomes[lease]
                            self._isolation.forget(lease)
                        self._held.difference_update(batch)
                        self._advance(batch, Phase.GONE)
                        changed.notify_all()
                leases.record_starts(self._client, started)
                with self._lock:
                    for lease in started:
                        starts.pop(lease, None)

    def _renew_forever(self, group: int) -> None:
        length = self._profile.lease
        renewed_at = clock.monotonic()
        while not self._closed.wait(time_left(renewed_at + length / 4)):
            renewed_at = clock.monotonic()
            own = [lease for lease in self._leases() if lease.group == group and not lease.is_lost]
            leases.renew(self._client, own, length, length / 2)

    def _watch_deadlines(self) -> None:
        """Stops jobs whose leases could not be renewed in time, because another worker may now get them."""
        length = self._profile.lease
        looked_at = clock.monotonic()
        trusted_until = 0.0
        while not self._closed.wait(min(length / 20, 1)):
            now = clock.monotonic()
            if self._keeper and now - looked_at > length / 4:
                # A job held the GIL. Wait for the next renewal to show whether the keeper kept the leases alive.
                trusted_until = now + length / 2
            looked_at = now
            self._tend_keeper()
            for lease in self._leases():
                if now >= max(lease.valid_until, trusted_until) and not lease.stop_reason:
                    lease.stop("the lease was not renewed in time")

    # The keeper.

    def _advance(self, changed: list[Lease], phase: Phase) -> None:
        for lease in changed:
            lease.phase = phase
        if self._keeper:
            self._keeper.tell(changed)

    def _start_keeper(self) -> None:
        self._keeper_started_at = clock.monotonic()
        try:
            self._keeper = Keeper(self._client, self._profile.lease, self._profile.if_stuck)
            self._keeper.tell(self._held)
        except OSError as cause:
            self._keeper_started_at = math.inf
            logger.warning("a job that holds the GIL for %g s will lose its lease: %s", self._profile.lease, cause)

    def _tend_keeper(self) -> None:
        with self._lock:
            if self._keeper and self._keeper.runs():
                self._keeper.tell([])
            elif self._keeper:
                logger.warning("the process that keeps the leases has ended; it is started again")
                self._keeper.close()
                self._keeper = None
            elif clock.monotonic() - self._keeper_started_at > KEEPER_RESTART_AFTER and not self._stopping.is_set():
                self._start_keeper()

    # Registration and threads.

    def _stay_registered(self, group: int) -> None:
        def current() -> wire.RegisterRequest:
            profile = self._profile
            return wire.RegisterRequest(worker=profile.name, handlers=profile.handlers(), labels=profile.labels())

        shown = None
        due = 0.0
        while not self._stopping.is_set():
            if current() == shown and clock.monotonic() < due:
                self._stopping.wait(LABELS_EVERY)
                continue
            with self._retried("register"):
                sent_at, request = clock.monotonic(), current()
                self._register(group, request)
                shown, due = request, clock.monotonic() + REGISTER_EVERY
                self._note_registration(group, list(request.handlers), sent_at)
        with logged("register"):
            request = current()
            request.stopping = True
            self._of(group).call(request, STOP_TIMEOUT)

    def _register(self, group: int, request: wire.RegisterRequest) -> None:
        tasks = self._profile.tasks() if self._profile.tasks else []
        with_tasks = wire.RegisterRequest(tasks=[task for task in tasks if task.job.handler in request.handlers])
        with_tasks.MergeFrom(request)
        self._of(group).call(with_tasks, STOP_TIMEOUT)

    def _note_registration(self, group: int, handlers: list[str], sent_at: float) -> None:
        with self._lock:
            self._is_accepted = True
            is_last_group = group not in self._registered and len(self._registered) + 1 == len(self._registrations)
            self._registered[group] = (handlers, sent_at + REGISTERED_FOR)
            self._slots_changed.notify_all()
        if is_last_group and self._profile.on_registered:
            self._profile.on_registered()

    @contextmanager
    def _retried(self, action: str) -> Iterator[None]:
        """Logs a transient error, and pauses before the caller retries."""
        try:
            yield
        except Error as error:
            if isinstance(error, Refused) and error.code != Code.RESOURCE_EXHAUSTED:
                awaits_token = error.code == Code.UNAUTHENTICATED and self._is_accepted and self._client._token.file
                if not awaits_token:
                    raise
            logger.warning("cannot %s: %s", action, error)
            self._closed.wait(RETRY_AFTER)

    def _spawn(self, work: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                work()
            except Exception as error:
                self._profile.on_error(error)

        thread = threading.Thread(target=run, name="raftdeck", daemon=True)
        thread.start()
        return thread

    def _of(self, group: int) -> Client:
        return self._client.in_group(group) if self._count > 1 else self._client

    def _leases(self) -> list[Lease]:
        with self._lock:
            return list(self._held)

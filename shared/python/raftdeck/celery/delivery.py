"""A message and its job's lease. kombu's ack or reject settles the job, but not while the task is still running."""

# mypy: disable-error-code="import-untyped"

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from celery.worker import state

from .. import clock
from ..leases import DONE, End, Lease, Outcome, Phase
from . import context, messages
from .messages import Message

if TYPE_CHECKING:
    from .consumer import JobConsumer

# The worker has already told Celery about the revocation. `housekeeping` recognises such jobs by this error.
REVOKED = Outcome(End.CANCEL, error="revoked in Celery")
SKIPPED = Outcome(End.CANCEL, error=f"{REVOKED.error} before its start")  # An earlier run may still be going.


class Delivery:
    def __init__(self, message: Message, lease: Lease, consumer: "JobConsumer") -> None:
        self.message = message
        self.lease = lease
        self.consumer = consumer
        self.on_settle: Callable[[], object] = lambda: None
        self.has_started_before = False
        self.started_at = 0.0  # When that earlier run started. Older results belong to another job with this task id.
        self.is_held = False  # The task is running, or the worker is handling its end.
        self.outcome: Outcome | None = None  # the task's outcome, once the worker has reported it
        self.unsent: Outcome | None = None  # set if a follow-up task could not be sent
        self._is_answered = False
        self._rejection: Outcome | None = None

    @property
    def max_attempts(self) -> int:
        sent = self.message["properties"].get(messages.RECEIVED, {})
        return int(sent.get("max_attempts", self.lease.job.max_attempts))

    @property
    def is_last_attempt(self) -> bool:
        return self.lease.job.attempt >= self.max_attempts

    def acknowledge(self) -> None:
        if not self._is_answered:
            self._is_answered = True
            self.consumer.engine.free_slot(self.lease)
            self._settle_if_over()

    def reject(self, requeue: bool, error: str = "") -> None:
        if self._is_answered:
            return
        error = error or (self.outcome.error if self.outcome else "") or "the worker has rejected the message"
        if requeue and not self.is_last_attempt:
            self.consumer.requeued_at = clock.monotonic()
            self._rejection = Outcome(End.FAIL, error=error, delay_ms=0)
        else:
            self._rejection = Outcome(End.DISCARD, error=error)
        self.acknowledge()

    def is_open(self) -> bool:
        """Returns whether the message has been neither started nor acked or rejected."""
        return not (self.is_held or self._is_answered)

    def end_hold(self) -> None:
        self.is_held = False
        self._settle_if_over()

    def settle(self, outcome: Outcome) -> None:
        lease = self.lease
        if lease.phase >= Phase.ENDED:
            return
        self.on_settle()
        defer = context.deferred.get().add
        if outcome == DONE and "stored_body" in self.message:
            lease.on_settled = partial(defer, partial(self.consumer.publisher.delete_body, self.message))
        if lease.phase == Phase.STARTED_ONCE:
            report = partial(defer, partial(self.consumer.late_outcomes.report, lease, outcome))
            if lease.is_lost:
                report()
            else:
                lease.on_refused = report
        self.consumer.engine.settle(lease, outcome)

    def _settle_if_over(self) -> None:
        if self._is_answered and not self.is_held:
            context.deferred.get().after_all(lambda: self.settle(self._final_outcome()))

    def _final_outcome(self) -> Outcome:
        if outcome := self.unsent or self._rejection or self.outcome:
            return outcome
        return SKIPPED if str(self.message["headers"].get("id")) in state.revoked else DONE

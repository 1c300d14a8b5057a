"""The jobs that a client returns: their states have names, and a missing result cannot be read as an empty one."""

from enum import Enum
from typing import TYPE_CHECKING, Any, overload

from . import jobs_pb2 as wire
from .errors import NoResult


class JobState(str, Enum):
    """The state of a job. It is its name, such as `"completed"`, and also equals its number in `wire`."""

    UNSPECIFIED = "unspecified"
    SCHEDULED = "scheduled"
    AVAILABLE = "available"
    RUNNING = "running"
    RETRYABLE = "retryable"
    COMPLETED = "completed"
    CANCELLED = "cancelled"
    DISCARDED = "discarded"
    BLOCKED = "blocked"
    SUSPENDED = "suspended"

    @classmethod
    def _missing_(cls, value: object) -> "JobState | None":
        return _BY_NUMBER.get(value) if isinstance(value, int) else None

    def __index__(self) -> int:
        return wire.JobState.Value(f"JOB_STATE_{self.name}")

    def __eq__(self, other: object) -> bool:
        return _BY_NUMBER.get(other) is self if isinstance(other, int) else str.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return str.__hash__(self)

    def __str__(self) -> str:
        return self.name.lower()

    def __format__(self, specification: str) -> str:
        return format(str(self), specification)

    def __repr__(self) -> str:
        return str(self)


_BY_NUMBER = {state.__index__(): state for state in JobState}

if TYPE_CHECKING:

    class StoredJob(wire.Job):
        state: JobState  # type: ignore[assignment]

    class Submitted(wire.Submitted):
        state: JobState  # type: ignore[assignment]

else:
    StoredJob, Submitted = wire.Job, wire.Submitted


@overload
def readable(job: wire.Job) -> StoredJob: ...


@overload
def readable(job: wire.Submitted) -> Submitted: ...


def readable(job: wire.Job | wire.Submitted) -> Any:
    """Returns the job with a `JobState`. If it has completed without a result, reading `result` raises `NoResult`."""
    return _Readable(job)


class _Readable:
    """Stands in for a message, since protobuf allows no subclasses."""

    _job: Any

    def __init__(self, job: wire.Job | wire.Submitted) -> None:
        vars(self)["_job"] = job

    @property
    def state(self) -> JobState:
        return JobState(self._job.state)

    @property
    def result(self) -> bytes:
        result: bytes = self._job.result
        if self._job.state == wire.JOB_STATE_COMPLETED and self._job.error:
            raise NoResult(f"job {self._job.id} completed with {self._job.error.splitlines()[0]}")
        return result

    @property  # type: ignore[misc]
    def __class__(self) -> type[Any]:
        return type(self._job)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._job, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._job, name, value)

    def __eq__(self, other: object) -> bool:
        return bool(self._job == (other._job if type(other) is _Readable else other))

    def __reduce_ex__(self, _: object) -> tuple[Any, ...]:
        return readable, (self._job,)

    def __repr__(self) -> str:
        job = self._job
        parts = [f"job {job.id} {self.state}"]
        if isinstance(job, wire.Job):
            granted = max(job.max_attempts, job.attempt)  # `retry` grants an attempt beyond the maximum.
            parts += [f"handler {job.handler}", f"queue {job.queue}", f"attempt {job.attempt} of {granted}"]
            parts += job.error.splitlines()[:1]
        return f"<{', '.join(parts)}>"

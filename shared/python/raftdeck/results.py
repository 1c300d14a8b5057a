"""Keeps a missing result from being read as an empty one."""

from typing import Any, cast

from . import jobs_pb2 as wire
from .errors import NoResult


def guarded(job: wire.Job) -> wire.Job:
    """Returns the job. If it has completed without a result, reading `result` raises `NoResult`."""
    if job.state == wire.JOB_STATE_COMPLETED and job.error:
        return cast(wire.Job, _WithoutResult(job))
    return job


class _WithoutResult:
    """Stands in for a message, since protobuf allows no subclasses."""

    def __init__(self, job: wire.Job) -> None:
        self._job = job

    @property
    def result(self) -> bytes:
        raise NoResult(f"job {self._job.id} completed with {self._job.error.splitlines()[0]}")

    @property  # type: ignore[misc]
    def __class__(self) -> type[wire.Job]:  # type: ignore[override]
        return wire.Job

    def __getattr__(self, name: str) -> Any:
        return getattr(self._job, name)

    def __eq__(self, other: object) -> bool:
        return self._job == (other._job if type(other) is _WithoutResult else other)

    def __reduce_ex__(self, _: object) -> tuple[Any, ...]:
        return guarded, (self._job,)

    def __repr__(self) -> str:
        return repr(self._job)

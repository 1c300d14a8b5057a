"""Follows a cancelled job back to the failure that its cancellation began with."""

from .client import Client
from .errors import Error
from .results import JobState, StoredJob
from .steps import Steps, steps_of

FAILED = (JobState.DISCARDED, JobState.CANCELLED)


def first_failure(client: Client, job: StoredJob) -> Steps[StoredJob]:
    """Returns the earliest failed job that can still be read. That is `job` itself unless a parent has failed."""
    while parent := (yield from _failed_parent(client, job)):
        job = parent
    return job


def _failed_parent(client: Client, job: StoredJob) -> Steps[StoredJob | None]:
    kind, _, name = job.cancelled_by.partition(" ")
    try:
        if kind == "batch":
            # Only a job that came before this one can have cancelled it.
            batch = name.partition(" ")[0]
            members = steps_of(Client.jobs)(client, *FAILED, queue=job.queue, batch=batch, before=job.id)
            failed: list[StoredJob] = yield from members
            if not failed:
                return None
            name = str(min(failed, key=lambda member: (member.state != JobState.DISCARDED, member.finished_at_ms)).id)
        elif kind != "job":
            return None
        parent: StoredJob = yield from steps_of(Client.get)(client, int(name))
    except Error:  # The parent was deleted, or is in a queue that we may not read.
        return None
    return parent if parent.state in FAILED else None

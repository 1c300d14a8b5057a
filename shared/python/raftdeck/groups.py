"""Which Raft groups a request concerns, as in `shared/src/groups`. `count` is the number of all groups."""

import random
import re
import zlib
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from . import jobs_pb2 as wire

SLOTS = 4096
IDS_PER_GROUP = 10**14


def of_job(job_id: int, count: int) -> int:
    return group if 1 < (group := job_id // IDS_PER_GROUP) <= count else 1


def of_queues(queues: Sequence[str], count: int) -> set[int]:
    """No queue, or an empty name, stands for all queues."""
    if count == 1 or not any(queues):
        return set(range(min(2, count), count + 1))
    return {group for queue in queues for group in _partitions(queue, count)}


def of_request(request: Any, count: int) -> set[int]:
    match request:
        case wire.SubmitRequest() | wire.SubmitBulkRequest():
            jobs = [request.job] if isinstance(request, wire.SubmitRequest) else request.jobs
            common = of_queues([], count).intersection(*(of_new_job(job, count) for job in jobs))
            return {random.choice(list(common) or [1])}  # If there is none, the node says why.
        case wire.SetScheduleRequest():
            return {_partitions(request.schedule.job.queue, count)[0]}
        case wire.ClaimRequest():
            return of_queues(request.queues, count)
        case wire.SetLimitsRequest():
            return of_queues([request.limits.queue], count)
        case wire.HeartbeatLeasesRequest(leases=leases) | wire.ReleaseRequest(leases=leases):
            ids = [lease.job for lease in leases]
        case wire.AckRequest():
            ids = [ack.lease.job for ack in request.acks]
        case wire.FailRequest():
            ids = [failure.lease.job for failure in request.failures]
        case wire.ReportRequest():
            ids = [request.lease.job]
        case _:
            ids = [request.id] if hasattr(request, "id") else getattr(request, "ids", [])
    return {of_job(job_id, count) for job_id in ids} or of_queues([getattr(request, "queue", "")], count)


def may_move(request: Any) -> bool:
    """Returns whether a declaration could put a new job into another group, by giving it a queue or a key."""
    match request:
        case wire.SubmitRequest(job=job) | wire.SetScheduleRequest(schedule=wire.Schedule(job=job)):
            jobs = [job]
        case wire.SubmitBulkRequest():
            jobs = list(request.jobs)
        case _:
            jobs = []
    return any(not job.queue or "@" in job.queue for job in jobs)


def of_new_job(job: wire.NewJob, count: int) -> list[int]:
    groups = _partitions(job.queue, count)
    if len(groups) == 1:
        return groups
    names = [job.key, job.batch, job.unique.key, *(after.batch for after in job.after), job.idempotency_key]
    return next(([groups[_slot(name) % len(groups)]] for name in names if name), groups)


@lru_cache(4096)
def _partitions(queue: str, count: int) -> list[int]:
    parts = re.fullmatch(r"([^@]*)@([1-9][0-9]*)", queue)
    base, partitions = (parts[1], int(parts[2])) if parts else (queue or "default", 1)
    return [2 + (_slot(base) + partition) % (count - 1) for partition in range(min(partitions, count - 1))]


def _slot(name: str) -> int:
    tag = re.match(r"[^{]*\{([^}]+)\}", name)
    return zlib.crc32((tag[1] if tag else name).encode()) % SLOTS

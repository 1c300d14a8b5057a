"""Client and worker for Raftdeck, a replicated job queue. `wire` has the messages of `proto/jobs.proto`."""

from . import jobs_pb2 as wire
from .async_client import AsyncClient
from .client import Client, Error, NotDone, Refused, Unknown, quote
from .lock import Lock, LockLost
from .options import JobOptions
from .worker import Discard, Interrupted, Job, Parent, Snooze, Worker

__all__ = [
    "AsyncClient", "Client", "Discard", "Error", "Interrupted", "Job", "JobOptions", "Lock", "LockLost", "NotDone",
    "Parent", "Refused", "Snooze", "Unknown", "Worker", "quote", "wire",
]  # fmt: skip

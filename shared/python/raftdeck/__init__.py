"""Client and worker for Raftdeck, a replicated job queue. `wire` has the messages of `proto/jobs.proto`."""

from . import jobs_pb2 as wire
from .async_client import AsyncClient
from .client import Client, Error, NotDone, Refused, Unknown
from .worker import Discard, Interrupted, Job, Snooze, Worker

__all__ = [
    "AsyncClient", "Client", "Discard", "Error", "Interrupted", "Job", "NotDone", "Refused", "Snooze", "Unknown",
    "Worker", "wire",
]  # fmt: skip

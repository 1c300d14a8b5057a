"""Client and worker for Raftdeck, a replicated job queue. `wire` has the messages of `proto/jobs.proto`.

The names in `__all__` and in `raftdeck.testing` are public. All other modules are internal.
"""

from . import jobs_pb2 as wire
from .async_client import AsyncClient
from .client import Client, quote
from .codes import StatusCode
from .errors import Error, JobFailed, NoResult, NotDone, Refused, Unknown
from .interrupts import Interrupted
from .job import Discard, Job, Parent, Retry, Snooze, current_job
from .lock import Lock, LockLost
from .options import JobOptions
from .results import JobState
from .task import Call, Task, TaskJob
from .worker import Worker

__all__ = [
    "AsyncClient", "Call", "Client", "Discard", "Error", "Interrupted", "Job", "JobFailed", "JobOptions", "JobState",
    "Lock", "LockLost", "NoResult", "NotDone", "Parent", "Refused", "Retry", "Snooze", "StatusCode", "Task", "TaskJob",
    "Unknown", "Worker", "current_job", "quote", "wire",
]  # fmt: skip

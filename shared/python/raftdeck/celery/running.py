"""The tasks that the worker of this process has started.

The pools `threads` and `solo` cannot stop a task. A cancelled one runs on, but sends no task and stores no result.
"""

from dataclasses import dataclass

from ..forks import PerProcess
from ..leases import Lease
from . import context


@dataclass
class Run:
    lease: Lease
    is_muted: bool = False
    is_superseded: bool = False  # Its job was cancelled and then retried.


# By the delivery tag, because a job that has lost its lease may run here a second time.
by_tag: PerProcess[dict[object, Run]] = PerProcess(dict)


def mute_if_cancelled() -> bool:
    """Returns whether to drop what the task of this thread is about to write."""
    properties = getattr(context.running_request(), "properties", None) or {}
    run = by_tag.get().get(properties.get("delivery_tag"))
    if run and run.lease.is_cancelled:
        run.is_muted = True
    return bool(run and run.is_muted)

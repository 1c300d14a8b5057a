"""Tracks the tasks that this process's worker has started.

The `threads` and `solo` pools cannot stop a task. A cancelled task keeps running, but we drop the tasks that it sends
and the result that it stores.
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


# Keyed by delivery tag, because a job that has lost its lease may run here a second time.
by_tag: PerProcess[dict[object, Run]] = PerProcess(dict)


def mute_if_cancelled() -> bool:
    """Returns whether to drop the write that this thread's task is about to make."""
    properties = getattr(context.running_request(), "properties", None) or {}
    run = by_tag.get().get(properties.get("delivery_tag"))
    if run and run.lease.is_cancelled:
        run.is_muted = True
    return bool(run and run.is_muted)

"""A task waits for room in a full result store, as it waits in an outage.

Celery would take a refusal for the task's own failure, and run its error callbacks after it has sent its chain. It does
the same at a time limit, so a task that nears one writes to the reserve of the quota.
"""

# mypy: disable-error-code="import-untyped"

import math
import time
from collections.abc import Callable
from typing import Any, TypeVar

from celery import signals

from ..errors import Refused
from ..leases import logger
from ..steps import time_left
from . import context, running
from .store import NOTICE

T = TypeVar("T")

# A request that is too large has the same code, and would never fit.
NO_SPACE = "database space exceeded"

ADVICE = "see keys.celery_percent and result_expires"

# In seconds.
PAUSE = 1.0
WARN_EVERY = 60.0

# A task may use the reserve when this part of its time limit has passed.
RESERVE_AFTER = 0.5

# The hard and the soft time limit of the worker. The processes of its pool inherit them.
_worker_limits: list[float | None] = [None, None]


def write(attempt: Callable[[bytes], T], mark: bytes, *, may_give_up: bool = False) -> T:
    """Calls `attempt` with the first byte for its value, until there is room or the task is cancelled.

    With `may_give_up`, the wait also ends if the reserve is full. Outside a task nothing waits: a client can handle the
    refusal, and a deferred write would keep the worker from settling any job.
    """
    request = context.running_request()
    reserve_at = getattr(request, "raftdeck_reserve_at", math.inf)
    warn_at = 0.0
    while True:
        try:
            return attempt(mark)
        except Refused as refusal:
            if not request or NO_SPACE not in str(refusal) or running.mute_if_cancelled():
                raise
            if may_give_up and mark == NOTICE:
                raise
        if not time_left(warn_at):
            logger.warning("the task %s waits for room for results; %s", request.id, ADVICE)
            warn_at = time.monotonic() + WARN_EVERY
        time.sleep(PAUSE if mark == NOTICE else min(PAUSE, time_left(reserve_at)))
        if not time_left(reserve_at):
            mark = NOTICE


def _on_worker_setup(instance: Any, **_: Any) -> None:
    _worker_limits[:] = instance.time_limit, instance.soft_time_limit


def _on_task_prerun(task: Any, **_: Any) -> None:
    hard, soft = task.request.timelimit or (None, None)
    hard = hard or task.time_limit or _worker_limits[0] or math.inf
    soft = soft or task.soft_time_limit or _worker_limits[1] or math.inf
    task.request.raftdeck_reserve_at = time.monotonic() + RESERVE_AFTER * min(hard, soft)


signals.celeryd_after_setup.connect(_on_worker_setup)
signals.task_prerun.connect(_on_task_prerun)

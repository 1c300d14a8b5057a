"""The private names in Celery, kombu and billiard that this package uses. Do not add more.

Any version may remove one of them, and our override would then silently never run. A worker therefore checks for them
at startup.
"""

# mypy: disable-error-code="import-untyped"

import dis
import inspect
from collections.abc import Iterator
from importlib.metadata import version
from pkgutil import resolve_name
from types import CodeType
from typing import Any, NamedTuple

import celery

from ..leases import logger


class Use(NamedTuple):
    owner: str  # the module or class that has the names, or whose methods assign them
    names: tuple[str, ...]
    purpose: str
    since: tuple[int, int] = (0, 0)  # the first Celery version with the feature


BACKEND = "celery.backends.base:KeyValueStoreBackend"
REQUEST = "celery.worker.request:Request"

DROPPING = "dropping reserved tasks that have lost their leases"
SHUTDOWN = "finishing a task that the pool prefork starts during a shutdown"

USES = (
    Use("celery._state", ("_task_stack",), "telling a task from a client"),
    Use("celery._state", ("connect_on_app_finalize",), "sending the first group in bulk"),
    Use(BACKEND, ("_add_global_keyprefix", "_get_result_meta", "_store_result"), "storing results"),
    Use(REQUEST, ("_already_revoked", "_announce_revoked"), "revoking and cancelling tasks"),
    Use(REQUEST, ("_context",), "storing the state of a lost or cancelled task"),
    Use(REQUEST, ("_retry_worker_lost", "_success_was_stored"), "settling the job of a lost process", since=(5, 7)),
    Use("celery.worker.worker:WorkController", ("_process_task",), DROPPING),
    Use("kombu.asynchronous.semaphore:LaxBoundedSemaphore", ("_waiting",), DROPPING),
    Use("celery.concurrency.prefork:TaskPool", ("_pool",), SHUTDOWN),
    Use("celery.concurrency.asynpool:AsynPool", ("_active_writers", "_writer"), SHUTDOWN),
    Use("billiard.pool:Pool", ("_cache",), SHUTDOWN),
    Use("billiard.pool:ApplyResult", ("_write_to",), SHUTDOWN),
    Use("billiard.process:BaseProcess", ("_is_alive",), SHUTDOWN),
)


def report_missing(**_: Any) -> None:
    for use in USES:
        if celery.VERSION[:2] >= use.since and (missing := _missing(use)):
            package = use.owner.partition(".")[0]
            logger.error(
                "%s %s lacks %s in %s, which Raftdeck needs for %s; upgrade raftdeck, or install an earlier %s",
                package,
                version(package),
                ", ".join(missing),
                use.owner,
                use.purpose,
                package,
            )


def has(owner: object, name: str) -> bool:
    """Like `hasattr`, but also finds instance attributes, some of which exist only while a task runs."""
    if hasattr(owner, name):
        return True
    members = (member for base in getattr(owner, "__mro__", ()) for member in vars(base).values())
    methods = (inspect.unwrap(member) for member in members if inspect.isfunction(member))
    return any(name in _assigned(method.__code__) for method in methods if inspect.isfunction(method))


def _missing(use: Use) -> list[str]:
    try:
        owner = resolve_name(use.owner)
    except (ImportError, AttributeError):
        return list(use.names)
    return [name for name in use.names if not has(owner, name)]


def _assigned(code: CodeType) -> Iterator[str]:
    yield from (step.argval for step in dis.get_instructions(code) if step.opname == "STORE_ATTR")
    for inner in filter(inspect.iscode, code.co_consts):
        yield from _assigned(inner)

"""Runs an application's handlers in tests: on a temporary node, or directly. `raftdeck_pytest` has the fixtures."""

import inspect
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any, TypeVar, cast

from typing_extensions import Self

from . import clock, redirects
from . import jobs_pb2 as wire
from .client import Client
from .errors import NotDone
from .job import Job, running_job
from .values import Value, time_ms, to_bytes
from .worker import Worker

__all__ = ["TemporaryNode", "call_handler"]

T = TypeVar("T")

PROGRAM = "raftdeck-node"

# In seconds.
TIMEOUT = 60.0
POLL_PAUSE = 0.02
GRACE = 1.0  # for the jobs that still run at the end of a test

# Another program may take a free port before the node does.
STARTS_MAX = 3

CLUSTER_FILE = """cluster_id = "test"
{settings}
[[nodes]]
id = 1
api = "127.0.0.1:{api}"
peer = "127.0.0.1:{peer}"
"""


class TemporaryNode:
    """A context manager for a one-node cluster whose data is deleted on exit. `settings` is TOML for its cluster file.

    With `redirect=True`, all clients in this process and its children talk to this node inside the block, unless they
    name another temporary node. If several nodes redirect, the newest gets the calls.
    """

    address: str
    client: Client

    def __init__(self, settings: str = "", *, redirect: bool = False) -> None:
        self._settings = settings
        self._redirect = redirect
        self._cleanup = ExitStack()

    @property
    def url(self) -> str:
        """The URL to use as Celery's `broker_url`."""
        return f"raftdeck://{self.address}"

    def __enter__(self) -> Self:
        program = _find_program()
        for _ in range(STARTS_MAX):
            with ExitStack() as cleanup:
                folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftdeck-")))
                if self._start(program, folder, cleanup):
                    self._cleanup = cleanup.pop_all()
                    return self
                log = (folder / "log").read_text(errors="replace").strip()
        raise RuntimeError(f"{PROGRAM} has not started: {log[-1000:]}")

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def run(self, worker: Worker) -> None:
        """Runs a worker's handlers against this node until the node stops.

        The handlers' calls to the worker's own cluster go to this node, even without `redirect`.
        """
        copy = worker._copy_for(self.client, GRACE)
        only_from = None if self._redirect else frozenset(worker._client._nodes.given)
        copy._test_node = replace(self._target, redirects=True, only_from=only_from)
        self._cleanup.enter_context(_running(copy, self.client))

    def _start(self, program: str, folder: Path, cleanup: ExitStack) -> bool:
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            api, peer = first.getsockname()[1], second.getsockname()[1]
        (folder / "cluster.toml").write_text(CLUSTER_FILE.format(settings=self._settings, api=api, peer=peer))
        command = [program, "--cluster", "cluster.toml", "--node", "n1", "--data", "data"]
        # These variables are meant for a real cluster.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("RAFTDECK_")}
        with (folder / "log").open("w") as log:
            node = subprocess.Popen(
                command, cwd=folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        cleanup.callback(node.wait)
        cleanup.callback(node.kill)
        self.address = f"127.0.0.1:{api}"
        self._target = redirects.Target(self.address, self._redirect)
        cleanup.enter_context(redirects.active(self._target))
        self.client = cleanup.enter_context(Client(self.address))
        deadline = clock.monotonic() + TIMEOUT
        while node.poll() is None and clock.monotonic() < deadline:
            with suppress(NotDone):
                return bool(self.client.group_count(1.0))
        return False


def call_handler(
    handler: Callable[[Job], T],
    payload: Value = b"",
    *,
    id: int = 1,
    queue: str = "default",
    attempt: int = 1,
    max_attempts: int = 25,
    steps: Mapping[str, Value] | None = None,
    parents: Iterable[Value] = (),
    scheduled_at: datetime | None = None,
) -> T:
    """Calls a handler without a node, and passes on its result or exception. For an async handler, await the result.

    `id`, `queue`, `attempt`, `max_attempts` and `scheduled_at` set the job's fields. `steps` holds the results of
    earlier attempts, and `parents` those of the job's parents. Steps run as usual, while progress and log lines are
    dropped. If the handler uses a client that neither names a temporary node nor is redirected, that call raises
    `RuntimeError`.
    """
    claimed = wire.ClaimedJob(id=id, token=attempt, attempt=attempt, queue=queue, payload=to_bytes(payload))
    claimed.max_attempts = max_attempts
    for name, value in (steps or {}).items():
        claimed.steps.add(name=name, value=to_bytes(value))
    for number, value in enumerate(parents, start=id + 1):
        claimed.parents.add(id=number, state=wire.JOB_STATE_COMPLETED, result=to_bytes(value))
    if scheduled_at is not None:
        claimed.scheduled_at_ms = time_ms("scheduled_at", scheduled_at)

    job = Job(_NoCluster("unused:1"), claimed)

    @contextmanager
    def as_job() -> Iterator[None]:
        token = running_job.set(job)
        try:
            with redirects.without_real_clusters():
                yield
        finally:
            running_job.reset(token)

    async def finish(awaitable: Awaitable[Any]) -> Any:
        with as_job():
            return await awaitable

    with as_job():
        result = handler(job)
    return cast(T, finish(result)) if inspect.isawaitable(result) else result


class _NoCluster(Client):
    """Drops the reports of a job that exists only in a test."""

    def call(self, *_: object, **__: object) -> None:
        return None


@contextmanager
def _running(worker: Worker, client: Client) -> Iterator[None]:
    """Runs a worker in a thread. Enters the block once the cluster accepts jobs for the worker's handlers."""
    ended: Future[None] = Future()

    def run() -> None:
        try:
            worker.run()
            ended.set_result(None)
        except BaseException as error:
            ended.set_exception(error)

    # By default, all workers in a process have the same name.
    worker.name += f"-{len(client.workers()) + 1}"
    threading.Thread(target=run, name="raftdeck", daemon=True).start()
    try:
        deadline = clock.monotonic() + TIMEOUT
        while worker.name not in [listed.name for listed in client.workers()]:
            if ended.done() or clock.monotonic() > deadline:
                raise TimeoutError(f"the worker {worker.name} has not registered")
            time.sleep(POLL_PAUSE)
        yield
    finally:
        worker.stop()
        ended.result(TIMEOUT)


def _find_program() -> str:
    folder = os.environ.get("RAFTDECK_BIN") or None
    if not (program := shutil.which(PROGRAM, path=folder)):
        raise FileNotFoundError(f"expected {PROGRAM} in {folder or 'PATH'}; RAFTDECK_BIN can name its folder")
    return os.path.abspath(program)

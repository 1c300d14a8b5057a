"""Prevents a message that is sent twice from becoming two jobs.

Every job has a unique key, but the nodes forget that key when the job finishes. A sender that may be repeating itself
therefore first searches the finished jobs on disk. Other senders skip this search.
"""

import secrets
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

from .. import jobs_pb2 as wire
from ..client import Client
from ..errors import NotDone, Refused, Unknown
from . import context, messages
from .context import Role

# A sender's first run may still be going, unaware of the second run. The second run's unique keys therefore last for
# this many seconds.
FIRST_RUN_SENDS_WITHIN = 3600

# Limits for a large fan-out, whose tasks usually get new ids in each run. Their keys would fill the memory, and every
# unsuccessful search reads all finished jobs.
KEPT_KEYS_MAX = 100
MISSES_MAX = 20


class Sender:
    """A run of a task, or the end of a chord. A second run derives the same nonce for the same message.

    `workflow` holds the ids of the tasks that follow this one. Each of them is sent only once, whatever result it gets
    as its argument. `own_id` is the task's own id, under which it sends its retry or replacement.

    Stored jobs have these nonces in their unique keys, so a change of the derivation would repeat their tasks.
    """

    def __init__(self, name: str, is_repeat: bool, workflow: Iterable[str] = (), own_id: str | None = None) -> None:
        self._name = name
        self._is_repeat = is_repeat
        self._is_task = own_id is not None
        self._following = set(workflow)
        self._workflow = {own_id, *self._following}
        self._sent: Counter[str] = Counter()
        self._misses: Counter[bool] = Counter()  # keyed by whether the task is in the workflow

    def nonce(self, task_id: str, message: messages.Message) -> str:
        """Returns a nonce that distinguishes different messages with the same task id."""
        if not task_id:
            return secrets.token_hex(8)
        self._sent[task_id] += 1
        sender = f"{self._name} {self._sent[task_id]}" if self._is_task else self._name
        headers = message["headers"]
        body = messages.body_of(message) if self._is_task and task_id not in self._following else b""
        return messages.digest(f"{sender} {task_id} {headers.get('task')} {headers.get('group')}".encode() + body)

    def period(self, task_id: str) -> int:
        """Returns how many seconds a job's unique key lasts, or 0 if it ends with the job."""
        is_kept = self._is_repeat and (task_id in self._workflow or len(self._sent) <= KEPT_KEYS_MAX)
        return FIRST_RUN_SENDS_WITHIN if is_kept else 0

    def has_sent_before(self, client: Client, task_id: str, job: wire.NewJob) -> bool:
        is_of_workflow = task_id in self._workflow
        if not self._is_repeat or self._misses[is_of_workflow] >= MISSES_MAX:
            return False
        is_found = not missing(client, [job])
        self._misses[is_of_workflow] += not is_found
        return is_found


def current_sender() -> Sender:
    sender: Sender | None = context.of_thread().get("sender") or getattr(
        context.running_request(), "_raftdeck_sender", None
    )
    return sender or Sender(secrets.token_hex(8), is_repeat=False)


def on_task_prerun(task: Any, **_: Any) -> None:
    """Records the task's workflow now, before Celery pops the next task off the request's chain."""
    request = task.request
    if receipt := messages.receipt(request):
        workflow = task_ids([request.chain, request.callbacks, request.errbacks])
        request._raftdeck_sender = Sender(
            f"job {receipt['job']}", messages.MAY_HAVE_RUN in receipt, workflow, own_id=str(request.id)
        )


def task_ids(signatures: object) -> Iterator[str]:
    if isinstance(signatures, dict):
        if isinstance(options := signatures.get("options"), dict) and "task_id" in options:
            yield str(options["task_id"])
        signatures = list(signatures.values())
    if isinstance(signatures, list | tuple):
        for part in signatures:
            yield from task_ids(part)


def missing(client: Client, jobs: list[wire.NewJob]) -> list[wire.NewJob]:
    """Returns the jobs whose unique key is not held by any job in their queue, finished or not."""
    existing = {
        queue: _existing_keys(client, queue, [job.unique.key for job in jobs if job.queue == queue])
        for queue in {job.queue for job in jobs}
    }
    return [job for job in jobs if job.unique.key not in existing[job.queue]]


def _existing_keys(client: Client, queue: str, wanted: list[str]) -> set[str]:
    found: set[str] = set()
    with suppress(Refused):  # This user may not list jobs.
        while wanted:
            query = "unique:" + ",".join(wanted[: messages.KEYS_PER_QUERY])
            try:
                jobs = client.jobs(queue=queue, query=query, limit=None)
            except (NotDone, Unknown):
                if context.role() != Role.TASK:
                    raise
            else:
                found.update(job.unique_key for job in jobs)
                wanted = wanted[messages.KEYS_PER_QUERY :]
    return found

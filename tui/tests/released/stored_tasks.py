"""The Celery application of the stored clusters. A release begins its work, and today's package finishes it.

    CELERY_BROKER_URL=raftdeck://.. python stored_tasks.py begin|finish

The tasks of the queue `celery-waiting` have no worker until `finish`.
"""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from celery import Celery, chord, group

TIMEOUT = 60
WAITING = "celery-waiting"

# So long a value has a row of its own in the state database.
LONG_TEXT = "long " * 400

app = Celery("stored", backend="raftdeck://")
app.conf.update(result_expires=None, task_acks_late=True)


@app.task(name="stored.add")
def add(a, b):
    return a + b


@app.task(name="stored.collect")
def collect(results):
    return results


@contextmanager
def worker(queues: str) -> Iterator[None]:
    command = [sys.executable, "-m", "celery", "-q", "-A", "stored_tasks", "worker", "--pool", "solo", "-Q", queues]
    with subprocess.Popen([*command, "-l", "critical"], cwd=Path(__file__).parent) as process:
        try:
            yield
        finally:
            process.terminate()


def result(task_id: str) -> object:
    return app.AsyncResult(task_id).get(TIMEOUT, propagate=False)


def assert_first_results() -> None:
    assert [result(task_id) for task_id in ("done", "long", "part", "link")] == [3, LONG_TEXT + "!", 2, 10]
    assert isinstance(result("failed"), TypeError)
    assert app.GroupResult.restore("group").get(TIMEOUT) == [0, 2]
    assert {app.AsyncResult(task_id).state for task_id in ("waiting", "chord", "chain")} == {"PENDING"}


def begin() -> None:
    with worker("celery"):
        add.apply_async((1, 2), task_id="done")
        add.apply_async((LONG_TEXT, "!"), task_id="long")
        add.apply_async((1, "a"), task_id="failed")
        add.apply_async((3, 4), task_id="waiting", queue=WAITING)
        group(add.s(0, 0), add.s(1, 1)).apply_async(task_id="group").save()
        parts = [add.s(1, 1).set(task_id="part"), add.s(2, 2).set(queue=WAITING)]
        chord(parts, collect.s().set(task_id="chord")).delay()
        (add.s(5, 5).set(task_id="link") | add.s(1).set(task_id="chain", queue=WAITING)).delay()
        assert_first_results()


def finish() -> None:
    assert_first_results()
    with worker(f"celery,{WAITING}"):
        assert [result(task_id) for task_id in ("waiting", "chord", "chain")] == [7, [2, 4], 11]


if __name__ == "__main__":
    {"begin": begin, "finish": finish}[sys.argv[1]]()

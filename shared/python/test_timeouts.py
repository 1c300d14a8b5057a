"""Tests that an attempt ends at its timeout, and that nothing starts in its place while it still runs."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress

import pytest
from local_cluster import TIMEOUT, until
from raftdeck import Interrupted, Worker
from raftdeck.testing import TemporaryNode


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


def spin():
    while True:
        time.sleep(0.01)


async def spin_in_thread():
    await asyncio.to_thread(spin)


async def sleep_for_ever():
    await asyncio.Event().wait()


@pytest.mark.parametrize("function", [spin, spin_in_thread, sleep_for_ever])
def test_a_timeout_interrupts_the_task_but_not_its_hook(node, caplog, function):
    worker, seen = Worker(node.client), []

    @worker.around_job
    @contextmanager
    def transaction(job):
        try:
            yield
        except Interrupted:
            seen.append("rollback")
            raise

    task = worker.task(timeout=0.1, max_attempts=2, retry_delay=0)(function)
    node.run(worker)
    job = node.client.wait(task.submit(), TIMEOUT)
    assert (job.state, seen) == ("discarded", ["rollback"] * 2)
    assert job.error.startswith("timed out: attempt 2 took over 100 ms") and f"in {function.__name__}" in job.error
    assert [event.what for event in job.history].count("timed_out") == 2
    lines = [message for message in caplog.messages if f"job {job.id} " in message]
    assert len(lines) == 2 and all(function.__name__ in line for line in lines)


def test_the_next_job_of_a_key_waits_until_the_task_has_stopped(node):
    worker, interrupted, may_end = Worker(node.client, lease=1), threading.Event(), threading.Event()

    @worker.task(timeout=0.1, max_attempts=1, key="account-7")
    def book(hangs: bool) -> bool:
        try:
            return spin() if hangs else may_end.is_set()
        except Interrupted:
            interrupted.set()
            may_end.wait(TIMEOUT)
            raise

    first, second = book.submit(True), book.submit(False)
    node.run(worker)
    assert interrupted.wait(TIMEOUT)
    deadline_ms = node.client.get(first).deadline_ms
    until(lambda: node.client.get(first).deadline_ms > deadline_ms + 1000)
    may_end.set()
    assert second.result(TIMEOUT)


APP = """
import os, re, sys, time
import raftdeck.worker
from raftdeck import Client, Worker

raftdeck.worker.STUCK_AFTER = 0.2
worker = Worker(Client(os.environ["ADDRESS"]), "stuck", lease=float(os.environ.get("LEASE", 2)), grace=0.1)

@worker.task(timeout=0.2, max_attempts=1, key="k")
def hang(how: str) -> bool:
    if how == "next":
        return os.path.exists(f"/proc/{open('pid').read()}/cwd")
    with open("pid", "w") as file:
        file.write(str(os.getpid()))
    re.match("(a+)+$", "a" * 99 + "!") if how == "in a pattern" else time.sleep(3600)

@worker.task(max_attempts=1)
def innocent() -> None:
    while not os.path.exists("may-end"):
        time.sleep(0.05)

if __name__ == "__main__":
    worker.run()
"""


@contextmanager
def running(node, folder, *words):
    (folder / "app.py").write_text(APP)
    process = subprocess.Popen([sys.executable, *words], cwd=folder, env={**os.environ, "ADDRESS": node.address})
    try:
        until(lambda: "hang" in [name for worker in node.client.workers() for name in worker.handlers])
        yield process
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(TIMEOUT)
        process.kill()


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("how", ["asleep", "in a pattern"])
def test_a_task_that_cannot_be_interrupted_costs_its_process(tmp_path, how):
    with TemporaryNode() as node, running(node, tmp_path, "-m", "raftdeck", "worker", "app:worker"):
        stuck, following = (node.client.submit("hang", {"how": way}) for way in (how, "next"))
        assert node.client.wait(stuck, TIMEOUT).error.startswith("timed out")
        assert node.client.wait(following, TIMEOUT).result == b"false"


def test_a_process_that_retires_is_replaced_at_once_and_finishes_its_other_jobs(tmp_path):
    words = ["-m", "raftdeck", "worker", "app:worker", "--concurrency", "2", "--queues", "default,other"]
    with TemporaryNode() as node, running(node, tmp_path, *words):
        client = node.client
        innocent = client.submit("innocent", queue="other")
        until(lambda: client.get(innocent).state == "running")
        stuck = client.submit("hang", {"how": "asleep"})
        until(
            lambda: {worker.name: worker.stopping for worker in client.workers()} == {"stuck-1": True, "stuck-2": False}
        )
        assert client.get(stuck).state == client.get(innocent).state == "running"
        (tmp_path / "may-end").touch()
        assert [client.wait(job, TIMEOUT).state for job in (innocent, stuck)] == ["completed", "discarded"]


def test_a_program_that_runs_its_own_worker_exits(tmp_path, monkeypatch):
    # A process is silent while it exits. With a short lease, the keeper would kill one that is slow to do so.
    monkeypatch.setenv("LEASE", "30")
    with TemporaryNode() as node, running(node, tmp_path, "app.py") as process:
        stuck = node.client.submit("hang", {"how": "asleep"})
        assert process.wait(TIMEOUT) == 1
        assert node.client.wait(stuck, TIMEOUT).error.endswith("ended with its process")

"""Tests tasks, and what a worker gives them: hooks, delayed failures and named states."""

import asyncio
import json
import logging
import pickle
import subprocess
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import date, timedelta

import pytest
from celery import Celery
from freezegun import freeze_time
from local_cluster import TIMEOUT, until
from raftdeck import Client, Discard, JobFailed, JobState, NoResult, Retry, Snooze, Worker, current_job, keys_pb2, wire
from raftdeck.keeper import IfStuck
from raftdeck.testing import TemporaryNode


@dataclass
class Receipt:
    postcode: str
    due: date


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


@pytest.fixture
def worker(node):
    return Worker(node.client, lease=timedelta(seconds=10))


def test_a_task_is_called_submitted_and_scheduled(node, worker):
    @worker.task(queue="mail", max_attempts=5, timeout=30)
    def send(postcode: str, due: date = date.max) -> Receipt:
        return Receipt(postcode, due)

    first = send.submit("01067", due=date(2024, 3, 1))
    bulk = send.options(after=first, priority=1).submit_bulk([send.bind("1"), send.options(priority=2).bind("1.10")])
    node.run(worker)
    assert first.result(TIMEOUT) == send("01067", date(2024, 3, 1))
    assert [job.result(timedelta(seconds=TIMEOUT)).postcode for job in bulk] == ["1", "1.10"]
    assert [node.client.get(job.id).priority for job in bulk] == [1, 2]
    stored = node.client.get(first.id)
    assert stored.result == b'{"postcode":"01067","due":"2024-03-01"}'
    assert stored.state == "completed" and stored.state == wire.JOB_STATE_COMPLETED
    assert str(stored) == f"<job {first.id} completed, handler send, queue mail, attempt 1 of 5>"
    send.bind("1").schedule("yearly", "0 0 1 1 *", jitter=5)
    assert node.client.schedule("yearly").schedule.job.queue == "mail"
    with pytest.raises(JobFailed, match="expected a JSON object"):
        send.job(node.client.submit("send", "[]")).result(TIMEOUT)
    with pytest.raises(ValueError, match="unique"):
        send.options(unique="one").submit_bulk([send.bind("1"), send.bind("2")])
    with pytest.raises(ValueError, match="'send'"):
        worker.task("send")(lambda: None)


def test_a_wrong_result_does_not_repeat_the_work(node, worker):
    @worker.task()
    def wrong() -> int:
        return "text"

    node.run(worker)
    with pytest.raises(NoResult, match="result of wrong"):
        wrong.submit().result(TIMEOUT)


def test_a_job_of_newer_code_waits_for_a_worker_that_can_run_it(node, worker, caplog):
    entered = []
    worker.around_job(lambda job: entered.append(job) or nullcontext())

    @worker.task(max_attempts=1)
    def mail(order: int) -> None: ...

    node.run(worker)
    job = node.client.submit("mail", {"order": 1, "language": "de"})
    until(lambda: "no argument 'language'" in node.client.get(job).error)
    assert not entered and any("is given back" in message for message in caplog.messages)

    newer = Worker(node.client)
    newer.task("mail", max_attempts=1)(lambda order, language: language)
    node.run(newer)
    done = node.client.wait(job, TIMEOUT)
    assert (done.result, done.attempt) == (b'"de"', 1)


def test_a_failed_pipeline_raises_its_first_failure(node, worker):
    @worker.task()
    def step(declines: bool) -> None:
        if declines:
            raise Discard("card declined")

    first = step.options(batch="charges").submit(True)
    after_batch = step.options(after={"batch": "charges"}).submit(False)
    last = step.options(after={"job": step.options(after=[first]).submit(False)}).submit(False)
    node.run(worker)
    for job in (first, after_batch, last):
        with pytest.raises(JobFailed, match="card declined") as raised:
            job.result(TIMEOUT)
        failure = pickle.loads(pickle.dumps(raised.value))
        assert (failure.job_id, failure.cause.id, failure.error) == (job.id, first.id, "card declined")
    assert (failure.state, failure.cause.state) == ("cancelled", "discarded")

    node.client.delete(first)
    with pytest.raises(JobFailed, match=f"for the outcome of job {first.id}"):
        last.result(TIMEOUT)


def test_the_client_takes_the_job_of_a_task_for_its_id(node, worker):
    client = node.client
    job = worker.task("idle")(lambda: None).submit()
    assert client.suspend(job).state == wire.JOB_STATE_SUSPENDED
    assert client.unsuspend(job).state == wire.JOB_STATE_AVAILABLE
    assert client.cancel(job).state == wire.JOB_STATE_CANCELLED
    assert client.retry(job).changed and client.terminate(job)
    assert client.wait(job, TIMEOUT) == client.get(job)
    assert job.id not in [earlier.id for earlier in client.jobs(before=job)]
    assert client.delete(job) == []


def test_a_state_is_its_name():
    for name, number in wire.JobState.items():
        state, word = JobState(number), name.removeprefix("JOB_STATE_").lower()
        assert state == word and state == number and state != number + 1 and int(state) == number
        assert state in {word} and word in {state} and json.dumps(state) == f'"{word}"' and f"{state}" == word
        assert wire.Job(state=int(state)).state == state


def test_a_worker_logs_one_line_when_it_is_ready_and_for_each_job_that_it_discards(node, worker, caplog):
    caplog.set_level(logging.INFO, "raftdeck")

    @worker.task(max_attempts=2)
    def give_up(at_once: bool) -> None:
        raise Discard("no such user") if at_once else Retry("busy", delay=0)

    node.run(worker)
    for at_once in (True, False):
        node.client.wait(give_up.submit(at_once), TIMEOUT)
    assert sum(f"worker {worker.name}" in message and "is ready" in message for message in caplog.messages) == 1
    records = [record for record in caplog.records if "(give_up)" in record.getMessage()]
    assert ["discarded" in record.getMessage() for record in records] == [True, False, True]
    assert not any(record.exc_info for record in records)


def test_async_tasks_have_a_thread_for_each_slot(node):
    slots = 40
    worker, all_run = Worker(node.client, concurrency=slots), threading.Barrier(slots, timeout=TIMEOUT)

    @worker.task(max_attempts=1)
    async def meet() -> int:
        return await asyncio.to_thread(all_run.wait)

    jobs = meet.submit_bulk(meet.bind() for _ in range(slots))
    node.run(worker)
    assert {job.result(TIMEOUT) for job in jobs} == set(range(slots))


def test_only_a_completed_job_hands_its_thread_on(node):
    worker, session = Worker(node.client, concurrency=1), threading.local()

    @worker.task()
    def add(row: str) -> list[str]:
        rows = vars(session).setdefault("rows", [])
        rows.append(row)
        if row == "declined":
            raise Discard(row)
        return rows

    node.run(worker)
    with pytest.raises(JobFailed):
        add.submit("declined").result(TIMEOUT)
    assert add.submit("first").result(TIMEOUT) == ["first"]
    assert add.submit("second").result(TIMEOUT) == ["first", "second"]


def test_a_blocked_event_loop_has_the_process_replaced(node, worker, monkeypatch):
    monkeypatch.setattr("raftdeck.worker.STUCK_AFTER", 0.1)
    blocks, unblocked = threading.Event(), threading.Event()

    @worker.task()
    async def block() -> None:
        blocks.set()
        unblocked.wait(2 * TIMEOUT)

    monkeypatch.setattr("raftdeck.worker.IfStuck", lambda *_, **__: IfStuck())  # Its keeper must not kill the tests.
    worker._stops_if_stuck = True
    running = threading.Thread(target=worker.run)
    running.start()
    guilty = block.submit()
    assert blocks.wait(TIMEOUT)
    innocent = block.submit()
    until(lambda: node.client.get(innocent.id).state == "running")
    node.client.cancel(guilty.id)
    running.join(TIMEOUT)
    has_stopped = not running.is_alive()
    unblocked.set()
    worker.stop()
    assert has_stopped and node.client.get(innocent.id).state == "available"


def test_retry_counts_the_attempt(node, worker):
    @worker.task(max_attempts=3, retry_delay=3600)
    def busy() -> None:
        job = current_job()
        raise Retry(f"{job.handler} {job.attempt}/{job.max_attempts}", delay=0.01)

    node.run(worker)
    with pytest.raises(JobFailed, match="busy 3/3"):
        busy.submit().result(TIMEOUT)


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs TaskGroup")
def test_a_task_group_can_snooze_and_discard(node, worker):
    errors = [Discard("gone"), Snooze(timedelta(0))]

    async def fail():
        raise errors.pop()

    @worker.task()
    async def grouped() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    node.run(worker)
    job = node.client.wait(grouped.submit().id, TIMEOUT)
    assert (job.state, job.attempt, job.error) == ("discarded", 1, "gone")


def test_hooks_surround_async_tasks_on_their_loop():
    loops, seen = [], []

    async def note_loop():
        loops.append(asyncio.get_running_loop())

    with TemporaryNode() as node:
        worker = Worker(node.client)
        worker.on_startup(note_loop)
        worker.on_shutdown(note_loop)

        @worker.around_job
        @contextmanager
        def trace(job):
            seen.append("before")
            yield
            seen.append("after")

        @worker.task()
        async def double(number: int) -> int:
            seen.append(current_job().handler)
            await note_loop()
            return 2 * number

        async def ask():
            job = await double.submit_async(4)
            return await job.result_async(TIMEOUT)

        node.run(worker)
        assert asyncio.run(ask()) == 8
    assert seen == ["before", "double", "after"]
    assert len(loops) == 3 and len(set(loops)) == 1


@pytest.mark.parametrize("error", [ValueError("boom"), Snooze(3600)])
def test_a_hook_that_swallows_an_error_does_not_complete_the_job(node, worker, error):
    worker.around_job(lambda job: suppress(BaseException))

    @worker.task(retry_delay=3600)
    def swallowed() -> None:
        raise error

    node.run(worker)
    job = swallowed.submit()
    assert until(lambda: {str(node.client.get(job.id).state)} - {"available", "running"}) == {"retryable"}


@pytest.mark.parametrize("register", ["on_startup", "on_shutdown", "after_job"])
def test_a_hook_that_would_never_run_is_refused(worker, register):
    def plain():
        yield

    async def lifespan():
        yield

    for hook in (plain, lifespan, contextmanager(plain), asynccontextmanager(lifespan), None):
        with pytest.raises(TypeError, match=f"expected a function without yield for {register}"):
            getattr(worker, register)(hook)


def test_plain_hooks_run_outside_the_loop():
    has_loop = []

    def note_loop():
        has_loop.append(asyncio._get_running_loop() is not None)

    with TemporaryNode() as node:
        worker = Worker(node.client)
        worker.on_startup(note_loop)
        worker.on_shutdown(note_loop)
        worker.task()(note_loop)
        node.run(worker)
        until(lambda: has_loop)
    assert has_loop == [False, False]


def test_a_unique_key_belongs_to_one_task(node, worker):
    sync = worker.task("sync_user", suspended=True, unique="user-7")(lambda: None)
    bill = worker.task("bill_user", suspended=True, unique={"key": "user-7"})(lambda: None)
    first = sync.submit()
    [other] = bill.submit_bulk([bill.bind()])
    assert other.id != first.id
    assert (sync.submit().id, bill.submit().id) == (first.id, other.id)
    sync.options(suspended=False).bind().schedule("sync", "0 0 1 1 *")
    assert node.client.schedule("sync").schedule.job.unique.key == node.client.get(first.id).unique_key


def test_a_stored_job_with_the_tasks_name_in_its_key_is_not_duplicated(node, worker):
    rebuild = worker.task("rebuild", suspended=True, unique="index")(lambda: None)
    stored = node.client.submit("rebuild", suspended=True, unique="rebuild:index", allow_unknown_handler=True)
    assert rebuild.submit().id == stored.id


def test_a_generator_does_not_complete_its_job(node, worker):
    def rows(*_):
        yield 1

    async def async_rows(*_):
        yield 1

    async def awaited_rows(*_):
        return rows()

    jobs = []
    for function in (rows, async_rows, awaited_rows):
        jobs.append(worker.task()(function).submit())
        worker.handler(f"raw_{function.__name__}")(function)
        jobs.append(node.client.submit(f"raw_{function.__name__}", allow_unknown_handler=True))
    node.run(worker)
    assert [node.client.wait(job.id, TIMEOUT).state for job in jobs] == ["discarded"] * 6


def test_a_frozen_date_does_not_stop_a_submit(node):
    with freeze_time("2024-03-01", tick=True), Client(node.address) as client:
        assert client.submit("echo").id


def test_celery_compresses_results_and_keeps_failures_longer(node):
    app = Celery(broker=node.url, backend=node.url, set_as_current=False)
    app.conf.update(result_compression="gzip", result_expires=60, result_failure_expires=0)
    backend = app.backend
    if not hasattr(backend, "compression"):
        pytest.skip("needs Celery 5.7")
    backend.store_result("good", "x" * 10_000, "SUCCESS")
    backend.store_result("bad", KeyError(), "FAILURE")
    keys = [backend._full(backend.get_key_for_task(name)) for name in ("good", "bad")]
    good, bad = (backend._store.call(keys_pb2.RangeRequest(key=key)).kvs[0] for key in keys)
    assert len(good.value) < 1000 and backend.get_result("good") == "x" * 10_000
    assert good.lease and not bad.lease


TYPED = """from raftdeck import Client, Worker
worker = Worker(Client("localhost:1"))
@worker.task(timeout=30)
async def double(number: int) -> int: return 2 * number
right: int = double.submit(1).result()
double.options(delay=1).submit("1")
wrong: str = double.submit(1).result()
is_done = Client("localhost:1").get(1).state == "completed"
"""


def test_mypy_checks_arguments_and_results(tmp_path, monkeypatch, request):
    pytest.importorskip("mypy")
    monkeypatch.setenv("MYPYPATH", str(request.path.parent))
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "-c", TYPED]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert [line.split(":")[1] for line in output.splitlines() if ": error:" in line] == ["6", "7"], output

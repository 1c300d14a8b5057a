"""Tests what surrounds each job: Django's connections, and the hooks that the application registers."""

import asyncio
import threading
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar

import django
import pytest
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, transaction
from local_cluster import TIMEOUT
from raftdeck import Worker, wire
from raftdeck.testing import TemporaryNode


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


def run(node, handler):
    return node.client.wait(node.client.submit(handler, max_attempts=1).id, TIMEOUT)


def test_django_keeps_a_connection_for_as_long_as_its_settings_say(node, tmp_path, monkeypatch):
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path / "db"}})
    django.setup()
    used = []
    both_query = threading.Barrier(2, timeout=TIMEOUT)

    def query(pause=lambda: None):
        with connection.cursor() as cursor:
            used.append(cursor.db)
            pause()

    worker = Worker(node.client)
    worker.handler("plain")(lambda job: query())
    worker.handler("async")(lambda job: sync_to_async(query)())
    worker.handler("to-thread")(lambda job: asyncio.to_thread(query))
    worker.handler("together")(lambda job: sync_to_async(query)(both_query.wait))
    node.run(worker)
    for handler in ("plain", "async", "to-thread"):
        assert run(node, handler).state == wire.JOB_STATE_COMPLETED
        assert used.pop().connection is None, handler
    for job in node.client.submit_bulk("together", ["", ""], max_attempts=1):
        assert node.client.wait(job.id, TIMEOUT).state == wire.JOB_STATE_COMPLETED

    monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", 600)
    single = Worker(node.client, concurrency=1)
    single.handler("kept")(lambda job: query())
    node.run(single)
    run(node, "kept")
    first = used.pop().connection
    run(node, "kept")
    assert first is not None and used.pop().connection is first

    def insert():
        with connection.cursor() as cursor:
            cursor.execute("insert into orders values (1)")

    async def insert_and_fail(job):
        await sync_to_async(insert)()
        await asyncio.to_thread(insert)
        if job.payload:
            raise KeyError

    with connection.cursor() as cursor:
        cursor.execute("create table orders (id)")
        atomic = Worker(node.client)
        atomic.around_job(lambda job: transaction.atomic())
        atomic.handler("atomic")(insert_and_fail)
        node.run(atomic)
        for payload, state in (("fail", "discarded"), ("", "completed")):
            assert node.client.wait(node.client.submit("atomic", payload, max_attempts=1), TIMEOUT).state == state
        assert cursor.execute("select count(*) from orders").fetchone() == (2,)


@pytest.mark.parametrize("is_async", [False, True])
def test_hooks_nest_in_order_where_the_task_runs(node, is_async):
    order, threads, tasks, trace = [], set(), set(), ContextVar("trace")

    def in_thread(name):
        assert asyncio._get_running_loop() is None
        order.append(name)
        threads.add(threading.get_ident())

    async def in_task(name):
        order.append(name)
        tasks.add(asyncio.current_task())

    worker = Worker(node.client)
    worker.after_job(lambda: in_thread("after"))
    worker.after_job(lambda: in_task("async after"))

    @worker.around_job
    @asynccontextmanager
    async def outer(job):
        await in_task("outer")
        token = trace.set("outer")
        yield
        trace.reset(token)
        await in_task("outer ends")

    @worker.around_job
    @contextmanager
    def inner(job):
        in_thread("inner")
        token = trace.set(trace.get() + ", inner")
        yield
        trace.reset(token)
        in_thread("inner ends")

    def plain(job):
        in_thread("task")
        return trace.get()

    async def awaiting(job):
        tasks.add(asyncio.current_task())
        return await asyncio.to_thread(plain, job)

    worker.handler(f"nested-{is_async}")(awaiting if is_async else plain)
    node.run(worker)
    assert run(node, f"nested-{is_async}").result == b"outer, inner"
    assert order == ["outer", "inner", "task", "inner ends", "outer ends", "after", "async after"]
    assert (len(threads), len(tasks)) == (1, 1)


def test_the_blocking_calls_of_a_task_still_overlap_beside_a_plain_hook(node):
    worker, both_run = Worker(node.client), threading.Barrier(2, timeout=TIMEOUT)
    worker.after_job(lambda: None)

    @worker.handler("overlaps")
    async def overlaps(job):
        await asyncio.gather(asyncio.to_thread(both_run.wait), asyncio.to_thread(both_run.wait))

    node.run(worker)
    assert run(node, "overlaps").state == "completed"


def test_cleanups_run_where_the_handler_ran_and_do_not_change_its_outcome(node, caplog):
    seen = []
    worker = Worker(node.client)
    worker.after_job(lambda: 1 / 0)
    worker.after_job(lambda: seen.append(threading.get_ident()))

    @worker.after_job
    async def async_cleanup():
        seen.append(asyncio.current_task())

    @worker.handler("fails")
    def fails(job):
        seen.append(threading.get_ident())
        raise KeyError

    @worker.handler("returns")
    async def returns(job):
        seen.append(asyncio.current_task())
        return "done"

    node.run(worker)
    assert run(node, "fails").error.startswith("KeyError")
    assert len(seen) == 3 and seen[0] == seen[1]
    job = run(node, "returns")
    assert job.result == b"done"
    assert len(seen) == 6 and seen[3] is seen[5]
    assert f"a clean-up after job {job.id} failed" in caplog.messages


def test_a_stop_does_not_cancel_a_cleanup(node):
    jobs, ended = [], []
    worker = Worker(node.client)

    @worker.handler("short")
    async def short(job):
        jobs.append(job)

    @worker.after_job
    async def cleanup():
        jobs[0]._interrupt("the job is cancelled")
        await asyncio.sleep(0.01)
        ended.append(True)

    node.run(worker)
    assert run(node, "short").state == wire.JOB_STATE_COMPLETED
    assert ended

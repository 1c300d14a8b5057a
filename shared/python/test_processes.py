"""Tests the package in programs that fork, get signals, hold the GIL or use asyncio."""

import asyncio
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path
from unittest.mock import Mock

import pytest
from local_cluster import TIMEOUT, until
from raftdeck import AsyncClient, Client, Job, NotDone, Refused, Unknown, Worker, groups, keeper, wire
from raftdeck.engine import Engine
from raftdeck.leases import RELEASED, Lease, Phase
from test_worker import events

FORKS = """
import os, signal, sys
from raftdeck import Client, Refused
client = Client(sys.argv[1], **dict(zip(("ca", "cert", "key"), sys.argv[3:])))
large = client.submit("echo", "x" * 1_000_000, queue="parent", delay_ms=3_600_000).id
if sys.argv[2] == "closed":
    client.close()
children = []
for _ in range(4):
    if (pid := os.fork()) == 0:
        signal.alarm(40)
        os.write(1, b"".join(b"%d\\n" % client.submit("echo", "same").id for _ in range(25)))
        payload = client.get(large).payload
        assert client.get(client.submit("echo", payload, delay_ms=3_600_000).id).payload == b"x" * 1_000_000
        try:
            client.submit("no such handler")
        except Refused as refusal:
            os._exit(0 if "no such handler" in str(refusal) else 1)
        os._exit(1)
    children.append(pid)
os.write(1, b"".join(b"%d\\n" % client.submit("echo", "same").id for _ in range(25)))
sys.exit(any([os.waitpid(pid, 0)[1] for pid in children]))
"""

WORKER = """
import asyncio, ctypes, multiprocessing, os, sys, time
import raftdeck.worker
from raftdeck import Client, Worker
raftdeck.worker.STUCK_AFTER = 0.1
concurrency, lease = {"gil": (8, 6), "crash": (8, 30)}.get(sys.argv[-1], (1, 3))
worker = Worker(Client(sys.argv[1]), concurrency=concurrency, lease=lease, grace=600)

def pool(job):
    with multiprocessing.get_context("fork").Pool(2) as processes:
        processes.apply_async(time.sleep, (600,))
        return processes.apply(abs, (-7,))

def gil(job):
    ctypes.PyDLL(None).sleep(int(job.payload))
    job.sleep(1)

def crash(job):
    time.sleep(0.3)
    if job.payload:
        os._exit(1)
    time.sleep(0.3)

def hang(job):
    print("the handler hangs", file=sys.stderr, flush=True)
    if job.payload:
        gil(job)
    time.sleep(600)

async def hang_in_thread(job):
    await asyncio.to_thread(hang, job)

async def leave_thread(job):
    asyncio.get_running_loop().run_in_executor(None, time.sleep, 600)

worker.handler(sys.argv[2])(globals()[sys.argv[3]])
worker.run()
"""


def wait_for_handler(client, name):
    clients = [client.in_group(group) for group in (2, 3)]
    until(lambda: all(any(name in w.handlers for w in c.call(wire.WorkersRequest()).workers) for c in clients))


def running_job(client, name):
    job = client.submit(name).id
    until(lambda: client.get(job).state == wire.JOB_STATE_RUNNING)
    return job


@pytest.fixture
def spawn(cluster, client, cleanup):
    """Starts `WORKER` as a process, with one of its functions as the handler of a name."""

    def spawn(name, handler):
        command = [sys.executable, "-c", WORKER, cluster.addresses(), name, handler]
        process = cleanup.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
        cleanup.callback(process.kill)
        wait_for_handler(client, name)
        return process

    return spawn


@pytest.fixture
def start(client, name, cleanup):
    """Starts a worker in this process."""

    def start(handler):
        worker = Worker(client, name)
        worker.handler(name)(handler)
        cleanup.callback(cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run).result, TIMEOUT)
        cleanup.callback(worker.stop)
        wait_for_handler(client, name)

    return start


@pytest.fixture
def run_job(client, name):
    return lambda payload="", **fields: client.wait(client.submit(name, payload, **fields).id, TIMEOUT)


def test_each_child_of_a_fork_gets_jobs_of_its_own(cluster, own_cluster):
    secure = own_cluster.up("--nodes", "1", "--tls")
    files = secure.credentials().values()
    for arguments in (
        [cluster.addresses(), "open"],
        [cluster.addresses(), "closed"],
        [secure.addresses(), "open", *files],
    ):
        command = [sys.executable, "-c", FORKS, *arguments]
        ids = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=3 * TIMEOUT).stdout.split()
        assert (len(ids), len(set(ids))) == (125, 125), arguments


def test_a_pool_in_a_handler_ends(name, spawn, run_job):
    spawn(name, "pool")
    assert [run_job().result for _ in range(5)] == [b"7"] * 5


def test_a_handler_that_holds_the_gil_keeps_its_lease(client, name, spawn):
    spawn(name, "gil")
    # They come with one claim.
    client.pause("gil")
    jobs = [client.submit(name, seconds, queue="gil").id for seconds in ("13", "0", "0", "0")]
    client.resume("gil")
    for job in jobs:
        assert events(client.wait(job, TIMEOUT)) == ["submitted", "claimed", "completed"]


def test_no_job_is_claimed_before_the_keeper_runs(monkeypatch, tmp_path, start, run_job):
    started = tmp_path / "started"
    slow_start = f"import time\ntime.sleep(3)\nopen({str(started)!r}, 'w').close()\n"
    monkeypatch.setattr(keeper, "PROGRAM", slow_start + keeper.PROGRAM)
    start(lambda job: started.exists())
    assert run_job().result == b"true"


def test_a_worker_that_is_suspended_or_killed_loses_its_lease(client, name, spawn):
    for number in (signal.SIGSTOP, signal.SIGKILL):
        name += "."
        worker, job = spawn(name, "hang"), running_job(client, name)
        os.kill(worker.pid, number)
        until(lambda job=job: client.get(job).state != wire.JOB_STATE_RUNNING)


def test_a_job_that_kills_its_worker_takes_no_other_with_it(client, name, spawn):
    options = {"max_attempts": 2, "retry_delay_ms": 1, "allow_unknown_handler": True}
    guilty, *others = client.submit_bulk(name, ["guilty", "", ""], **options)
    for _ in range(2):
        assert spawn(name, "crash").wait(TIMEOUT) == 1
    spawn(name, "crash")
    assert {client.wait(job.id, TIMEOUT).state for job in others} == {"completed"}
    assert client.wait(guilty.id, TIMEOUT).state == wire.JOB_STATE_DISCARDED


def test_a_job_that_has_killed_twice_spares_those_with_one_attempt(client, name, spawn):
    options = {"retry_delay_ms": 1, "allow_unknown_handler": True}
    guilty = client.submit(name, "guilty", max_attempts=3, **options)
    for _ in range(2):
        assert spawn(name, "crash").wait(TIMEOUT) == 1
    until(lambda: client.get(guilty.id).state == wire.JOB_STATE_AVAILABLE)
    others = client.submit_bulk(name, ["", ""], max_attempts=1, **options)
    assert spawn(name, "crash").wait(TIMEOUT) == 1
    spawn(name, "crash")
    assert {client.wait(job.id, TIMEOUT).state for job in others} == {"completed"}


def test_a_job_completes_without_waiting_for_a_thread_that_it_has_left(name, spawn, run_job):
    spawn(name, "leave_thread")
    assert run_job().state == wire.JOB_STATE_COMPLETED


@pytest.mark.parametrize("handler", ["hang", "hang_in_thread"])
def test_a_worker_says_that_it_is_stuck(client, name, cleanup, spawn, handler):
    name += handler
    worker = spawn(name, handler)
    reader = cleanup.enter_context(ThreadPoolExecutor())
    cleanup.callback(worker.kill)

    def next_line_with(word):
        return reader.submit(next, (line for line in worker.stderr if word in line)).result(TIMEOUT)

    job = client.submit(name)
    next_line_with("hangs")
    client.cancel(job.id)
    assert re.search(f"job {job.id} does not stop .* 1 of 1 slots", next_line_with("slots"))
    until(lambda: "stuck-1-of-1" in [label.name for each in client.workers() for label in each.labels])


def test_a_second_signal_ends_the_grace(client, name, spawn):
    worker, job = spawn(name, "hang"), running_job(client, name)
    # These two count as one.
    worker.send_signal(signal.SIGTERM)
    worker.send_signal(signal.SIGINT)
    with pytest.raises(subprocess.TimeoutExpired):
        worker.wait(2)
    worker.send_signal(signal.SIGINT)
    assert worker.wait(TIMEOUT) == 0
    assert client.get(job).state == wire.JOB_STATE_AVAILABLE


def test_a_stop_fails_only_the_started_jobs_that_have_one_attempt(client, name, cleanup, caplog):
    started, proceed = set(), threading.Event()
    cleanup.callback(proceed.set)
    worker = Worker(client, name, grace=0)

    @worker.handler(name)
    def handler(job):
        started.add(job.id)
        return proceed.wait(TIMEOUT) if job.payload == b"ignores the stop" else job.sleep(TIMEOUT)

    running = cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run)
    cleanup.callback(worker.stop)
    options = {"queue": name, "allow_unknown_handler": True}
    once = client.submit_bulk(name, ["ignores the stop", "stops"], max_attempts=1, **options)
    twice = client.submit(name, max_attempts=2, **options)
    until(lambda: len(started) == 3)
    worker.stop()
    running.result(TIMEOUT)
    reason = "interrupted because the worker stopped; not started again because max_attempts is 1"
    for job in (client.get(submitted.id) for submitted in once):
        assert (job.state, job.error) == (wire.JOB_STATE_DISCARDED, reason)
        assert f"job {job.id} failed: {reason}" in caplog.messages
    assert events(client.get(twice.id))[-1] == "released"


def test_a_stop_lets_an_interrupted_handler_clean_up(client, name, cleanup, monkeypatch):
    monkeypatch.setattr("raftdeck.worker.CLEANUP_TIMEOUT", TIMEOUT)
    started, cleaned = threading.Event(), threading.Event()
    worker = Worker(client, name, grace=0)

    @worker.handler(name)
    def handler(job):
        try:
            started.set()
            job.sleep(TIMEOUT)
        finally:
            until(worker._engine.is_closed)
            time.sleep(0.2)
            cleaned.set()

    running = cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run)
    cleanup.callback(worker.stop)
    client.submit(name, queue=name, allow_unknown_handler=True)
    assert started.wait(TIMEOUT)
    worker.stop()
    running.result(TIMEOUT)
    assert cleaned.is_set()


def test_a_stop_does_not_start_a_job_that_waits_for_a_label(client, name, cleanup, monkeypatch):
    started = []
    worker = Worker(client, name, labels={"gpu": 1}, grace=0)
    worker.handler(name)(lambda job: (started.append(job.id), job.sleep(TIMEOUT)))

    # The running job is interrupted first, and frees its label well before the other one is released.
    def running_first(engine):
        for lease in sorted(engine._held, key=lambda lease: -lease.phase):
            yield lease
            if worker._stopped.is_set():
                time.sleep(0.3)

    monkeypatch.setattr(Engine, "_leases", running_first)
    running = cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run)
    cleanup.callback(worker.stop)
    queues = {min(groups.of_queues([f"gpu-{n}"], 3)): f"gpu-{n}" for n in range(20)}.values()
    options = {"needs": ["gpu"], "max_attempts": 1, "allow_unknown_handler": True}
    jobs = [client.submit(name, queue=queue, **options).id for queue in queues]
    until(lambda: started and len(worker._jobs()) == 2)
    worker.stop()
    running.result(TIMEOUT)
    assert [events(client.get(job))[-1] for job in jobs if job not in started] == ["released"]


def test_a_job_with_one_attempt_is_released_if_it_has_not_started():
    lease = Lease(wire.ClaimedJob(id=1, max_attempts=1), 1)
    assert not lease.would_start_twice_after(RELEASED)
    lease.phase = Phase.STARTED
    assert lease.would_start_twice_after(RELEASED)


def test_an_async_handler_runs_and_is_cancelled(client, name, start, run_job):
    started, cancelled = [], []

    async def exits():
        sys.exit(3)

    async def handler(job):
        started.append(job.id)
        try:
            if job.json().get("exits"):
                await asyncio.create_task(exits())
            await asyncio.sleep(job.json()["seconds"])
        except asyncio.CancelledError:
            cancelled.append(job.id)
            raise
        return {"slept": True}

    start(handler)
    assert "SystemExit" in run_job({"exits": True}, max_attempts=1).error
    assert run_job({"seconds": 0}).result == b'{"slept":true}'
    job = client.submit(name, {"seconds": 600})
    until(lambda: job.id in started)
    client.call(wire.ChangeJobRequest(id=job.id, change="terminate"))
    until(lambda: cancelled == [job.id])


def test_a_step_is_reported_until_the_outage_ends_or_the_worker_stops():
    client = Mock()
    client.call.side_effect = [NotDone("down"), Unknown("silent"), None, NotDone("down")]
    job = Job(client, wire.ClaimedJob(id=1))
    assert job.step("charge", lambda: job._interrupt("unrenewed") or "paid") == b"paid"
    job = Job(client, wire.ClaimedJob(id=2))
    with pytest.raises(NotDone):
        job.step("mail", job._worker_stopped.set)


def test_a_client_takes_a_timeout_that_its_worker_ignores(cluster, client, name, cleanup):
    hasty = AsyncClient(cluster.addresses(), timeout=1e-9)
    for call in (lambda: hasty.client.submit("echo"), lambda: asyncio.run(hasty.get(1)), hasty.client.group_count):
        with pytest.raises(NotDone, match="no time to ask a node"):
            call()
    worker = Worker(hasty.client, name)
    worker.handler(name)(lambda job: job.step("only", lambda: "done"))
    cleanup.callback(cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run).result, TIMEOUT)
    cleanup.callback(worker.stop)
    job = client.wait(client.submit(name, allow_unknown_handler=True).id, TIMEOUT)
    assert job.result == hasty.client.get(job.id, TIMEOUT).result == b"done"
    for wrong in (0, float("nan"), "5"):
        with pytest.raises(ValueError, match=f"expected a timeout of more than 0 seconds, got {wrong!r}"):
            Client("localhost:7101", timeout=wrong)


def test_a_url_is_no_address():
    with pytest.raises(ValueError, match="expected an address as HOST:PORT, got 'http://localhost:7101'"):
        Client("http://localhost:7101")


def test_what_a_retry_cannot_mend_is_not_retried(start, run_job):
    start(lambda job: {"large": "x" * 70_000, "object": object()}[job.json()])
    for payload, error in [('"large"', "65536"), ('"object"', "cannot be encoded"), ("{", "not JSON")]:
        job = run_job(payload, retry_delay_ms=1)
        assert (job.state, job.attempt) == (wire.JOB_STATE_DISCARDED if payload == "{" else wire.JOB_STATE_COMPLETED, 1)
        assert error in job.error


def test_the_command_replaces_a_process_whose_handler_does_not_stop(cluster, client, name, cleanup, tmp_path, run_job):
    folder = tmp_path
    program = WORKER.replace("worker.run()", "").replace("sys.argv[1]", repr(cluster.addresses()))
    program = program.replace("sys.argv[2]", repr(name)).replace("sys.argv[3]", "'hang'")
    Path(folder, "app.py").write_text(program + "worker.handler('pid')(lambda job: __import__('os').getpid())")
    command = [sys.executable, "-m", "raftdeck", "worker"]
    wrong = subprocess.run([*command, "app:x"], cwd=folder, capture_output=True, text=True, timeout=TIMEOUT)
    assert (wrong.returncode, wrong.stderr) == (2, "error: app has no Worker named x\n")
    command += ["app:worker", "--processes", "2"]
    supervisor = cleanup.enter_context(subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL))
    cleanup.callback(supervisor.kill)
    wait_for_handler(client, name)
    # Each process has one slot.
    for gil in ("", "600", "600"):
        assert run_job(gil, timeout_ms=300, max_attempts=1).state == wire.JOB_STATE_DISCARDED
    pid = int(client.wait(client.submit("pid").id, TIMEOUT).result)
    supervisor.terminate()
    assert supervisor.wait(TIMEOUT) == 0
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.parametrize(
    ("program", "message"),
    [
        ("import a_missing_dependency", 'app.py", line 1'),
        ("import threading, time; threading.Thread(target=time.sleep, args=[600]).start(); int('')", 'app.py", line 1'),
        ("import sys; sys.exit('no DATABASE_URL')", "SystemExit: no DATABASE_URL"),
        ("import os; os._exit(1)", "ended with 1 while it loaded app:worker"),
    ],
)
def test_the_command_exits_if_it_cannot_load_the_application(tmp_path, program, message):
    Path(tmp_path, "app.py").write_text(program)
    command = [sys.executable, "-m", "raftdeck", "worker", "app:worker"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == 2
    assert message in ended.stderr


@pytest.mark.parametrize("error", ["OSError", "ValueError"])
def test_the_command_exits_if_a_hook_fails_at_the_first_start(cluster, tmp_path, error):
    Path(tmp_path, "app.py").write_text(
        "import raftdeck\n"
        f"worker = raftdeck.Worker(raftdeck.Client({cluster.addresses()!r}))\n"
        "@worker.on_startup\n"
        f"def connect(): raise {error}\n"
    )
    command = [sys.executable, "-m", "raftdeck", "worker", "app:worker"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == 2
    assert 'app.py", line 4' in ended.stderr


@pytest.mark.parametrize(("place", "call"), [("import", "connect()"), ("hook", "worker.on_startup(connect)")])
def test_the_command_outlasts_a_restart_that_cannot_load_the_application(
    cluster, client, name, cleanup, tmp_path, place, call
):
    name += f"_{place}"  # The cluster still lists the worker of the other case.
    Path(tmp_path, "app.py").write_text(
        "import os, raftdeck\n"
        "def connect():\n"
        "    if os.path.exists('outage'):\n"
        "        os.remove('outage')\n"
        "        raise ValueError('the database is down')\n"
        f"worker = raftdeck.Worker(raftdeck.Client({cluster.addresses()!r}))\n"
        f"{call}\n"
        f"worker.handler({name!r})(lambda job: os._exit(1) if job.attempt == 1 else 'survived')\n"
    )
    command = [sys.executable, "-m", "raftdeck", "worker", "app:worker"]
    supervisor = cleanup.enter_context(subprocess.Popen(command, cwd=tmp_path))
    cleanup.callback(supervisor.terminate)
    wait_for_handler(client, name)
    Path(tmp_path, "outage").touch()
    job = client.submit(name).id
    until(lambda: supervisor.poll() is not None or client.get(job).result)
    assert supervisor.poll() is None
    assert not Path(tmp_path, "outage").exists()


def test_the_command_replaces_a_process_that_a_handler_ends_with_code_2(cluster, client, name, cleanup, tmp_path):
    Path(tmp_path, "app.py").write_text(
        "import os, raftdeck\n"
        f"worker = raftdeck.Worker(raftdeck.Client({cluster.addresses()!r}))\n"
        f"worker.handler({name!r})(lambda job: os._exit(2) if job.attempt == 1 else 'survived')\n"
    )
    command = [sys.executable, "-m", "raftdeck", "worker", "app:worker"]
    supervisor = cleanup.enter_context(subprocess.Popen(command, cwd=tmp_path))
    cleanup.callback(supervisor.terminate)
    wait_for_handler(client, name)
    assert client.wait(client.submit(name).id, TIMEOUT).result == b"survived"


def test_the_async_client_manages_jobs_schedules_and_limits_of_all_groups(cluster):
    async def manage():
        async with AsyncClient(cluster.addresses()) as client:
            await client.pause("held")
            jobs = await asyncio.gather(*(client.submit("echo", [n], queue="held") for n in range(1100)))
            assert len(await client.jobs("available", queue="held", limit=2000)) == 1100
            await client.cancel(jobs[0].id)
            assert [job.id for job in await client.jobs("cancelled", queue="held")] == [jobs[0].id]
            await client.retry(jobs[0].id)
            with pytest.raises(TimeoutError):
                await client.wait(jobs[0].id, 0.1)
            waiting = await client.submit("echo", {"a": 1}, events="go")
            assert await client.event("go") == 1
            assert (await client.wait(waiting.id, TIMEOUT)).result == b'{"a":1}'

            await client.set_limits("held", rate=(5, timedelta(minutes=1)))
            await client.resume("held")
            assert [limit.rate.period_ms for limit in await client.limits()] == [60000]
            await client.set_schedule("report", "@yearly", "echo", queue="reports")
            await client.pause_schedule("report")
            assert [status.HasField("paused") for status in await client.schedules()] == [True]
            await client.resume_schedule("report")
            assert [status.HasField("paused") for status in await client.schedules()] == [False]
            await client.remove_schedule("report")
            assert await client.schedules() == []

    asyncio.run(manage())


def test_a_refusal_passes_between_processes(client):
    with pytest.raises(Refused) as refused:
        client.submit("no such handler")
    copy = pickle.loads(pickle.dumps(refused.value))
    assert (copy.code, str(copy)) == (refused.value.code, str(refused.value))


def test_times_and_names_are_not_misread(client):
    job = client.submit("echo", run_at=datetime(2099, 1, 1, tzinfo=timezone.utc), needs="gpu").id
    assert (client.get(job).run_at_ms, client.get(job).needs) == (4070908800000, ["gpu"])
    with pytest.raises(ValueError, match="not seconds"):
        client.submit("echo", run_at_ms=int(time.time()))
    with pytest.raises(TypeError, match="time zone"):
        client.submit("echo", run_at=datetime(2099, 1, 1, tzinfo=timezone.utc).replace(tzinfo=None))
    with pytest.raises(TypeError, match="timedelta"):
        client.submit("echo", delay="5")
    overdue = client.submit("echo", delay=timedelta(seconds=-1))
    assert overdue.state == wire.JOB_STATE_AVAILABLE

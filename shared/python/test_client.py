"""Tests locks, credentials, and the methods for pipelines and schedules on real clusters."""

import asyncio
import codecs
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from unittest import mock
from uuid import UUID

import pytest
from local_cluster import TIMEOUT, until
from raftdeck import AsyncClient, Client, Discard, LockLost, NotDone, Refused, Unknown, Worker, wire
from raftdeck.options import NAMES
from test_processes import FORKS

HERE = Path(__file__).resolve().parent


@pytest.fixture
def start(client, name, cleanup):
    """Starts a worker whose handler has the name of the test."""

    def start(handler):
        worker = Worker(client, name)
        worker.handler(name)(handler)
        cleanup.callback(cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run).result, TIMEOUT)
        cleanup.callback(worker.stop)

    return start


@pytest.fixture
def submit(client, name):
    return lambda payload, **fields: client.submit(name, payload, allow_unknown_handler=True, **fields).id


def test_the_async_client_has_each_method():
    missing = {name for name in dir(Client) if name[0] != "_"} - set(dir(AsyncClient("127.0.0.1:1")))
    assert missing == {"group_count", "in_group"}


def test_a_worker_claims_while_its_ack_has_no_answer_and_learns_of_a_refusal(cluster, name, cleanup, caplog, submit):
    second_runs = threading.Event()

    class Slow(Client):
        def _send(self, address, request, deadline, patience):
            if isinstance(request, wire.AckRequest):
                second_runs.wait(2 * TIMEOUT)
                request.acks[0].lease.token += 1
            return super()._send(address, request, deadline, patience)

    for payload in ("first", "second"):
        submit(payload, queue=name)
    worker = Worker(cleanup.enter_context(Slow(cluster.addresses())), queues=[name], concurrency=1)
    worker.handler(name)(lambda job: second_runs.set() if job.payload == b"second" else None)
    with caplog.at_level("WARNING", "raftdeck"):
        cleanup.callback(cleanup.enter_context(ThreadPoolExecutor()).submit(worker.run).result, TIMEOUT)
        cleanup.callback(worker.stop)
        assert second_runs.wait(TIMEOUT)
        until(lambda: any("cannot settle job" in line for line in caplog.messages))


def test_the_handler_of_a_signal_can_call_while_its_thread_waits_for_an_answer(client, name, cleanup, submit):
    jobs = []
    before = signal.signal(signal.SIGALRM, lambda *_: jobs.append(submit("x", queue=name)))
    cleanup.callback(signal.signal, signal.SIGALRM, before)
    signal.setitimer(signal.ITIMER_REAL, 0.5)
    claim = {"worker": "w", "queues": [name], "handlers": [name], "max_jobs": 1, "lease_ms": 10_000}
    claimed = client.call(wire.ClaimRequest(**claim, wait_ms=5000))
    assert [job.id for job in claimed.jobs] == jobs
    assert len(jobs) == 1


def test_a_lock_outlasts_its_ttl_fences_and_is_that_of_the_command_line(cluster, client, name, cleanup):
    command = cluster.command("lock", name, "--", "printenv", "FENCE_TOKEN")
    with client.lock(name, ttl=5) as lock:
        other = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        with pytest.raises(TimeoutError), client.lock(name, timeout=6):
            pass
        assert other.poll() is None
        client.submit("echo", fence=lock.fence)
    assert int(other.communicate(timeout=TIMEOUT)[0]) > lock.token
    with pytest.raises(Refused):
        client.submit("echo", fence=lock.fence)


def test_a_lock_that_is_lost_says_so(cluster, client, own_cluster, name):
    with pytest.raises(LockLost, match="key was deleted"), client.lock(name) as lock:
        cluster.run("keys", "delete", "--prefix", f"{name}/")
        until(lambda: lock.check())
    single = own_cluster.up("--nodes", "1")
    with Client(single.addresses()) as own:
        with pytest.raises(LockLost, match="not renewed in time"), own.lock(name, ttl=1):
            single.run("kill", "--hard", "n1")
            time.sleep(1)


def test_an_async_lock_admits_up_to_its_limit(cluster, client, name):
    async_client, inside, counts = AsyncClient(cluster.addresses()), set(), []

    async def hold(seconds):
        async with async_client.lock(name, limit=2) as lock:
            inside.add(lock.token)
            counts.append(len(inside))
            await asyncio.sleep(seconds)
            inside.remove(lock.token)

    async def compete():
        await asyncio.gather(*(hold(0.5) for _ in range(5)))
        async with async_client.lock(name, limit=2), async_client.lock(name, limit=2):
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(hold(0), 0.3)
            with pytest.raises(Refused, match="limit 2, not 1"), client.lock(name):
                pass

    asyncio.run(compete())
    assert (len(counts), max(counts)) == (5, 2)
    assert name not in cluster.run("keys", "get", "--prefix", name[:-1])


def test_a_retry_revives_dependents_which_get_the_results_of_their_parents(client, start, submit):
    broken = [True]

    def handler(job):
        if broken and job.json() == 1:
            raise Discard("broken")
        return job.json() + sum(parent.json() for parent in job.parents)

    first = submit(1, batch="firsts")
    left = submit(10, after=[wire.After(job=first)], queue="other")
    right = submit(100, after=[wire.After(job=left)])
    both = submit(1000, after=[wire.After(job=first), wire.After(job=right)])
    of_batch = submit(7, after=[wire.After(batch="firsts")])
    by_hand = submit(0, after=[wire.After(job=first)])
    client.cancel(by_hand)
    start(handler)
    for job in (both, right, of_batch):
        assert client.wait(job, TIMEOUT).state == wire.JOB_STATE_CANCELLED
    assert client.retry(left).refused
    broken.clear()
    client.retry(first, dependents=True)
    assert [client.wait(job, TIMEOUT).result for job in (both, of_batch)] == [b"1112", b"7"]
    assert client.get(by_hand).state == wire.JOB_STATE_CANCELLED
    assert [job.id for job in client.jobs(batch="firsts")] == [first]


def test_a_retry_reports_a_dependent_that_stays_cancelled(client):
    first, second = (client.submit("echo", events="never").id for _ in range(2))
    child = client.submit("echo", after=[wire.After(job=first), wire.After(job=second)]).id
    client.cancel(first)
    client.cancel(second)
    assert client.wait(child, TIMEOUT).state == wire.JOB_STATE_CANCELLED
    assert f"depends on job {second}" in client.retry(first, dependents=True).refused


def test_a_job_that_expires_before_it_is_due_is_refused(client):
    client.submit("echo", delay_ms=60_000, expires_ms=120_000)
    with pytest.raises(Refused, match="could never run"):
        client.submit("echo", delay_ms=60_000, expires_ms=1_000)


def test_a_purge_needs_a_filter(client):
    with pytest.raises(Refused, match="expected a queue, a state or an age"):
        client.purge()
    with pytest.raises(ValueError, match="queue"):
        client.purge(queue="", state="completed")


def test_a_worker_cannot_have_a_built_in_handler(client):
    with pytest.raises(ValueError, match="built in"):
        Worker(client).handler("sleep")


def test_common_values_are_encoded_as_json(client):
    @dataclass
    class Receipt:
        id: UUID
        paid: list

    class Model:
        def model_dump(self, *, mode):
            return {"mode": mode}

    at = datetime(2027, 3, 1, 12, tzinfo=timezone.utc)
    job = client.submit("echo", Receipt(UUID(int=7), [at, {at.date(): Decimal("9.90")}, Model()]))
    paid = ["2027-03-01T12:00:00+00:00", {"2027-03-01": "9.90"}, {"mode": "json"}]
    assert json.loads(client.wait(job.id, TIMEOUT).result) == {"id": str(UUID(int=7)), "paid": paid}


def test_a_handler_that_reads_a_missing_result_is_discarded(client, name, start):
    start(lambda job: job.parents[0].result)
    parent = client.wait(client.submit("echo", bytes(70_000)).id, TIMEOUT)
    after = {"job": parent.id, "wait_only": True}
    child = client.wait(client.submit(name, after=after, allow_unknown_handler=True).id, TIMEOUT)
    assert (child.state, child.attempt) == (wire.JOB_STATE_DISCARDED, 1)
    assert child.error.startswith(f"job {parent.id} completed with no result")


def test_every_field_of_a_new_job_is_an_option():
    set_by_tasks = {"is_task", "unset"}
    assert set(wire.NewJob.DESCRIPTOR.fields_by_name) - set(NAMES) == {"handler", "payload", *set_by_tasks}


def test_a_retry_with_force_does_not_wait(client):
    job = client.submit("echo", events="never").id
    client.cancel(job)
    assert client.retry(job, force=True).overrode
    assert client.wait(job, TIMEOUT).state == wire.JOB_STATE_COMPLETED


def test_a_handler_learns_the_time_of_its_schedule(client, name, start):
    start(lambda job: f"{job.schedule} {job.scheduled_at.isoformat()}")
    start, hour = datetime(2024, 1, 1, tzinfo=timezone.utc), timedelta(hours=1)
    options = {"jitter": hour / 36_000, "allow_unknown_handler": True, "overlap": "allow"}
    until(lambda: name in str(client.workers()))
    client.set_schedule("new-year", "@yearly", name, **options)
    with pytest.raises(Refused):
        client.set_schedule("new-year", "@daily", "echo", replace=False)
    assert client.backfill("new-year", start - hour, start + hour) == 1
    status = client.schedule("new-year")
    assert (status.schedule.jitter_ms, len(status.upcoming_ms)) == (100, 3)
    job = client.wait(status.history[0].job, TIMEOUT)
    assert job.result == b"new-year 2024-01-01T00:00:00+00:00"
    with pytest.raises(Refused, match="no schedule"):
        client.schedule("absent")


def test_a_bulk_submit_refuses_one_unique_key_for_its_jobs(client, name):
    with pytest.raises(ValueError, match="2 payloads"):
        client.submit_bulk("echo", ["a", "b"], queue=name, unique=name)
    assert client.count(queue=name) == 0


def test_jobs_are_submitted_in_bulk_changed_and_deleted(client, name):
    queue = name
    client.pause(queue)
    a, b, c = (job.id for job in client.submit_bulk("echo", ["a", {"b": 1}, None], queue=queue))
    assert client.suspend(a).state == wire.JOB_STATE_SUSPENDED
    assert client.unsuspend(a).state == wire.JOB_STATE_AVAILABLE
    assert [client.terminate(job).state for job in (b, c)] == [wire.JOB_STATE_CANCELLED] * 2
    assert [job.id for job in client.jobs(queue=queue, before=c, limit=1)] == [b]
    assert client.jobs(queue=queue, older_than=timedelta(hours=1)) == []
    assert (client.delete(a, b), client.count(queue=queue)) == ([a], 2)
    client.purge(queue=queue, state="cancelled")
    until(lambda: client.count(queue=queue) == 1)
    with pytest.raises(ValueError, match="discarded.*got 'dead'"):
        client.jobs("dead")


def test_a_worker_is_made_quiet_and_a_limit_shows_what_waits(client, name, start, submit):
    start(lambda job: None)
    client.set_limits(name, rate=(1, timedelta(hours=1)))
    client.wait([submit("", queue=name) for _ in range(2)][0], TIMEOUT)
    assert [(wait.queue, wait.waiting) for wait in client.waits()] == [(name, 1)]
    client.quiet(name)
    assert [worker.quiet for worker in client.workers() if worker.name == name] == [True]


def test_credentials_may_have_a_byte_order_mark_and_wrong_ones_are_named(own_cluster):
    secure = own_cluster.up("--nodes", "1", "--tls")
    ca, cert, key, token = map(secure.folder.joinpath, ("ca.crt", "client.admin.crt", "client.admin.key", "t"))
    for file in (ca, cert, key):
        file.write_bytes(codecs.BOM_UTF8 + (secure.folder / "certs" / file.name).read_bytes())
    address = secure.addresses()
    subprocess.run([sys.executable, "-c", FORKS, address, "open", ca, cert, key], check=True, capture_output=True)
    secure.run("user", "add", "app", "--role", "submitter")
    token.write_text(secure.run("token", "create", "app"), "utf-8-sig")
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        saved = {}
        for name, file in {"ca": ca, "cert": cert, "key": key, "token_file": token}.items():
            saved[name] = file.with_name(f"{file.name}.{encoding}")
            saved[name].write_text(f"\ufeff{file.read_text('utf-8-sig')}\n\n", encoding, newline="\r\n")
        for names in (["ca", "cert", "key"], ["ca", "token_file"]):
            with Client(address, **{name: saved[name] for name in names}) as client:
                assert client.get(client.submit("echo", "hi").id).payload == b"hi"
    (blank := secure.folder / "blank").write_text("\r\n", "utf-16")
    for files, error in [
        ({"ca": f"{ca}.absent"}, "cannot read the ca file: No such file.*ca.crt.absent"),
        ({"ca": ca, "token_file": secure.folder}, "cannot read the token file: Is a directory"),
        ({"ca": ca, "token_file": ca}, "one word of ASCII in the token_file .*ca.crt"),
        ({"ca": ca, "token_file": blank}, "one word of ASCII in the token_file .*blank"),
        ({"ca": key}, "certificate as PEM in the ca file .*admin.key"),
        ({"ca": ca, "cert": ca, "key": key}, "cannot use the cert file .*ca.crt with .*admin.key"),
    ]:
        with pytest.raises((OSError, ValueError), match=error):
            Client(address, **files)


def test_a_copy_of_this_folder_alone_installs(tmp_path):
    folder = tmp_path
    shutil.copytree(HERE, folder / "copy", ignore=shutil.ignore_patterns("build", "*.egg-info"))
    install = [sys.executable, "-m", "pip", "-qq", "install", "--no-deps", "--target", "installed", "./copy"]
    subprocess.run(install, cwd=folder, check=True)
    program = [sys.executable, "-c", "import raftdeck.celery.backend as b; print(b.pb.__file__)"]
    found = subprocess.check_output(program, cwd=folder, env={**os.environ, "PYTHONPATH": "installed"}, text=True)
    assert Path(found.strip()) == folder.resolve() / "installed/raftdeck/keys_pb2.py"


def test_a_delete_that_fails_halfway_does_not_say_that_nothing_was_done(client):
    outage = NotDone("no leader")
    with mock.patch.object(client, "call", side_effect=[outage, wire.DeleteReply(), outage]):
        with pytest.raises(NotDone):
            client.delete(*range(1, 1002))
        with pytest.raises(Unknown, match="first 1000 of 1001"):
            client.delete(*range(1, 1002))

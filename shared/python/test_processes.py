"""Tests the package in programs that fork, get signals, hold the GIL or use asyncio."""

import asyncio
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

from raftdeck import AsyncClient, Client, Refused, Worker, wire
from test_worker import WITHIN, cluster, events, until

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
import ctypes, multiprocessing, sys, time
import raftdeck.worker
from raftdeck import Client, Worker
raftdeck.worker.STUCK_AFTER = 0.1
worker = Worker(Client(sys.argv[1]), concurrency=8 if "gil" in sys.argv else 1, lease=3, grace=600)

def pool(job):
    with multiprocessing.get_context("fork").Pool(2) as processes:
        processes.apply_async(time.sleep, (600,))
        return processes.apply(abs, (-7,))

def gil(job):
    ctypes.PyDLL(None).sleep(int(job.payload))
    job.sleep(1)

def hang(job):
    if job.payload:
        gil(job)
    time.sleep(600)

worker.handler(sys.argv[2])(globals()[sys.argv[3]])
worker.run()
"""


class ProcessTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.addresses = cls.enterClassContext(cluster("--nodes", "3", "--groups", "3")).addresses()
        cls.client = cls.enterClassContext(Client(cls.addresses))

    def setUp(self):
        self.name = self._testMethodName

    def wait_for_handler(self):
        groups = [self.client.in_group(group) for group in (2, 3)]
        until(lambda: all(any(self.name in w.handlers for w in g.call(wire.WorkersRequest()).workers) for g in groups))

    def spawn(self, handler):
        command = [sys.executable, "-c", WORKER, self.addresses, self.name, handler]
        process = self.enterContext(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
        self.addCleanup(process.kill)
        self.wait_for_handler()
        return process

    def start(self, handler):
        worker = Worker(self.client, self.name, lease=2)
        worker.handler(self.name)(handler)
        self.addCleanup(self.enterContext(ThreadPoolExecutor()).submit(worker.run).result, WITHIN)
        self.addCleanup(worker.stop)
        self.wait_for_handler()

    def run_job(self, payload="", **fields):
        return self.client.wait(self.client.submit(self.name, payload, **fields).id, WITHIN)

    def running_job(self):
        job = self.client.submit(self.name).id
        until(lambda: self.client.get(job).state == wire.JOB_STATE_RUNNING)
        return job

    def test_each_child_of_a_fork_gets_jobs_of_its_own(self):
        secure = self.enterContext(cluster("--nodes", "1", "--tls"))
        files = [secure.folder / "certs" / name for name in ("ca.crt", "client.admin.crt", "client.admin.key")]
        for arguments in ([self.addresses, "open"], [self.addresses, "closed"], [secure.addresses(), "open", *files]):
            command = [sys.executable, "-c", FORKS, *arguments]
            ids = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=3 * WITHIN).stdout.split()
            self.assertEqual((len(ids), len(set(ids))), (125, 125), arguments)

    def test_a_pool_in_a_handler_ends(self):
        self.spawn("pool")
        self.assertEqual([self.run_job().result for _ in range(5)], [b"7"] * 5)

    def test_a_handler_that_holds_the_gil_keeps_its_lease(self):
        self.spawn("gil")
        # They come with one claim.
        self.client.pause("gil")
        jobs = [self.client.submit(self.name, seconds, queue="gil").id for seconds in ("7", "0", "0", "0")]
        self.client.resume("gil")
        for job in jobs:
            self.assertEqual(events(self.client.wait(job, WITHIN)), ["submitted", "claimed", "completed"])

    def test_a_worker_that_is_suspended_or_killed_loses_its_lease(self):
        for number in (signal.SIGSTOP, signal.SIGKILL):
            self.name += "."
            worker, job = self.spawn("hang"), self.running_job()
            os.kill(worker.pid, number)
            until(lambda job=job: self.client.get(job).state != wire.JOB_STATE_RUNNING)

    def test_a_worker_says_that_it_is_stuck(self):
        worker = self.spawn("hang")
        job = self.run_job(timeout=timedelta(seconds=0.5), max_attempts=1)
        line = self.enterContext(ThreadPoolExecutor()).submit(next, (text for text in worker.stderr if "slots" in text))
        self.addCleanup(worker.kill)
        self.assertRegex(line.result(WITHIN), f"job {job.id} does not stop .* 1 of 1 slots")
        until(lambda: "stuck-1-of-1" in [label.name for each in self.client.workers() for label in each.labels])

    def test_a_second_signal_ends_the_grace(self):
        worker, job = self.spawn("hang"), self.running_job()
        # These two count as one.
        worker.send_signal(signal.SIGTERM)
        worker.send_signal(signal.SIGINT)
        self.assertRaises(subprocess.TimeoutExpired, worker.wait, 2)
        worker.send_signal(signal.SIGINT)
        self.assertEqual(worker.wait(WITHIN), 0)
        self.assertEqual(self.client.get(job).state, wire.JOB_STATE_AVAILABLE)

    def test_an_async_handler_runs_and_is_cancelled(self):
        cancelled = []

        async def exits():
            sys.exit(3)

        async def handler(job):
            try:
                if job.json().get("exits"):
                    await asyncio.create_task(exits())
                await asyncio.sleep(job.json()["seconds"])
            except asyncio.CancelledError:
                cancelled.append(job.id)
                raise
            return {"slept": True}

        self.start(handler)
        self.assertIn("SystemExit", self.run_job({"exits": True}, max_attempts=1).error)
        self.assertEqual(self.run_job({"seconds": 0}).result, b'{"slept":true}')
        job = self.run_job({"seconds": 600}, timeout_ms=300, max_attempts=1)
        until(lambda: cancelled == [job.id])

    def test_what_a_retry_cannot_mend_is_not_retried(self):
        self.start(lambda job: {"large": "x" * 70_000, "object": object()}[job.json()])
        for payload, error in [('"large"', "65536"), ('"object"', "cannot be stored"), ("{", "no JSON")]:
            job = self.run_job(payload, retry_delay_ms=1)
            self.assertEqual((job.state, job.attempt), (wire.JOB_STATE_DISCARDED, 1))
            self.assertIn(error, job.error)

    def test_the_command_replaces_a_process_whose_handler_does_not_stop(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        program = WORKER.replace("worker.run()", "").replace("sys.argv[1]", repr(self.addresses))
        program = program.replace("sys.argv[2]", repr(self.name)).replace("sys.argv[3]", "'hang'")
        Path(folder, "app.py").write_text(program + "worker.handler('pid')(lambda job: __import__('os').getpid())")
        command = [sys.executable, "-m", "raftdeck", "worker"]
        wrong = subprocess.run([*command, "app:x"], cwd=folder, capture_output=True, text=True, timeout=WITHIN)
        self.assertEqual((wrong.returncode, wrong.stderr), (2, "error: app has no Worker named x\n"))
        command += ["app:worker", "--processes", "2"]
        supervisor = self.enterContext(subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL))
        self.addCleanup(supervisor.kill)
        self.wait_for_handler()
        # Each process has one slot.
        for gil in ("", "600", "600"):
            self.assertEqual(self.run_job(gil, timeout_ms=300, max_attempts=1).state, wire.JOB_STATE_DISCARDED)
        pid = int(self.client.wait(self.client.submit("pid").id, WITHIN).result)
        supervisor.terminate()
        self.assertEqual(supervisor.wait(WITHIN), 0)
        self.assertRaises(ProcessLookupError, os.kill, pid, 0)

    def test_the_async_client_manages_jobs_schedules_and_limits_of_all_groups(self):
        async def manage():
            async with AsyncClient(self.addresses) as client:
                await client.pause("held")
                jobs = await asyncio.gather(*(client.submit("echo", [n], queue="held") for n in range(1100)))
                self.assertEqual(len(await client.jobs("available", queue="held", limit=2000)), 1100)
                await client.cancel(jobs[0].id)
                self.assertEqual([job.id for job in await client.jobs("cancelled", queue="held")], [jobs[0].id])
                await client.retry(jobs[0].id)
                with self.assertRaises(TimeoutError):
                    await client.wait(jobs[0].id, 0.1)
                waiting = await client.submit("echo", {"a": 1}, events="go")
                self.assertEqual(await client.event("go"), 1)
                self.assertEqual((await client.wait(waiting.id, WITHIN)).result, b'{"a":1}')

                await client.set_limits("held", rate=(5, timedelta(minutes=1)))
                await client.resume("held")
                self.assertEqual([limit.rate.period_ms for limit in await client.limits()], [60_000])
                await client.set_schedule("report", "@yearly", "echo", queue="reports")
                await client.pause_schedule("report")
                self.assertEqual([status.HasField("paused") for status in await client.schedules()], [True])
                await client.resume_schedule("report")
                self.assertEqual([status.HasField("paused") for status in await client.schedules()], [False])
                await client.remove_schedule("report")
                self.assertEqual(await client.schedules(), [])

        asyncio.run(manage())

    def test_a_refusal_passes_between_processes(self):
        with self.assertRaises(Refused) as refused:
            self.client.submit("no such handler")
        copy = pickle.loads(pickle.dumps(refused.exception))
        self.assertEqual((copy.code, str(copy)), (refused.exception.code, str(refused.exception)))

    def test_times_and_names_are_not_misread(self):
        job = self.client.submit("echo", run_at=datetime(2099, 1, 1, tzinfo=UTC), needs="gpu").id
        self.assertEqual((self.client.get(job).run_at_ms, self.client.get(job).needs), (4_070_908_800_000, ["gpu"]))
        with self.assertRaisesRegex(ValueError, "not seconds"):
            self.client.submit("echo", run_at_ms=int(time.time()))
        with self.assertRaisesRegex(TypeError, "time zone"):
            self.client.submit("echo", run_at=datetime(2099, 1, 1, tzinfo=UTC).replace(tzinfo=None))
        with self.assertRaisesRegex(TypeError, "timedelta"):
            self.client.submit("echo", delay=5)


if __name__ == "__main__":
    unittest.main()

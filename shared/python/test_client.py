"""Tests locks, credentials, and the methods for pipelines and schedules on real clusters."""

import asyncio
import codecs
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import grpc
from raftdeck import AsyncClient, Client, Discard, LockLost, Refused, Worker, groups, wire
from raftdeck.stream import Stream
from test_processes import FORKS
from test_worker import BIN, HERE, WITHIN, cluster, until


class ClientTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(cluster("--nodes", "3", "--groups", "3"))
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses()))

    def setUp(self):
        self.name = self._testMethodName

    def start(self, handler):
        worker = Worker(self.client, self.name)
        worker.handler(self.name)(handler)
        self.addCleanup(self.enterContext(ThreadPoolExecutor()).submit(worker.run).result, WITHIN)
        self.addCleanup(worker.stop)

    def submit(self, payload, **fields):
        return self.client.submit(self.name, payload, allow_unknown_handler=True, **fields).id

    def test_the_async_client_has_each_method(self):
        missing = {name for name in dir(Client) if name[0] != "_"} - set(dir(AsyncClient("127.0.0.1:1")))
        self.assertEqual(missing, {"group_count", "in_group"})

    def test_all_threads_and_groups_share_one_stream_to_each_node(self):
        with Client(self.cluster.addresses()) as client, ThreadPoolExecutor(32) as threads:

            def submit(number):
                return client.submit(self.name, str(number), queue=f"q{number % 8}", allow_unknown_handler=True).id

            list(threads.map(submit, range(320)))  # This opens the sessions and the streams.
            with mock.patch.object(Stream, "call", autospec=True, side_effect=Stream.call) as call:
                ids = list(threads.map(submit, range(320)))
            self.assertGreaterEqual(call.call_count, 320)
            self.assertLessEqual(len({arguments.args[0] for arguments in call.call_args_list}), 3)
            self.assertEqual([client.get(job).payload for job in ids], [b"%d" % number for number in range(320)])

    def test_a_worker_claims_while_its_ack_has_no_answer_and_learns_of_a_refusal(self):
        second_runs = threading.Event()

        class Slow(Client):
            def _send(self, address, request, deadline, patience):
                if isinstance(request, wire.AckRequest) and not second_runs.is_set():
                    second_runs.wait(5)
                    request.acks[0].lease.token += 1
                return super()._send(address, request, deadline, patience)

        for payload in ("first", "second"):
            self.submit(payload, queue=self.name)
        worker = Worker(self.enterContext(Slow(self.cluster.addresses())), queues=[self.name], concurrency=1)
        worker.handler(self.name)(lambda job: second_runs.set() if job.payload == b"second" else None)
        with self.assertLogs("raftdeck", "WARNING") as logs:
            self.addCleanup(self.enterContext(ThreadPoolExecutor()).submit(worker.run).result, WITHIN)
            self.addCleanup(worker.stop)
            self.assertTrue(second_runs.wait(4))
            until(lambda: any("cannot settle job" in line for line in logs.output))

    def test_a_call_that_times_out_does_not_end_the_others_on_its_stream(self):
        claim = {"worker": "w", "queues": [self.name], "handlers": [self.name], "max_jobs": 1, "lease_ms": 10_000}
        self.client.call(wire.ClaimRequest(**claim))
        client = self.client.in_group(groups.of_queues([self.name], 3).pop())
        stream = Stream(client._leader, None, [], time.monotonic() + WITHIN)
        with ThreadPoolExecutor() as threads:
            patient = threads.submit(stream.call, wire.ClaimRequest(**claim, wait_ms=1500), client._group, WITHIN)
            until(lambda: stream._waiters)
            self.assertRaises(grpc.RpcError, stream.call, wire.ClaimRequest(**claim, wait_ms=1500), client._group, 0.1)
            self.assertTrue(stream.has_ended())
            self.assertEqual(list(patient.result().jobs), [])

    def test_the_handler_of_a_signal_can_call_while_its_thread_waits_for_an_answer(self):
        jobs = []
        before = signal.signal(signal.SIGALRM, lambda *_: jobs.append(self.submit("x", queue=self.name)))
        self.addCleanup(signal.signal, signal.SIGALRM, before)
        signal.setitimer(signal.ITIMER_REAL, 0.5)
        claim = {"worker": "w", "queues": [self.name], "handlers": [self.name], "max_jobs": 1, "lease_ms": 10_000}
        claimed = self.client.call(wire.ClaimRequest(**claim, wait_ms=5000))
        self.assertEqual([job.id for job in claimed.jobs], jobs)
        self.assertEqual(len(jobs), 1)

    def test_a_lock_outlasts_its_ttl_fences_and_is_that_of_the_command_line(self):
        command = [BIN / "raftdeck", "--dir", self.cluster.folder, "lock", self.name, "--", "printenv", "FENCE_TOKEN"]
        with self.client.lock(self.name, ttl=5) as lock:
            other = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
            with self.assertRaises(TimeoutError), self.client.lock(self.name, timeout=6):
                pass
            self.assertIsNone(other.poll())
            self.client.submit("echo", fence=lock.fence)
        self.assertGreater(int(other.communicate(timeout=WITHIN)[0]), lock.token)
        self.assertRaises(Refused, self.client.submit, "echo", fence=lock.fence)

    def test_a_lock_that_is_lost_says_so(self):
        with self.assertRaisesRegex(LockLost, "key was deleted"), self.client.lock(self.name) as lock:
            self.cluster.run("keys", "delete", "--prefix", f"{self.name}/")
            until(lambda: lock.check())
        with cluster("--nodes", "1") as single, Client(single.addresses()) as client:
            with self.assertRaisesRegex(LockLost, "not renewed in time"), client.lock(self.name, ttl=1):
                single.run("kill", "--hard", "n1")
                time.sleep(1)

    def test_an_async_lock_admits_up_to_its_limit(self):
        client, inside, counts = AsyncClient(self.cluster.addresses()), set(), []

        async def hold(seconds):
            async with client.lock(self.name, limit=2) as lock:
                inside.add(lock.token)
                counts.append(len(inside))
                await asyncio.sleep(seconds)
                inside.remove(lock.token)

        async def compete():
            await asyncio.gather(*(hold(0.5) for _ in range(5)))
            async with client.lock(self.name, limit=2), client.lock(self.name, limit=2):
                with self.assertRaises(TimeoutError):
                    await asyncio.wait_for(hold(0), 0.3)
                with self.assertRaisesRegex(Refused, "limit 2, not 1"), self.client.lock(self.name):
                    pass

        asyncio.run(compete())
        self.assertEqual((len(counts), max(counts)), (5, 2))
        self.assertNotIn(self.name, self.cluster.run("keys", "get", "--prefix", self.name[:-1]))

    def test_a_retry_revives_dependents_which_get_the_results_of_their_parents(self):
        broken = [True]

        def handler(job):
            if broken and job.json() == 1:
                raise Discard("broken")
            return job.json() + sum(parent.json() for parent in job.parents)

        first = self.submit(1, batch="firsts")
        left = self.submit(10, after=[wire.After(job=first)], queue="other")
        right = self.submit(100, after=[wire.After(job=left)])
        both = self.submit(1000, after=[wire.After(job=first), wire.After(job=right)])
        of_batch = self.submit(7, after=[wire.After(batch="firsts")])
        by_hand = self.submit(0, after=[wire.After(job=first)])
        self.client.cancel(by_hand)
        self.start(handler)
        for job in (both, right, of_batch):
            self.assertEqual(self.client.wait(job, WITHIN).state, wire.JOB_STATE_CANCELLED)
        self.assertTrue(self.client.retry(left).refused)
        broken.clear()
        self.client.retry(first, dependents=True)
        self.assertEqual([self.client.wait(job, WITHIN).result for job in (both, of_batch)], [b"1112", b"7"])
        self.assertEqual(self.client.get(by_hand).state, wire.JOB_STATE_CANCELLED)
        self.assertEqual([job.id for job in self.client.jobs(batch="firsts")], [first])

    def test_a_retry_with_force_does_not_wait(self):
        job = self.client.submit("echo", events="never").id
        self.client.cancel(job)
        self.assertTrue(self.client.retry(job, force=True).overrode)
        self.assertEqual(self.client.wait(job, WITHIN).state, wire.JOB_STATE_COMPLETED)

    def test_a_handler_learns_the_time_of_its_schedule(self):
        self.start(lambda job: f"{job.schedule} {job.scheduled_at.isoformat()}")
        start, hour = datetime(2024, 1, 1, tzinfo=UTC), timedelta(hours=1)
        options = {"jitter": hour / 36_000, "allow_unknown_handler": True, "overlap": "allow"}
        until(lambda: self.name in str(self.client.workers()))
        self.client.set_schedule("new-year", "@yearly", self.name, **options)
        self.assertRaises(Refused, self.client.set_schedule, "new-year", "@daily", "echo", replace=False)
        self.assertEqual(self.client.backfill("new-year", start - hour, start + hour), 1)
        status = self.client.schedule("new-year")
        self.assertEqual((status.schedule.jitter_ms, len(status.upcoming_ms)), (100, 3))
        job = self.client.wait(status.history[0].job, WITHIN)
        self.assertEqual(job.result, b"new-year 2024-01-01T00:00:00+00:00")
        self.assertRaisesRegex(Refused, "no schedule", self.client.schedule, "absent")

    def test_jobs_are_submitted_in_bulk_changed_and_deleted(self):
        client, queue = self.client, self.name
        client.pause(queue)
        a, b, c = (job.id for job in client.submit_bulk("echo", ["a", {"b": 1}, None], queue=queue))
        self.assertEqual(client.suspend(a).state, wire.JOB_STATE_SUSPENDED)
        self.assertEqual(client.unsuspend(a).state, wire.JOB_STATE_AVAILABLE)
        self.assertEqual([client.terminate(job).state for job in (b, c)], [wire.JOB_STATE_CANCELLED] * 2)
        self.assertEqual([job.id for job in client.jobs(queue=queue, before=c, limit=1)], [b])
        self.assertEqual(client.jobs(queue=queue, older_than=timedelta(hours=1)), [])
        self.assertEqual((client.delete(a, b), client.count(queue=queue)), ([a], 2))
        client.purge(queue=queue, state="cancelled")
        until(lambda: client.count(queue=queue) == 1)
        self.assertRaisesRegex(ValueError, "discarded.*got 'dead'", client.jobs, "dead")

    def test_a_worker_is_made_quiet_and_a_limit_shows_what_waits(self):
        self.start(lambda job: None)
        self.client.set_limits(self.name, rate=(1, timedelta(hours=1)))
        self.client.wait([self.submit("", queue=self.name) for _ in range(2)][0], WITHIN)
        self.assertEqual([(wait.queue, wait.waiting) for wait in self.client.waits()], [(self.name, 1)])
        self.client.quiet(self.name)
        self.assertEqual([worker.quiet for worker in self.client.workers() if worker.name == self.name], [True])

    def test_credentials_may_have_a_byte_order_mark_and_wrong_ones_are_named(self):
        secure = self.enterContext(cluster("--nodes", "1", "--tls"))
        ca, cert, key, token = map(secure.folder.joinpath, ("ca.crt", "client.admin.crt", "client.admin.key", "t"))
        for file in (ca, cert, key):
            file.write_bytes(codecs.BOM_UTF8 + (secure.folder / "certs" / file.name).read_bytes())
        address = secure.addresses()
        subprocess.run([sys.executable, "-c", FORKS, address, "open", ca, cert, key], check=True, capture_output=True)
        secure.run("user", "add", "app", "--role", "submitter")
        token.write_text(secure.run("token", "create", "app"), "utf-8-sig")
        for given in ({"token_file": token}, {"token": token.read_text("utf-8")}):
            with Client(address, ca=ca, **given) as client:
                self.assertEqual(client.get(client.submit("echo", "hi").id).payload, b"hi")
                with mock.patch.object(client, "_exchange", side_effect=AssertionError("not on the stream")):
                    client.submit("echo", "hi")
        for files, error in [
            ({"ca": f"{ca}.absent"}, "cannot read the ca file: No such file.*ca.crt.absent"),
            ({"ca": ca, "token_file": secure.folder}, "cannot read the token file: Is a directory"),
            ({"ca": ca, "token_file": ca}, "one word of ASCII in the token_file .*ca.crt"),
            ({"ca": key}, "certificate as PEM in the ca file .*admin.key"),
            ({"ca": ca, "cert": ca, "key": key}, "cannot use the cert file .*ca.crt with .*admin.key"),
        ]:
            self.assertRaisesRegex((OSError, ValueError), error, Client, address, **files)


class PackageTest(unittest.TestCase):
    def test_a_copy_of_this_folder_alone_installs(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(HERE, folder / "copy", ignore=shutil.ignore_patterns("build", "*.egg-info"))
        install = [sys.executable, "-m", "pip", "-qq", "install", "--no-deps", "--target", "installed", "./copy"]
        subprocess.run(install, cwd=folder, check=True)
        program = [sys.executable, "-c", "import raftdeck.celery.backend as b; print(b.pb.__file__)"]
        found = subprocess.check_output(program, cwd=folder, env={**os.environ, "PYTHONPATH": "installed"}, text=True)
        self.assertEqual(Path(found.strip()), folder.resolve() / "installed/raftdeck/keys_pb2.py")


if __name__ == "__main__":
    unittest.main()

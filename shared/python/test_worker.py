"""Tests the client and the worker on real clusters. `RAFTDECK_BIN` is the folder with the programs."""

import json
import logging
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import SimpleQueue
from threading import Event
from typing import Any

from raftdeck import Client, Discard, Interrupted, Job, NotDone, Refused, Snooze, StatusCode, Unknown, Worker, wire
from raftdeck.worker import Handler

HERE = Path(__file__).resolve().parent
BIN = Path(os.environ.get("RAFTDECK_BIN", HERE / "../../target/release"))
WITHIN = 20.0  # Only a test that fails waits this long.

logging.getLogger("raftdeck").addHandler(logging.NullHandler())


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def run(self, *arguments: str) -> str:
        command = [str(BIN / "raftdeck"), "--dir", str(self.folder), *arguments]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout

    def status(self) -> Any:
        return json.loads(self.run("status", "--json"))

    def addresses(self) -> str:
        return ",".join(node["api"] for node in self.status()["nodes"])

    def kill_leader(self, turn: int) -> None:
        """Kills the leader of a group, and starts it again. The groups take turns."""
        status = self.status()
        groups = status.get("groups") or [status]
        self.run("kill", "--hard", groups[turn % len(groups)]["leader"])
        time.sleep(1)
        self.run("up", "--bg")
        until(self.can_commit)

    def can_commit(self) -> bool:
        with suppress(subprocess.CalledProcessError):
            return bool(self.status()["can_commit"])
        return False


@contextmanager
def cluster(*options: str) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="raftdeck-python-") as folder:
        nodes = Cluster(Path(folder))
        try:
            nodes.run("up", "--bg", *options)
            yield nodes
        finally:
            nodes.run("down")


def until(holds: Callable[[], object], within: float = WITHIN) -> None:
    """Waits for a state of the cluster, which has to be polled."""
    deadline = time.monotonic() + within
    while not holds():
        assert time.monotonic() < deadline, f"the condition did not hold within {within} s"
        time.sleep(0.02)


def events(job: wire.Job) -> list[str]:
    return [event.what for event in job.history]


class WorkerTest(unittest.TestCase):
    cluster: Cluster
    client: Client
    threads: ThreadPoolExecutor

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(cluster("--nodes", "3"))
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses()))
        cls.threads = cls.enterClassContext(ThreadPoolExecutor(16))

    def setUp(self) -> None:
        self.name = self._testMethodName  # of the worker and its handler
        self.started: SimpleQueue[int] = SimpleQueue()
        self.proceed = Event()
        self.addCleanup(self.proceed.set)

    def start(self, handler: Handler, **options: Any) -> Worker:
        worker = Worker(self.client, self.name, **options)
        worker.handler(self.name)(handler)
        self.running = self.threads.submit(worker.run)
        self.addClassCleanup(self.running.result, WITHIN)
        self.addCleanup(worker.stop)
        until(lambda: self.workers(self.name))
        return worker

    def workers(self, handler: str) -> list[wire.Worker]:
        return [worker for worker in self.client.call(wire.WorkersRequest()).workers if handler in worker.handlers]

    def submit(self, payload: str = "", **fields: Any) -> int:
        return self.client.submit(self.name, payload, **fields).id

    def wait(self, job_id: int) -> wire.Job:
        return self.client.wait(job_id, WITHIN)

    def have_started(self, count: int) -> set[int]:
        return {self.started.get(timeout=WITHIN) for _ in range(count)}

    def hold(self, job: Job) -> bytes:
        """A handler that returns when the test lets it proceed."""
        self.started.put(job.id)
        assert self.proceed.wait(WITHIN)
        return job.payload

    def test_the_readme_example_runs_and_stops_on_sigterm(self) -> None:
        worker, client = re.findall(r"```python\n(.*?)```", (HERE / "README.md").read_text(), re.DOTALL)[:2]
        env = {**os.environ, "RAFTDECK_CONNECT": self.cluster.addresses()}
        directory = self.enterContext(tempfile.TemporaryDirectory())
        Path(directory, "app.py").write_text(worker)
        command = [sys.executable, "-m", "raftdeck", "worker", "app:worker"]
        process = self.enterContext(subprocess.Popen(command, cwd=directory, env=env))
        self.addCleanup(process.kill)
        until(lambda: self.workers("greet"))
        printed = subprocess.check_output([sys.executable, "-c", client], cwd=directory, env=env, timeout=WITHIN)
        self.assertEqual(printed, b"Hello, Ada!\n")
        process.terminate()
        self.assertEqual(process.wait(WITHIN), 0)
        self.assertEqual(self.workers("greet"), [])

    def test_the_next_attempt_resumes_after_the_recorded_steps(self) -> None:
        def handler(job: Job) -> bytes:
            first = job.step("first", lambda: str(job.attempt))
            if job.attempt == 1:
                raise OSError("no route")
            return first + job.step("second", lambda: str(job.attempt))

        self.start(handler)
        job = self.wait(self.submit(retry_delay_ms=1))
        self.assertEqual(job.result, b"12")
        self.assertRegex(job.history[2].note, "^OSError: no route")

    def test_progress_and_log_are_sent_during_and_after_the_run(self) -> None:
        def handler(job: Job) -> None:
            job.progress(1, 2)
            self.hold(job)
            job.progress(3, 2)
            for line in ["a"] * 30 + ["€" * 100]:
                job.log(line)

        self.start(handler)
        job_id = self.submit()
        until(lambda: self.client.get(job_id).progress.done == 1)
        self.proceed.set()
        self.assertEqual(self.wait(job_id).progress, wire.Progress(done=2, total=2, log=["a"] * 19 + ["€" * 85]))

    def test_a_snooze_is_no_attempt(self) -> None:
        snoozes = [Snooze(0.2)]

        def handler(job: Job) -> None:
            if snoozes:
                raise snoozes.pop()

        self.start(handler)
        job = self.wait(self.submit(max_attempts=1))
        self.assertEqual(events(job), ["submitted", "claimed", "snoozed", "available", "claimed", "completed"])
        self.assertGreaterEqual(job.history[4].at_ms - job.history[2].at_ms, 200)

    def test_a_discarded_job_is_not_retried(self) -> None:
        def handler(job: Job) -> None:
            raise Discard("no such user")

        self.start(handler)
        job = self.wait(self.submit())
        self.assertEqual((job.state, job.attempt, job.error), (wire.JOB_STATE_DISCARDED, 1, "no such user"))

    def test_a_result_or_steps_beyond_the_limit_are_reported(self) -> None:
        self.start(lambda job: b"".join(job.step(name, lambda: bytes(40_000)) for name in job.payload.decode()))
        self.assertRegex(self.wait(self.submit("aa", max_attempts=1)).error, "result.*65536")
        self.assertRegex(self.wait(self.submit("ab", max_attempts=1)).error, "steps.*65536")

    def test_a_step_that_cannot_be_stored_discards_the_job_unless_the_handler_catches_that(self) -> None:
        steps: dict[bytes, dict[str, Any]] = {
            b"name": {"ann@example.com": b""},
            b"size": {"a": bytes(70_000)},
            b"sum": {"a": bytes(40_000), "b": bytes(40_000)},
            b"type": {"a": object()},
        }

        def handler(job: Job) -> None:
            with suppress(Refused):
                job.step("no name", bytes)
            for name, value in steps.get(job.payload, {}).items():
                job.step(name, lambda value=value: value)
            if job.attempt == 1:
                job.step("own", lambda: self.client.submit("no name").id)

        self.start(handler)
        for case in steps:
            job = self.wait(self.submit(case.decode(), retry_delay_ms=1, max_attempts=2))
            self.assertEqual((job.state, job.attempt), (wire.JOB_STATE_DISCARDED, 1))
            self.assertRegex(job.error, "^the step '.*' cannot be stored: ")
        job = self.wait(self.submit(retry_delay_ms=1))
        self.assertEqual((job.state, job.attempt), (wire.JOB_STATE_COMPLETED, 2))

    def test_a_label_limits_the_jobs_that_need_it(self) -> None:
        self.start(self.hold, labels={"gpu": 1})
        other, first, second, plain = [self.submit(needs=needs) for needs in (["tpu"], ["gpu"], ["gpu"], [])]
        self.assertEqual(self.have_started(2), {first, plain})
        self.assertEqual(self.client.get(second).state, wire.JOB_STATE_AVAILABLE)
        self.proceed.set()
        self.assertEqual(self.wait(second).state, wire.JOB_STATE_COMPLETED)
        self.assertEqual(self.client.get(other).state, wire.JOB_STATE_AVAILABLE)

    def test_a_cancel_or_a_lost_lease_interrupts_the_handler(self) -> None:
        reasons: SimpleQueue[str] = SimpleQueue()

        def handler(job: Job) -> None:
            self.started.put(job.id)
            try:
                job.sleep(WITHIN)
            except Interrupted as reason:
                reasons.put(str(reason))
                raise

        self.start(handler, lease=12)
        cancelled, terminated = self.submit(), self.submit()
        self.have_started(2)
        self.client.call(wire.CancelRequest(id=cancelled))
        self.assertEqual(reasons.get(timeout=WITHIN), "the job is cancelled")
        self.assertEqual(events(self.wait(cancelled))[-2:], ["released", "cancelled"])
        self.client.call(wire.ChangeJobRequest(id=terminated, change="terminate"))
        self.assertIn("stale lease", reasons.get(timeout=WITHIN))
        with self.assertRaises(Refused) as refusal:
            self.client.call(wire.ReportRequest(lease={"job": terminated, "token": 1}, progress={"log": ["late"]}))
        self.assertEqual(refusal.exception.code, StatusCode.NOT_FOUND)

    def test_a_worker_without_a_cluster_interrupts_the_handler_when_the_lease_ends(self) -> None:
        def handler(job: Job) -> None:
            self.started.put(job.id)
            with suppress(Interrupted):
                job.sleep(0 if self.proceed.is_set() else 2 * WITHIN)
            self.proceed.set()

        worker = self.start(handler, lease=10)
        self.submit()
        self.have_started(1)
        for node in self.cluster.status()["nodes"]:
            os.kill(node["pid"], signal.SIGSTOP)
            self.addCleanup(os.kill, node["pid"], signal.SIGCONT)
        # Moving the deadline back has the same effect as waiting for the length of the lease.
        for lease in worker._engine._leases():
            lease.valid_until -= 10
        self.assertTrue(self.proceed.wait(WITHIN))

    def test_a_worker_that_stops_finishes_short_jobs_and_releases_long_ones(self) -> None:
        worker = self.start(lambda job: job.sleep(WITHIN) if self.hold(job) == b"long" else None, grace=2)
        short, long = self.submit(), self.submit("long")
        self.have_started(2)
        worker.stop()
        until(lambda: self.workers(self.name)[0].stopping)
        late = self.submit()
        self.proceed.set()
        self.running.result(WITHIN)
        last_events = [events(self.client.get(job_id))[-1] for job_id in (short, long, late)]
        self.assertEqual(last_events, ["completed", "released", "submitted"])

    def test_each_job_runs_once_when_the_leader_is_killed(self) -> None:
        self.start(self.hold, concurrency=3)
        ids = [self.submit(str(number)) for number in range(10)]
        self.have_started(3)
        self.assertEqual(self.workers(self.name)[0].running, 3)
        leader = next(node["pid"] for node in self.cluster.status()["nodes"] if node["role"] == "leader")
        self.addCleanup(self.cluster.run, "up", "--bg")
        submits = self.threads.map(self.submit, map(str, range(10, 50)))
        self.proceed.set()
        ids.append(next(submits))
        os.kill(leader, signal.SIGKILL)
        jobs = [self.wait(job_id) for job_id in [*ids, *submits]]
        self.assertEqual([(int(job.result), job.attempt) for job in jobs], [(number, 1) for number in range(50)])
        self.assertEqual(len(self.client.call(wire.ListRequest(handler=self.name, limit=100)).jobs), 50)

    def test_a_worker_that_the_cluster_refuses_raises(self) -> None:
        worker = Worker(self.client, self.name, queues=["no spaces"])
        worker.handler(self.name)(self.hold)
        self.addCleanup(worker.stop)
        self.assertRaises(Refused, self.threads.submit(worker.run).result, WITHIN)


class ClientTest(unittest.TestCase):
    def test_tls_with_a_certificate_or_a_token(self) -> None:
        nodes = self.enterContext(cluster("--nodes", "1", "--tls"))
        ca, cert, key = (nodes.folder / "certs" / name for name in ("ca.crt", "client.admin.crt", "client.admin.key"))
        nodes.run("user", "set", "app", "--role", "submitter")
        token = json.loads(nodes.run("token", "create", "app", "--json"))["token"]
        with Client(nodes.addresses(), ca=ca, token=token) as client:
            job = client.submit("echo", "hello")
        with Client(nodes.addresses(), ca=ca, cert=cert, key=key) as client:
            self.assertEqual(client.wait(job.id, WITHIN).result, b"hello")
        with Client(nodes.addresses(), ca=ca, token="wrong") as client, self.assertRaises(Refused) as refusal:
            client.get(job.id)
        self.assertEqual(refusal.exception.code, StatusCode.UNAUTHENTICATED)

    def test_the_error_says_whether_a_request_may_have_been_done(self) -> None:
        request = wire.SubmitRequest(job=wire.NewJob(handler="echo"))
        with cluster("--nodes", "1") as nodes:
            client = self.enterContext(Client(nodes.addresses()))
            self.assertRaises(Refused, client.submit, "echo", priority=10)
            pid = nodes.status()["nodes"][0]["pid"]
            os.kill(pid, signal.SIGSTOP)
            try:
                threads = Path(f"/proc/{pid}/task")
                until(lambda: all(") T " in stat.read_text() for stat in threads.glob("*/stat")))
                self.assertRaises(Unknown, client.call, request, 0.3)
                self.assertRaises(NotDone, client.get, 1, 0.1)
            finally:
                os.kill(pid, signal.SIGCONT)
            client.close()
        self.assertRaises(NotDone, client.call, request, 0.3)

    def test_a_submit_whose_reply_is_lost_makes_one_job(self) -> None:
        nodes = self.enterContext(cluster("--nodes", "1"))
        replies: list[wire.SubmitReply] = []

        class Lossy(Client):
            def _send(self, address: str, request: Any, deadline: float, patience: float) -> Any:
                if isinstance(request, wire.SubmitRequest) and not replies:
                    replies.append(super()._send(address, request, deadline, patience))
                    address = "127.0.0.1:1"
                return super()._send(address, request, deadline, patience)

        with Lossy(nodes.addresses()) as client:
            self.assertEqual(client.submit("echo").id, replies[0].job.id)


class GroupsTest(unittest.TestCase):
    def test_a_worker_runs_the_jobs_of_all_groups(self) -> None:
        nodes = self.enterContext(cluster("--nodes", "3", "--groups", "4"))
        client = self.enterContext(Client(nodes.addresses()))
        worker = Worker(client, concurrency=2, labels={"gpu": 1})
        worker.handler("own")(lambda job: job.payload)
        self.addCleanup(self.enterContext(ThreadPoolExecutor()).submit(worker.run).result, WITHIN)
        self.addCleanup(worker.stop)
        until(lambda: all(client.in_group(group).call(wire.WorkersRequest()).workers for group in (2, 3, 4)))
        places = [(queue, key) for queue in ("", "a", "{b}.c", "hot@2", "hot@9") for key in ("", "x", "y", "z{1}")]
        ids = [client.submit("own", "done", queue=queue, key=key, needs=["gpu"]).id for queue, key in places]
        self.assertEqual({client.wait(job_id, WITHIN).result for job_id in ids}, {b"done"})
        # The reply does not count the jobs of a group that answers late, but the event still releases them.
        waiting = [client.submit("own", "done", queue=queue, events=["go"]).id for queue in ("", "a", "{b}.c")]
        client.call(wire.EventRequest(name="go"))
        self.assertEqual({client.wait(job_id, WITHIN).result for job_id in waiting}, {b"done"})
        with Client(nodes.addresses()) as new:
            self.assertEqual({job.id for job in new.call(wire.ListRequest()).jobs}, {*ids, *waiting})


if __name__ == "__main__":
    unittest.main()

"""Tests the features of Celery on real clusters. The application, `tests/celery_app.py`, does not name Raftdeck."""

import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from contextlib import suppress
from pathlib import Path

from celery import Celery, chain, chord, group
from celery.exceptions import ChordError
from kombu.exceptions import EncodeError, OperationalError
from raftdeck import Client, Refused, wire
from test_worker import HERE, WITHIN, cluster, events, until

sys.path.insert(0, str(HERE / "tests"))
from celery_app import add, app, flaky, grow, note, reject, replaced, sleep, text, total  # noqa: E402


class Workers:
    """Starts workers of the application, and reads which tasks they have run."""

    def __init__(self, url):
        self.url, self.processes = url, []
        self.folder = tempfile.TemporaryDirectory(prefix="raftdeck-celery-")
        self.file = Path(self.folder.name, "runs")
        self.file.touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            self.kill(process)
        self.folder.cleanup()

    def start(self, *options):
        environment = {"CELERY_BROKER_URL": self.url, "CELERY_RESULT_BACKEND": self.url, "RUNS": str(self.file)}
        command = [sys.executable, "-m", "celery", "-q", "-A", "celery_app", "worker", "-l", "critical", "-c", "2"]
        command += ["-n", f"w{len(self.processes)}@test", *options]
        environment |= {**os.environ, "PYTHONWARNINGS": "ignore"}
        self.processes.append(subprocess.Popen(command, cwd=HERE / "tests", env=environment, start_new_session=True))
        return self.processes[-1]

    def kill(self, process, with_agent=True):
        """With its agent, that is like the end of its machine."""
        if process.poll() is None:
            for pid in [*(children(process, True) if with_agent else []), -process.pid]:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            process.wait()

    def runs(self):
        return self.file.read_text().splitlines()


def children(process, is_agent):
    """Returns the ids of the agent of a worker, or those of its pool."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parent, own_group = map(int, (folder / "stat").read_text().rpartition(")")[2].split()[1:3])
            if parent == process.pid and (own_group != parent) == is_agent:
                found.append(int(folder.name))
    return found


def other_app(url, **settings):
    own = Celery(broker=url, backend="raftdeck://", set_as_current=False)
    own.conf.update(settings)
    return own


class CeleryTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        addresses = cls.enterClassContext(cluster("--nodes", "3", "--groups", "3")).addresses()
        cls.client = cls.enterClassContext(Client(addresses))
        cls.url = app.conf.broker_url = app.conf.result_backend = f"raftdeck://{addresses}?lease=2"
        cls.first = add.delay(1, 2)  # before any worker
        cls.workers = cls.enterClassContext(Workers(cls.url))
        cls.workers.start("-E")
        until(lambda: "w0@test" in str(app.control.ping(limit=1)))

    def setUp(self):
        self.queue = self._testMethodName

    def jobs(self, *states):
        return self.client.jobs(*states, queue=self.queue)

    def own_worker(self, *options):
        worker = self.workers.start("-Q", self.queue, *options)
        self.addCleanup(self.workers.kill, worker)
        return worker

    def test_a_task_may_be_sent_before_any_worker_and_shows_under_its_name(self):
        self.assertEqual(self.first.get(WITHIN), 3)
        until(lambda: self.client.count("completed", handler="celery_app.add", queue="celery"))
        self.assertIn("celery-", " ".join(worker.name for worker in self.client.workers()))

    def test_names_that_the_cluster_does_not_take_are_mapped(self):
        self.assertEqual(note.apply_async(["a"], queue="mail:urgent").get(WITHIN), "a")
        self.assertEqual(sleep.apply_async([0], queue="parts@3").get(WITHIN), 0)
        names = {(job.queue[:12], job.handler) for job in self.client.jobs(limit=None)}
        self.assertLessEqual({("mail_urgent-", "gr__e_note"), ("parts@3", "celery.sleep")}, names)

    def test_workflows(self):
        for workflow, result in [
            (chain(add.s(1, 2), add.s(3), flaky.s()), 6),
            (group(add.s(n, n) for n in range(140)), [2 * n for n in range(140)]),
            (chord([flaky.s("a"), note.s("b"), add.s("c", "d").set(ignore_result=True)], note.s()), ["a", "b", "cd"]),
            (chord((add.s(n, n) for n in range(3)), note.s()), [0, 2, 4]),
            (chord([add.s(1, 1) | add.s(1), chord([add.s(2, 2)] * 1, total.s())], note.s()), [3, 4]),
            (chord([add.s(1, 1) | group(add.s(1), add.s(2)), add.s(4, 4)], note.s()), [[3, 4], 8]),
            (chord([grow.s(), replaced.s()], total.s()), 27),
        ]:
            with self.subTest(workflow):
                self.assertEqual(workflow.delay().get(timeout=WITHIN), result)

    def test_a_chord_fails_with_its_part(self):
        with self.assertRaisesRegex((ChordError, TypeError), "unsupported operand"):
            (result := chord([add.s(1, 1), add.s(1, "a")], total.s()).delay()).get(WITHIN)
        until(result.failed)
        self.assertIsInstance(result.result, ChordError)

    def test_a_part_of_a_chord_that_runs_twice_counts_once(self):
        parts = [add.s(1, 1), add.s(2, 2).set(queue=self.queue)]
        parts[0].freeze()
        result = chord(parts, total.s()).delay()
        until(lambda: parts[0].id in self.workers.runs())
        jobs = map(self.client.get, (job.id for job in self.client.jobs(handler=add.name, queue="celery", limit=5)))
        payload = next(job.payload for job in jobs if parts[0].id.encode() in job.payload)
        self.client.wait(self.client.submit(add.name, payload, queue="celery", allow_unknown_handler=True).id, WITHIN)
        self.assertEqual((self.workers.runs().count(parts[0].id), result.state), (2, "PENDING"))
        app.control.add_consumer(self.queue, destination=["w0@test"])
        self.assertEqual(result.get(WITHIN), 6)

    def test_a_countdown_is_a_delay_in_the_cluster_and_purge_cancels_it(self):
        add.apply_async((1, 1), countdown=3600, queue=self.queue)
        (job,) = self.jobs("scheduled")
        self.assertAlmostEqual(job.run_at_ms / 1000, time.time() + 3600, delta=WITHIN)
        with app.connection_for_write() as connection:
            self.assertEqual(connection.default_channel.queue_declare(self.queue, passive=True).message_count, 1)
            self.assertEqual(connection.default_channel.queue_purge(self.queue), 1)
        self.assertEqual(len(self.jobs("cancelled")), 1)

    def test_priorities_have_the_order_of_redis_or_that_of_rabbitmq(self):
        reverse = other_app(self.url, broker_transport_options={"highest_priority": 10})
        for sender, priority in [(app, 7), (app, 2), (reverse, None), (reverse, 10)]:
            sender.send_task(note.name, [f"priority {priority}"], queue=self.queue, priority=priority)
        self.own_worker("-c", "1", "--prefetch-multiplier", "1")
        until(lambda: len(self.jobs("completed")) == 4)
        order = [run.removeprefix("priority ") for run in self.workers.runs() if run.startswith("priority")]
        self.assertEqual(order, ["10", "2", "7", "None"])

    def test_a_lease_lasts_while_a_task_holds_the_gil_and_while_the_worker_stops(self):
        results = [sleep.apply_async((seconds, True), queue=self.queue) for seconds in (5, 600)]
        worker = self.own_worker("--pool", "solo")
        until(lambda: "sleep 5" in self.workers.runs())
        worker.terminate()
        self.assertEqual((worker.wait(WITHIN), results[0].get(WITHIN)), (0, 5))
        waiting, done = (self.client.get(job.id) for job in self.jobs())
        self.assertEqual(events(done), ["submitted", "claimed", "completed"])
        self.assertEqual((waiting.state, waiting.attempt), (wire.JOB_STATE_AVAILABLE, 0))

    def test_a_worker_replaces_its_agent(self):
        sleep.apply_async([1], queue=self.queue)
        worker = self.own_worker()
        until(lambda: "sleep 1" in self.workers.runs())
        os.kill(children(worker, is_agent=True)[0], signal.SIGKILL)
        self.assertEqual(add.apply_async((2, 3), queue=self.queue).get(WITHIN), 5)
        until(lambda: len(self.jobs("completed")) == 2)

    def test_what_is_rejected_or_is_no_message_is_discarded(self):
        reject.delay()
        job = self.client.submit("other", "no message", queue="celery", allow_unknown_handler=True)
        self.assertIn("expected a message of Celery", self.client.wait(job.id, WITHIN).error)
        until(lambda: self.client.count("discarded", handler=reject.name))

    def test_remote_control_events_and_exchanges(self):
        self.assertIn(add.name, app.control.inspect(["w0@test"], timeout=WITHIN).registered()["w0@test"])
        revoked = add.apply_async((1, 1), countdown=1.5)
        revoked.revoke()
        until(lambda: revoked.state == "REVOKED")
        self.assertEqual(add.apply_async((1, 1), exchange="media", routing_key="video.hd").get(WITHIN), 2)
        self.assertEqual(note.apply_async(["all"], queue="everyone").get(WITHIN), "all")
        with app.connection_for_read() as connection:
            seen = []
            receiver = app.events.Receiver(connection, {"task-succeeded": seen.append}, routing_key="task.#")
            receiver.on_consume_ready = lambda *_, **__: note.delay("event")
            for _ in receiver.itercapture(timeout=WITHIN):
                if any(event["result"] == "'event'" for event in seen):
                    break

    def test_results_expire_and_a_success_stays(self):
        backend = other_app(self.url, result_expires=2).backend
        for state in ("STARTED", "SUCCESS", "STARTED"):
            backend.store_result(self.queue, 7, state)
        self.assertEqual(backend.get_task_meta(self.queue, cache=False)["status"], "SUCCESS")
        until(lambda: backend.get_task_meta(self.queue, cache=False)["status"] == "PENDING")

    def test_large_values(self):
        self.assertEqual(list(map(len, group([text.s(1_400_000) for _ in range(4)])().get(WITHIN))), [1_400_000] * 4)
        self.assertRaisesRegex(EncodeError, r"at most 1500000 bytes, got 2000\d+", text.delay(2_000_000).get, WITHIN)
        self.assertRaisesRegex(Refused, "payload.*1048576", note.delay, "x" * 2_000_000)

    def test_mistakes_are_named(self):
        for url, error in [
            ("raftdeck://127.0.0.1", "HOST:PORT.*'127.0.0.1'"),
            ("raftdeck://127.0.0.1:1/0", "HOST:PORT.*'127.0.0.1:1/0'"),
            ("raftdeck://guest:secret@127.0.0.1:1", "no user or password"),
            (f"{self.url}&lease=0", "1 to 86400 for lease, got '0'"),
            (f"{self.url}&leese=5", "got 'leese'"),
            (f"{self.url}&ca={self.workers.file}.absent", "cannot read the ca file.*absent"),
        ]:
            self.assertRaisesRegex((ValueError, OSError), error, other_app(url).send_task, add.name)
        self.assertRaisesRegex(ValueError, "0 to 9, got 10", add.apply_async, (1, 1), priority=10)
        self.assertRaisesRegex(ValueError, "no queue", add.apply_async, (1, 1), exchange="media", routing_key="audio")

    def test_tls_with_a_certificate_and_with_a_token(self):
        with cluster("--nodes", "1", "--tls") as secure:
            certs, url = secure.folder / "certs", f"raftdeck://{secure.addresses()}"
            url += f"?ca={certs}/ca.crt"
            with Workers(f"{url}&cert={certs}/client.admin.crt&key={certs}/client.admin.key") as workers:
                workers.start("--max-tasks-per-child", "1")
                secure.run("user", "add", "shop", "--role", "submitter")
                sender = other_app(url, broker_transport_options={"token": secure.run("token", "create", "shop")})
                self.assertEqual([sender.send_task(add.name, (n, 1)).get(WITHIN) for n in range(4)], [1, 2, 3, 4])
        with self.assertRaisesRegex(OperationalError, "no leader replied"):
            app.connection_for_write(url.partition("?")[0], connect_timeout=0.2).ensure_connection(max_retries=0)


if __name__ == "__main__":
    unittest.main()

"""Tests that the cluster knows the options of a task, through every client and with one or several groups."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import pytest
from local_cluster import TIMEOUT, Cluster, until
from raftdeck import Client, Refused, Worker, wire
from raftdeck.testing import TemporaryNode, _running


@dataclass
class Site:
    client: Client
    address: str
    http: str

    def command(self, *words, given=None):
        program = Path(os.environ["RAFTDECK_BIN"], "raftdeck")
        words = [program, "--connect", self.address, *words]
        return subprocess.run(words, input=given, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def request(self, method, path, body):
        request = urllib.request.Request(f"http://{self.http}{path}", json.dumps(body).encode(), method=method)
        request.add_header("Content-Type", "application/json")
        try:
            return json.load(
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT)
            )
        except urllib.error.HTTPError as error:
            return json.load(error)

    def declare(self, name, **options):
        """Starts and stops a worker with this task."""
        worker = Worker(self.client)
        task = worker.task(name, **options)(lambda order=0: None)
        with _running(worker, self.client):
            until(lambda: len(worker._engine._registered) == len(worker._engine._registrations))
        return task


@pytest.fixture(scope="module", params=[1, 4], ids=["one group", "four groups"])
def site(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    (folder / "handlers.toml").write_text('[handlers.resize]\ncommand = ["true"]\n')
    with Cluster(folder / "cluster") as cluster:
        options = ["--groups", str(request.param), "--http-port", str(cluster.ports.http)]
        cluster.up("--nodes", "1", "--handlers", folder / "handlers.toml", *options)
        with Client(cluster.addresses()) as client:
            yield Site(client, cluster.addresses(), f"127.0.0.1:{cluster.ports.http}")


def options_of(job):
    return job.queue, job.max_attempts, job.timeout_ms, job.priority


# With four groups, these are in different groups.
@pytest.mark.parametrize("queue", ["pay", "mail", "reports", "orders@3"])
def test_every_client_gets_the_options_that_it_leaves_out(site, queue):
    name = f"charge-{queue[:3]}"
    site.declare(name, queue=queue, max_attempts=1, timeout=30, key="k")
    client = site.client
    client.submit(name)
    client.submit_bulk(name, ["{}"])
    assert "id" in site.request("POST", "/v1/jobs", {"handler": name})
    assert site.command("submit", name, "{}").returncode == 0
    lines = json.dumps({"handler": name}) + "\n" + json.dumps({"handler": "echo"})
    assert site.command("submit", "--import", "-", given=lines).stderr.count("error") == 0
    for _ in range(2):  # The same command again changes nothing.
        assert site.command("schedule", "add", name, name, "--cron", "@yearly").returncode == 0
    client.call(wire.ChangeScheduleRequest(name=name, run=True))
    assert [options_of(job) for job in client.jobs(handler=name)] == [(queue, 1, 30_000, 5)] * 6

    explicit = site.command("submit", name, "{}", "--queue", "default", "--max-attempts", "25")
    assert options_of(client.get(int(explicit.stdout))) == ("default", 25, 30_000, 5)
    assert client.get(site.request("POST", "/v1/jobs", {"handler": name, "key": ""})["id"]).key == ""


def test_a_task_may_remove_a_declared_option(site):
    task = site.declare("slow", queue="reports", timeout=30, delay=60)
    job = site.client.get(task.options(timeout=None, delay=0).submit())
    assert (job.timeout_ms, job.state) == (0, "available")


def test_a_repeated_request_is_recognized_after_a_deploy(site):
    site.declare("bill", queue="pay", max_attempts=1)
    first = site.client.submit("bill", idempotency_key="order-7")
    site.declare("bill", queue="pay", max_attempts=2)
    assert site.client.submit("bill", idempotency_key="order-7").id == first.id
    assert site.client.get(site.client.submit("bill")).max_attempts == 2


def test_a_name_in_two_queues_needs_its_queue_until_one_is_forgotten(site):
    site.declare("cleanup", queue="billing", max_attempts=2)
    of_shop = site.declare("cleanup", max_attempts=1)
    with pytest.raises(Refused, match="billing and for default; name the queue"):
        site.client.submit("cleanup")
    assert "name the queue" in site.request("POST", "/v1/jobs", {"handler": "cleanup"})["error"]
    assert "name the queue" in site.command("submit", "cleanup").stderr
    assert site.client.get(of_shop.submit()).queue == "default"
    assert site.client.get(site.client.submit("cleanup", queue="billing")).max_attempts == 2

    assert [site.command("forget", "cleanup", "default").returncode for _ in range(2)] == [0, 1]
    assert site.client.get(site.client.submit("cleanup")).queue == "billing"


def test_a_worker_takes_each_task_only_from_its_own_queue(site):
    client = site.client
    shop, billing = Worker(client), Worker(client)
    own = shop.task("tidy", queue="shop")(lambda: "shop")
    shop.task("ship", queue="billing")(lambda: None)
    shop.handler("raw")(lambda job: "raw")
    foreign = billing.task("tidy", queue="billing")(lambda: "billing").submit()
    misdirected = own.options(queue="urgent").submit()
    with _running(shop, client):
        assert own.submit().result(TIMEOUT) == "shop"
        assert client.wait(client.submit("raw", queue="urgent", allow_unknown_handler=True), TIMEOUT).result == b"raw"
        assert client.get(foreign).state == client.get(misdirected).state == "available"
        assert "the task tidy is declared for another" in client.get(misdirected).wait_reason
    remedy = Worker(client, queues=["shop", "urgent"])
    remedy.task("tidy", queue="shop")(lambda: "shop")
    with _running(remedy, client):
        assert misdirected.result(TIMEOUT) == "shop"


def test_a_task_cannot_have_the_name_of_a_program(site):
    worker = Worker(site.client)
    resize = worker.task("resize")(lambda: None)
    for action in (resize.submit, worker.run):
        with pytest.raises(Refused, match="the nodes run a handler of that name"):
            action()


def test_an_http_worker_declares_a_task_and_gives_back_a_job(site):
    task = {
        "job": {"handler": "scan", "queue": "mail", "max_attempts": 1},
        "arguments": [{"name": "dpi", "default": 300}],
    }
    assert site.request("PUT", "/v1/workers/scanner", {"handlers": ["scan"], "tasks": [task]}) == {"quiet": False}
    site.client.submit("scan", queue="pay")
    job = site.client.submit("scan")
    [claimed] = site.request("POST", "/v1/claims", {"worker": "scanner", "handlers": ["scan"], "max_jobs": 2})["jobs"]
    assert claimed["id"] == job.id
    site.request("POST", f"/v1/jobs/{job.id}/release", {"token": claimed["token"], "misfit": "no dpi"})
    given_back = site.client.get(job)
    assert (given_back.attempt, given_back.error) == (0, "not started: no dpi")
    [row] = [line for line in site.command("workers").stdout.splitlines() if line.startswith("scan ")]
    assert row.split() == ["scan", "mail", "max-attempts", "1", "dpi", "=", "300"]


def test_a_default_from_the_environment_is_not_declared(monkeypatch):
    monkeypatch.setenv("API_KEY", "hunter2")
    with TemporaryNode() as node:
        worker = Worker(node.client)

        @worker.task()
        def pay(order: int, currency: str = "EUR", key: str = os.environ["API_KEY"], *, tries=3) -> None: ...

        node.run(worker)
        [task] = node.client.call(wire.TasksRequest(with_arguments=True)).tasks
    assert [(own.name, own.type, own.optional, own.default) for own in task.arguments] == [
        ("order", "int", False, ""),
        ("currency", "str", True, '"EUR"'),
        ("key", "str", True, ""),
        ("tries", "", True, "3"),
    ]

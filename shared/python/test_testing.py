"""Tests the helpers with which applications test their handlers."""

import asyncio
import os
import subprocess
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from celery_workers import other_app
from local_cluster import TIMEOUT
from raftdeck import AsyncClient, Client, Discard, NotDone, Worker, redirects, testing, wire
from raftdeck.testing import TemporaryNode, call_handler

SUBMIT = "import sys, raftdeck; raftdeck.Client(sys.argv[1]).submit('echo', queue='child')"


@pytest.fixture(scope="module")
def real(cluster):
    """The address of the application's real cluster."""
    return cluster.addresses().split(",")[0]


def test_all_clients_talk_to_the_temporary_node_until_it_ends(real):
    client, async_client = Client(real), AsyncClient(real)
    earlier = client.submit("echo", queue="before").id
    worker = Worker(client)
    worker.handler("plain")(lambda job: client.submit("echo", queue="follow-up").id)

    @worker.handler("async")
    async def submit_async(job):
        await async_client.submit("echo", queue="async-follow-up")

    with TemporaryNode(redirect=True) as node:
        node.run(worker)
        for handler in ("plain", "async"):
            assert client.wait(client.submit(handler).id, TIMEOUT).state == wire.JOB_STATE_COMPLETED
        with Client(real) as new, client.lock("nightly") as lock:
            new.submit("echo", queue="new", fence=lock.fence)
        other_app(f"raftdeck://{real}").send_task("task", ignore_result=True)
        subprocess.run([sys.executable, "-c", SUBMIT, real], check=True, timeout=TIMEOUT)
        queues = {job.queue for job in node.client.jobs()}
        assert queues == {"default", "follow-up", "async-follow-up", "new", "celery", "child"}
    assert [job.id for job in client.jobs()] == [earlier]
    assert redirects.VARIABLE not in os.environ


def test_the_fixture_redirects_all_clients_but_those_of_another_temporary_node(real, raftdeck_node):
    Client(real).submit("echo")
    with TemporaryNode() as other:
        names = [other.address, other.address.replace("127.0.0.1", "localhost"), [other.address, other.address]]
        for addresses in names:
            Client(addresses).submit("echo")
        subprocess.run([sys.executable, "-c", SUBMIT, other.address], check=True, timeout=TIMEOUT)
        Client(real).submit("echo")
        assert (raftdeck_node.client.count(), other.client.count()) == (2, len(names) + 1)


def test_a_node_without_the_fixture_leaves_the_clients_of_the_test_alone(real):
    client = Client(real)
    worker = Worker(client)
    worker.handler("idle")(lambda job: None)
    with TemporaryNode() as node:
        node.run(worker)
        job = client.submit("echo", queue="direct").id
        subprocess.run([sys.executable, "-c", SUBMIT, real], check=True, timeout=TIMEOUT)
        assert node.client.count() == 0
    assert client.get(job).queue == "direct"


def test_a_node_without_the_fixture_takes_only_the_calls_of_handlers_to_the_cluster_of_their_worker(real, cluster):
    worker = Worker(Client(real))

    @worker.handler("both")
    async def both(job):
        await AsyncClient(real).submit("echo", queue="own")
        return (await AsyncClient(cluster.addresses().split(",")[1]).submit("echo", queue="other")).id

    with TemporaryNode() as node:
        node.run(worker)
        done = node.client.wait(node.client.submit("both").id, TIMEOUT)
        assert {job.queue for job in node.client.jobs()} == {"default", "own"}
    assert Client(real).get(int(done.result)).queue == "other"


@pytest.mark.parametrize("redirect", [False, True])
def test_a_handler_that_outlives_its_test_does_not_reach_the_real_cluster(real, monkeypatch, redirect):
    monkeypatch.setattr(testing, "GRACE", 0)
    client = Client(real)
    worker = Worker(client)
    has_started, has_ended, outcome = threading.Event(), threading.Event(), Future()

    @worker.handler("slow")
    def slow(job):
        has_started.set()
        has_ended.wait(TIMEOUT)
        try:
            outcome.set_result(client.call(wire.ListRequest(), 0.5))
        except NotDone as error:
            outcome.set_exception(error)

    with TemporaryNode(redirect=redirect) as node:
        node.run(worker)
        node.client.submit("slow")
        assert has_started.wait(TIMEOUT)
    has_ended.set()
    with pytest.raises(NotDone, match=node.address):
        outcome.result(TIMEOUT)


def test_a_handler_is_called_without_a_node():
    def handler(job):
        job.progress(1, 2)
        job.log("charging")
        return job.json(), job.attempt, job.step("old", bytes), job.step("new", lambda: 7), job.parents[0].json()

    async def async_handler(job):
        return job.json()

    seen = call_handler(handler, {"id": 3}, attempt=2, steps={"old": "paid"}, parents=[[1]])
    assert seen == ({"id": 3}, 2, b"paid", b"7", [1])
    assert asyncio.run(call_handler(async_handler, [5])) == [5]
    with pytest.raises(Discard, match="not JSON"):
        call_handler(handler, "{")


def test_a_handler_without_a_node_cannot_use_a_client(real):
    with pytest.raises(RuntimeError, match="its test has no node"):
        call_handler(lambda job: Client(real).submit("echo"))
    with pytest.raises(RuntimeError, match="its test has no node"):
        asyncio.run(call_handler(lambda job: AsyncClient(real).submit("echo")))
    with ThreadPoolExecutor() as pool, pytest.raises(RuntimeError, match="its test has no node"):
        call_handler(lambda job: pool.submit(Client(real).submit, "echo").result())

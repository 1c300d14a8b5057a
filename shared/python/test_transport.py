"""Tests the one way to the wire: from threads, greenlets and asyncio, through a proxy, and with a node that stalls."""

import asyncio
import os
import random
import select
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest import mock

import pytest
from local_cluster import TIMEOUT, until
from raftdeck import AsyncClient, Client, NotDone, Unknown, sockets, transport, wire
from raftdeck.plain_grpc import Channel, Rpc

# One greenlet waits for a job that another one has yet to release.
GREEN = """
{patch}
import sys, threading, time
from raftdeck import Client
client = Client(sys.argv[1], ca=sys.argv[2], cert=sys.argv[3], key=sys.argv[4])
jobs = [client.submit("echo", "x" * 300_000, suspended=True).id for _ in range(8)]
ended = []
waiters = [threading.Thread(target=lambda job=job: ended.append(client.wait(job, 50).id)) for job in jobs]
for waiter in waiters:
    waiter.start()
time.sleep(0.1)
for job, waiter in zip(jobs, waiters):
    client.unsuspend(job)
    waiter.join()
client.close()
assert ended == jobs
"""

PATCHES = ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"]


class Tunnel(socketserver.StreamRequestHandler):
    """A proxy that leads to the node of its server."""

    def handle(self):
        head = b"".join(iter(self.rfile.readline, b"\r\n"))
        # The environment applies to all threads, also to the last call of a worker that an earlier test has stopped.
        if sockets.host_and_port(head.split()[1].decode()) != self.server.node:
            return
        self.server.heads.append(head)
        with socket.create_connection(self.server.node) as node:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {node: self.request, self.request: node}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                other[source].sendall(data)


@pytest.fixture
def secure(own_cluster):
    return own_cluster.up("--nodes", "1", "--tls")


def test_messages_are_read_however_their_bytes_are_cut():
    for seed in range(200):
        draw = random.Random(seed)
        rpc = Rpc(Channel("node:1", False, []), "/a/b", [], bytes)
        sent = [draw.randbytes(draw.choice([0, 1, 4, 300])) for _ in range(draw.randrange(6))]
        for message in sent:
            rpc.send(message, is_last=False)
        while rpc.unsent:
            size = draw.randint(1, 9)
            rpc.receive(bytes(rpc.unsent[:size]))
            del rpc.unsent[:size]
        assert list(rpc.messages) == sent, seed


def test_threads_share_one_connection_and_a_timeout_ends_only_its_own_call(raftdeck_node):
    claim = wire.ClaimRequest(worker="w", handlers=["own"], max_jobs=1, lease_ms=10_000, wait_ms=30_000)
    with (
        Client(raftdeck_node.address) as client,
        ThreadPoolExecutor(32) as threads,
        mock.patch("raftdeck.search.SLOW_AFTER_MIN", TIMEOUT),
        mock.patch("raftdeck.caller.ATTEMPT_MAX", TIMEOUT),
        mock.patch.object(sockets, "connect", side_effect=sockets.connect) as connect,
    ):
        waiting = threads.submit(client.call, claim, TIMEOUT)
        ids = list(threads.map(lambda number: client.submit("echo", number, suspended=True).id, range(100)))
        assert [int(job.payload) for job in threads.map(client.get, ids)] == list(range(100))
        with pytest.raises(NotDone):
            client.call(wire.GetRequest(id=ids[0], wait_ms=30_000), 0.07)
        assert [call.args[0] for call in connect.call_args_list].count(raftdeck_node.address) == 1
        job = client.submit("own", allow_unknown_handler=True)
        assert [claimed.id for claimed in waiting.result().jobs] == [job.id]


def test_greenlets_share_a_client_with_tls(secure):
    for patch in PATCHES:
        command = [sys.executable, "-W", "ignore", "-c", GREEN.format(patch=patch), secure.addresses()]
        subprocess.run([*command, *secure.credentials().values()], check=True, timeout=TIMEOUT)


def test_the_async_client_starts_no_thread_and_serves_several_loops(secure):
    client = AsyncClient(secure.addresses(), **secure.credentials())

    async def echo(number):
        return int((await client.wait((await client.submit("echo", number)).id, TIMEOUT)).result)

    async def echo_all(count):
        with mock.patch.object(threading.Thread, "start", side_effect=AssertionError):
            return await asyncio.gather(*map(echo, range(count)))

    for count in (150, 1):
        assert asyncio.run(echo_all(count)) == list(range(count))


def test_a_proxy_carries_both_clients(raftdeck_node, monkeypatch, cleanup):
    proxy = cleanup.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel))
    proxy.daemon_threads, proxy.heads, proxy.node = True, [], sockets.host_and_port(raftdeck_node.address)
    threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
    cleanup.callback(proxy.shutdown)
    url = f"http://ann:p%40ss@127.0.0.1:{proxy.server_address[1]}"
    monkeypatch.setenv("no_grpc_proxy", ".inside,10.0.0.0/8")
    monkeypatch.setenv("https_proxy", url)
    assert [sockets.routes(host) for host in ("127.0.0.1", "n1.inside", "10.1.2.3")] == [[None]] * 3
    assert sockets.routes("n1") == [None, url]
    monkeypatch.setenv("grpc_proxy", url)
    client = AsyncClient(raftdeck_node.address)
    job = cleanup.enter_context(client.client).submit("echo", "far")
    assert asyncio.run(client.get(job.id)).payload == b"far"
    assert [b"Basic YW5uOnBAc3M=" in head for head in proxy.heads] == [True, True]


def test_a_changed_token_file_is_read_again(secure, tmp_path):
    file = tmp_path / "token"
    for user in ("old", "new"):
        secure.run("user", "add", user, "--role", "submitter", "--queue", user)
    file.write_text(secure.run("token", "create", "old"))
    with Client(secure.addresses(), ca=secure.credentials()["ca"], token_file=file) as client:
        file.write_text("")  # as while it is written
        client.submit("echo", queue="old")
        file.write_text(secure.run("token", "create", "new"))
        assert client.get(client.submit("echo", queue="new").id).queue == "new"


def test_a_bulk_action_stops_with_its_task_and_notices_a_stalled_node(own_cluster, cleanup, monkeypatch):
    async_client = AsyncClient(own_cluster.up("--nodes", "1").addresses())
    client = cleanup.enter_context(async_client.client)
    client.submit_bulk("echo", [None] * 1000, suspended=True)
    client.cancel_all("state:suspended")

    def remaining_if_steady():
        before = client.count("cancelled")
        time.sleep(1.2)
        return client.count("cancelled") == before and before

    async def retry_and_leave():
        task = asyncio.create_task(async_client.retry_all("state:cancelled", rate=5))
        await asyncio.to_thread(until, lambda: client.count("cancelled") < 1000)
        task.cancel()
        return await asyncio.to_thread(until, remaining_if_steady)

    remaining = asyncio.run(retry_and_leave())
    pid = own_cluster.status()["nodes"][0]["pid"]
    monkeypatch.setattr(transport, "BULK_SILENCE_MAX", 1.0)
    action = cleanup.enter_context(ThreadPoolExecutor()).submit(client.retry_all, "state:cancelled", rate=5)
    until(lambda: client.count("cancelled") < remaining)
    os.kill(pid, signal.SIGSTOP)
    cleanup.callback(os.kill, pid, signal.SIGCONT)
    assert isinstance(action.exception(TIMEOUT), Unknown)


def test_options_have_the_forms_that_people_try(raftdeck_client):
    client = raftdeck_client
    first = client.submit("echo", unique="k", suspended=True, delay=None)
    assert client.submit("echo", unique={"key": "k", "period": timedelta(hours=1)}).id == first.id
    assert [job.id for job in client.jobs(query="unique:k*")] == [first.id]
    for after in (first.id, [first.id], first, (first,), {"job": first.id}, [wire.After(job=first.id)]):
        assert client.get(client.submit("echo", after=after).id).waits_for == [f"job {first.id}"]
    for options, error in [
        ({"max_attempt": 3}, "no option 'max_attempt'; expected max_attempts"),
        ({"priority": "high"}, "'high' as priority"),
        ({"after": "7"}, "the id of a job .* got '7'"),
        ({"unique": True}, "a key .* got True"),
    ]:
        with pytest.raises((TypeError, ValueError), match=error):
            client.submit("echo", **options)
    client.cancel(first.id)
    assert [client.wait(first.id, timeout).id for timeout in (None, 0)] == [first.id] * 2
    for cron, zone in [("CRON_TZ=Europe/Berlin 0 6 * * *", "Europe/Berlin"), ("0 6 * * *", "UTC")]:
        client.set_schedule("morning", cron, "echo")
        assert client.schedule("morning").schedule.time_zone == zone

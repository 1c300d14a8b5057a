"""Web applications take `REQUESTS` requests each while leaders are killed: each acknowledged one has one job."""

import os
import socket
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from local_cluster import TIMEOUT, until

REQUESTS = int(os.environ.get("REQUESTS", 400))
KILLS = max(REQUESTS // 600, 2)
CALLERS = 8


HERE = Path(__file__).resolve().parent

# The command of each server, by the queue of its application.
SERVERS = {
    "wsgi@2": "gunicorn --preload -w 4 --bind fd://{} web_app:wsgi",
    "asgi@2": "uvicorn --fd {} --lifespan off web_app:asgi",
}


def serve(command, cluster, cleanup):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        arguments = [sys.executable, "-m", *command.format(listener.fileno()).split(), "--log-level", "warning"]
        environment = {**os.environ, "RAFTDECK_CONNECT": cluster.addresses()}
        server = subprocess.Popen(arguments, cwd=HERE / "tests", env=environment, pass_fds=[listener.fileno()])
        cleanup.callback(server.wait, TIMEOUT)
        cleanup.callback(server.terminate)
        return listener.getsockname()[1]


@pytest.mark.parametrize("queue", SERVERS)
def test_each_acknowledged_request_has_one_job(queue, cluster, client, cleanup):
    port, replies, kills = serve(SERVERS[queue], cluster, cleanup), {}, []
    share = REQUESTS // (KILLS + 1)

    def request(number):
        # Requests slow down until a kill that is due has happened. The last ones wait for the last kill.
        if number // share > len(kills) < KILLS:
            time.sleep(0.3)
        if number >= REQUESTS - CALLERS:
            until(lambda: len(kills) == KILLS, 2 * TIMEOUT)
        with closing(HTTPConnection("127.0.0.1", port, timeout=3 * TIMEOUT)) as connection:
            connection.request("POST", f"/{number}")
            reply = connection.getresponse()
            replies[f"/{number}"] = reply.status, reply.read().decode()

    with ThreadPoolExecutor(CALLERS) as callers:
        calls = callers.map(request, range(REQUESTS))
        for turn in range(1, KILLS + 1):
            until(lambda turn=turn: len(replies) >= turn * share - CALLERS, 2 * TIMEOUT)
            kills.append(len(replies))
            cluster.kill_leader(1 + turn % 2)  # Groups 2 and 3 have the queue.
        list(calls)
        ids = [job.id for job in client.jobs(queue=queue, limit=None)]
        paths = {job.id: job.payload.decode() for job in callers.map(client.get, ids)}

    acknowledged = {path: int(body) for path, (status, body) in replies.items() if status == 200}
    unknown = {path for path, (_, body) in replies.items() if body == "Unknown"}
    print(f"{queue}: {len(acknowledged)} of {REQUESTS} acknowledged, {len(paths)} jobs, leaders killed at {kills}")
    assert {path: job for job, path in paths.items() if path not in unknown} == acknowledged
    assert [path for path, jobs in Counter(paths.values()).items() if jobs > 1] == []
    assert len(acknowledged) > 0.9 * REQUESTS
    assert kills[-1] < REQUESTS

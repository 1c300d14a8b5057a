"""Web applications take `REQUESTS` requests each while leaders are killed: each acknowledged one has one job."""

import os
import socket
import subprocess
import sys
import time
import unittest
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

from raftdeck import Client
from test_worker import HERE, WITHIN, cluster, until

REQUESTS = int(os.environ.get("REQUESTS", 400))
KILLS = max(REQUESTS // 600, 2)
CALLERS = 8


class WebTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(cluster("--nodes", "3", "--groups", "3"))
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses()))

    def serve(self, command):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            arguments = [sys.executable, "-m", *command.format(listener.fileno()).split(), "--log-level", "warning"]
            environment = {**os.environ, "RAFTDECK_CONNECT": self.cluster.addresses()}
            server = subprocess.Popen(arguments, cwd=HERE / "tests", env=environment, pass_fds=[listener.fileno()])
            self.addCleanup(server.wait, 2 * WITHIN)
            self.addCleanup(server.terminate)
            return listener.getsockname()[1]

    def check(self, queue, command):
        port, replies, kills = self.serve(command), {}, []
        share = REQUESTS // (KILLS + 1)

        def request(number):
            # Requests slow down until a kill that is due has happened, so that none of them comes after the last one.
            if number // share > len(kills) < KILLS:
                time.sleep(0.3)
            with closing(HTTPConnection("127.0.0.1", port, timeout=3 * WITHIN)) as connection:
                connection.request("POST", f"/{number}")
                reply = connection.getresponse()
                replies[f"/{number}"] = reply.status, reply.read().decode()

        with ThreadPoolExecutor(CALLERS) as callers:
            calls = callers.map(request, range(REQUESTS))
            for turn in range(1, KILLS + 1):
                until(lambda turn=turn: len(replies) >= turn * share - CALLERS, 6 * WITHIN)
                kills.append(len(replies))
                self.cluster.kill_leader(1 + turn % 2)  # Groups 2 and 3 have the queue.
            list(calls)
            ids = [job.id for job in self.client.jobs(queue=queue, limit=None)]
            paths = {job.id: job.payload.decode() for job in callers.map(self.client.get, ids)}

        acknowledged = {path: int(body) for path, (status, body) in replies.items() if status == 200}
        unknown = {path for path, (_, body) in replies.items() if body == "Unknown"}
        print(f"{queue}: {len(acknowledged)} of {REQUESTS} acknowledged, {len(paths)} jobs, leaders killed at {kills}")
        self.assertEqual({path: job for job, path in paths.items() if path not in unknown}, acknowledged)
        self.assertEqual([path for path, jobs in Counter(paths.values()).items() if jobs > 1], [])
        self.assertGreater(len(acknowledged), 0.9 * REQUESTS)
        self.assertLess(kills[-1], REQUESTS)

    def test_gunicorn_with_preload(self):
        self.check("wsgi@2", "gunicorn --preload -w 4 --bind fd://{} web_app:wsgi")

    def test_uvicorn(self):
        self.check("asgi@2", "uvicorn --fd {} --lifespan off web_app:asgi")


if __name__ == "__main__":
    unittest.main()

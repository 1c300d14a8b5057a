"""A cluster of three nodes with TLS, HTTP and an etcd port, and the means to fill it."""

import base64
import http.client
import json
import random
import ssl
import subprocess
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice
from pathlib import Path
from socket import create_server
from typing import Any

Json = dict[str, Any]

BULK_JOBS = 1000
TXN_PUTS = 100
WATCHES_PER_CONNECTION = 1000
TIMEOUT_S = 120

# Below the ports that `up` picks by itself, and those that the kernel gives to outgoing connections.
PORTS = range(16_000, 16_900)

# No node runs the jobs of this handler, so they stay as a benchmark leaves them.
HANDLER = "work"


class Failure(Exception):
    """Ends the sweep with a message."""


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def seconds_of(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        if time.monotonic() > deadline:
            raise Failure(f"expected {what} within {TIMEOUT_S} s")
        time.sleep(0.002)


def port_options() -> str:
    """Returns the options of `up` for free ports. The next node's HTTP port is 1 higher, and its etcd port 10."""
    for first in random.sample(PORTS, len(PORTS)):
        with ExitStack() as listeners, suppress(OSError):
            for offset in (0, 1, 2, 10, 20, 30):
                listeners.enter_context(create_server(("127.0.0.1", first + offset)))
            return f"--http-port {first} --etcd-port {first + 10}"
    raise Failure(f"expected free ports from {PORTS.start} to {PORTS.stop}")


class Cluster:
    def __init__(self, programs: Path, folder: Path, groups: int) -> None:
        self.folder = folder
        self.command: list[str | Path] = [programs / "raftdeck", "--dir", folder / "cluster"]
        self.groups = groups
        self.connections: list[http.client.HTTPSConnection] = []
        self.kept: dict[str, http.client.HTTPSConnection] = {}

    def start(self) -> None:
        handlers = self.folder / "handlers.toml"
        handlers.write_text(f"[handlers.{HANDLER}]\nexternal = true\n")
        ports = port_options()
        self.run(f"up --bg --nodes 3 --groups {self.groups} --tls --enable-faults --handlers {handlers} {ports}")
        self.nodes: list[Json] = tomllib.loads((self.folder / "cluster/cluster.toml").read_text())["nodes"]
        certs = self.folder / "cluster/certs"
        self.files = {"ca": certs / "ca.crt", "cert": certs / "client.admin.crt", "key": certs / "client.admin.key"}
        self.tls = ssl.create_default_context(cafile=self.files["ca"])
        self.tls.load_cert_chain(self.files["cert"], self.files["key"])

    def run(self, words: str) -> str:
        """Runs a command. Exit code 1 with output counts as success, because `status` reports problems that way."""
        command = [*self.command, *words.split()]
        done = subprocess.run(command, cwd=self.folder, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode > 1 or (done.returncode and not done.stdout):
            raise Failure(f"`raftdeck {words}` failed: {done.stderr.strip()}")
        return done.stdout

    def let_lead(self, node: str) -> None:
        if json.loads(self.run("status --json"))["leader"] != node:
            self.run(f"transfer {node}")

    def cpu_seconds(self) -> float:
        """Returns the CPU time of the nodes' present threads."""
        pids = [file.read_text().split()[0] for file in self.folder.glob("cluster/*/pid")]
        files = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
        return sum(int(file.read_text().split()[0]) for file in files) / 1e9

    def connect(self, port: str) -> http.client.HTTPSConnection:
        self.connections.append(http.client.HTTPSConnection(self.nodes[0][port], context=self.tls, timeout=TIMEOUT_S))
        return self.connections[-1]

    def http(self, route: str, body: Json | None = None) -> Json:
        """Calls a route such as `GET /v1/jobs`, on a connection that stays open."""
        method, path = route.split()
        port = "etcd" if path.startswith("/v3/") else "http"
        if port not in self.kept:
            self.kept[port] = self.connect(port)
        connection = self.kept[port]
        request = (method, path, json.dumps(body) if body else None, {"content-type": "application/json"})
        try:
            connection.request(*request)
            reply = connection.getresponse()
        except (ConnectionError, ssl.SSLEOFError):
            # The node has closed the idle connection.
            connection.close()
            connection.request(*request)
            reply = connection.getresponse()
        text = reply.read()
        if reply.status >= http.client.BAD_REQUEST:
            raise Failure(f"{route} failed: {text.decode().strip()}")
        parsed: Json = json.loads(text or "{}")
        return parsed

    def submit(self, jobs: Iterable[Json], bulk_jobs: int = BULK_JOBS) -> list[int]:
        ids = []
        rest = iter(jobs)
        while bulk := [{"handler": HANDLER, **job} for job in islice(rest, bulk_jobs)]:
            ids += [job["id"] for job in self.http("POST /v1/bulks", {"jobs": bulk})["jobs"]]
        return ids

    def count(self, query: str) -> int:
        jobs: int = self.http(f"GET /v1/jobs/summary?query={query}")["jobs"]
        return jobs

    def put_keys(self, keys: Iterable[str], lease: int = 0) -> None:
        rest = iter(keys)
        while part := list(islice(rest, TXN_PUTS)):
            puts = [{"request_put": {"key": encoded(key), "value": encoded(key), "lease": lease}} for key in part]
            self.http("POST /v3/kv/txn", {"success": puts})

    def watch_prefixes(self, count: int) -> None:
        """Opens watches of as many prefixes on the first node. They last as long as the cluster."""
        for first in range(0, count, WATCHES_PER_CONNECTION):
            numbers = range(first, min(first + WATCHES_PER_CONNECTION, count))
            spans = [{"key": encoded(f"w{number}/"), "range_end": encoded(f"w{number}0")} for number in numbers]
            connection = self.connect("etcd")
            connection.request("POST", "/v3/watch", "".join(json.dumps({"create_request": span}) for span in spans))
            replies = connection.getresponse()
            if not all(json.loads(replies.readline())["result"]["created"] for _ in spans):
                raise Failure("expected that every watch is created")


@contextmanager
def started(programs: Path, groups: int = 1) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="raftdeck-sweep-") as folder:
        cluster = Cluster(programs, Path(folder), groups)
        try:
            cluster.start()
            yield cluster
        finally:
            for connection in cluster.connections:
                connection.close()
            subprocess.run([*cluster.command, "down", "--now"], capture_output=True, check=False)

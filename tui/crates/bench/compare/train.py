#!/usr/bin/env python3
"""Runs the workloads from which the compiler learns which code of the node is hot. See config/package/build-programs.

The compiler optimizes code that never ran here for size, so every common use needs a workload. Their payloads and
numbers of clients differ from those of compare.py, whose figures would otherwise flatter the result.
"""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from comparison import clusters, loads, tools
from comparison.loads import Load
from comparison.plan import Plan

SECONDS = 3
IDLE_SECONDS = 10

JOBS = [Load("jobs", "jobs", 40, in_flight=100), Load("submits", "submits", 100), Load("few submits", "submits", 2)]
PAYLOADS = [(500, "json"), (100, "random"), (6000, "json"), (30_000, "random")]
GROUPS = Load("groups", "jobs", 40, in_flight=500, groups=6)


@contextmanager
def running(plan: Plan, groups: int = 1, **features: bool) -> Iterator[clusters.Cluster]:
    def start(cluster: clusters.Cluster) -> None:
        clusters.raftdeck(plan.builds["node"], groups, cluster, **features)

    with clusters.started(plan.data, start) as cluster:
        yield cluster
        # A node only writes its profile if it stops in order.
        for process in cluster.processes.values():
            process.terminate()
        for process in cluster.processes.values():
            process.wait(clusters.START_TIMEOUT_S)


def generate(plan: Plan, cluster: clusters.Cluster, load: Load) -> None:
    [figures] = loads.generate(plan, cluster, load, SECONDS)
    print(f"trained on {load.title}: {figures[loads.RATE]:,.0f} a second", file=sys.stderr)


def command(plan: Plan, cluster: clusters.Cluster, words: str) -> None:
    tools.run(plan.builds["node"] / "raftdeck", "--cluster", cluster.folder / clusters.CLUSTER_FILE, *words.split())


def work_over_http(cluster: clusters.Cluster) -> None:
    def post(path: str, body: object) -> Any:
        connection.request("POST", f"/v1/{path}", json.dumps(body), {"content-type": "application/json"})
        return json.load(connection.getresponse())

    job = {"handler": "echo", "payload": {"rows": list(range(50))}}
    deadline = time.monotonic() + SECONDS
    with closing(HTTPConnection(cluster.endpoints("http")[0])) as connection:
        while time.monotonic() < deadline:
            post("jobs", job)
            post("bulks", {"jobs": [job] * 3})
            for claimed in post("claims", {"worker": "w", "handlers": ["echo"], "max_jobs": 4})["jobs"]:
                post(f"jobs/{claimed['id']}/ack", {"token": claimed["token"], "result": "done"})


def train(plan: Plan) -> None:
    for size, content in PAYLOADS:
        with running(plan) as cluster:
            for load in JOBS:
                generate(replace(plan, payload_bytes=size, content=content), cluster, load)
    with running(plan) as cluster:
        for load in loads.KEYS.values():
            generate(replace(plan, payload_bytes=90), cluster, replace(load, clients=load.clients * 3 // 4 + 1))
    with running(plan, GROUPS.groups) as cluster:
        generate(replace(plan, payload_bytes=400), cluster, GROUPS)
        command(plan, cluster, f"bench --workload w1,w3 --clients 90 --payload 300 --seconds {SECONDS}")
    with running(plan, has_tls=True) as cluster:
        command(plan, cluster, f"bench --workload w1,w2,w3 --clients 30 --payload 700 --seconds {SECONDS}")
        for words in ["jobs --summary", "jobs --payload absent", "jobs --limit 1000"]:
            command(plan, cluster, words)
    with running(plan, has_http=True) as cluster:
        work_over_http(cluster)
    with running(plan, runs_jobs=True) as cluster:
        command(plan, cluster, f"load --rate 300 --for {SECONDS}s --yes")
        time.sleep(IDLE_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with raftdeck, and a node that records a profile")
    programs = tools.programs(parser.parse_args().programs, needs_store=False)
    tools.loadgen()
    with tempfile.TemporaryDirectory(dir=tools.TARGET) as folder:
        data = Path(folder)
        train(Plan({"node": programs}, [], clusters.Brokers(data), data, SECONDS, soak_minutes=0, is_quick=False))


if __name__ == "__main__":
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    try:
        main()
    except (tools.Failure, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"train.py: {error}")

"""The parts that call other benchmarks of this repository, and read their output."""

import json
import math
import re
import sys
import tempfile
from collections.abc import Sequence
from functools import partial

from . import clusters, tools
from .machine import MIB
from .page import Figures, Results
from .plan import RABBITMQ, Plan
from .tools import Failure, Word

# These are the cases of the store's `load.py`.
STORE_CASES = {
    "A1": "6 servers, 4 shards, 3 replicas",
    "A2": "10 servers, 4 shards, 7 replicas",
    "A3": "10 servers, 6 shards, 8 replicas",
}

# The numbers of nodes and of groups. Each group has three replicas.
SCALED_CLUSTERS = [(3, 1), (3, 16), (9, 16)]
CLIENTS_PER_NODE = 64
SCALING_SECONDS = 8


def run(plan: Plan, *command: Word) -> str:
    """Runs a benchmark with its temporary files on the measured disk."""
    with tempfile.TemporaryDirectory(dir=plan.data) as folder:
        return tools.run(*command, env={"TMPDIR": folder})


def read(output: str, pattern: str, columns: Sequence[str]) -> dict[str, Figures]:
    """Returns the figures of each line that matches. The pattern has one group for a name, and `#` for each number."""
    lines = re.findall("^" + pattern.replace("#", r"(\d[\d,.]*)"), output, re.MULTILINE)
    if not lines:
        raise Failure(f"expected a line that matches {pattern!r}, got {output!r}")
    return {
        name: {column: float(number.replace(",", "")) for column, number in zip(columns, numbers, strict=True)}
        for name, *numbers in lines
    }


def library(plan: Plan, results: Results) -> None:
    """`raftdeck bench` uses the Rust library, and so its sessions. It takes only whole seconds."""
    for system in plan.systems():
        programs = plan.builds[system]
        figures = {}
        for name, workload in {"submits": "w1", "jobs": "w3"}.items():
            options = ["--json", "--workload", workload, "--seconds", str(math.ceil(plan.seconds))]
            with clusters.started(plan.data, partial(clusters.raftdeck, programs, 1, has_tls=True)) as cluster:
                file = cluster.folder / clusters.CLUSTER_FILE
                report = json.loads(tools.run(programs / "raftdeck", "bench", "--cluster", file, *options))
                if report["errors"]:
                    raise Failure(f"library: expected no errors, got {report['errors']}: {report['last_error']}")
                if not report["rate"]:
                    raise Failure(f"library: expected {name} of {system} within {report['seconds']:g} s, got none")
            figures[f"{name} a second"] = report["rate"]
            figures[f"p99 of {name}, ms"] = report["p99_us"] / 1000
        results.add("Rust library, TLS and sessions", system, figures)


def scaling(plan: Plan, results: Results) -> None:
    """If each node had a machine of its own, the busiest one would set the rate."""
    for system in plan.systems():
        rows = {}
        for nodes, groups in SCALED_CLUSTERS:
            sizes = f"--nodes {nodes} --groups {groups} --clients {CLIENTS_PER_NODE * nodes}"
            options = f"bench --json {sizes} --seconds {math.ceil(plan.seconds)}"
            report = json.loads(run(plan, plan.builds[system] / "raftdeck", *options.split()))
            if not report["rate"]:
                raise Failure(f"scaling: expected submits of {system} within {report['seconds']:g} s, got none")
            used_us = [cores * 1e6 / report["rate"] for name, cores in report["cores"].items() if name != "bench"]
            rows[f"{nodes} nodes, {groups} {'group' if groups == 1 else 'groups'}"] = used_us
        first_us = max(next(iter(rows.values())))
        for name, used_us in rows.items():
            figures = {"busiest node, µs each": max(used_us), "all nodes, µs each": sum(used_us)}
            results.add(name, system, figures | {"predicted rate": first_us / max(used_us)})


def failover(plan: Plan, results: Results) -> None:
    for system in plan.systems():
        report = json.loads(run(plan, plan.builds[system] / "raftdeck", "bench", "--json", "--workload", "w4"))
        results.add("SIGKILL of the leader", system, {"without service, ms": report["gap_ms"]})


def memory(plan: Plan, results: Results) -> None:
    jobs = 1000 if plan.is_quick else 1_000_000
    for system in plan.systems():
        options = ["--json", "--grow", "memory", "--points", str(jobs)]
        report = json.loads(run(plan, plan.builds[system] / "raftdeck", "bench", *options))
        figures = {
            "idle, MiB": report["idle_node_bytes"] / MIB,
            "an idle connection, KiB": report["connection_bytes"] / 1024,
            f"each of {jobs:,} waiting jobs, B": report["job_bytes"],
        }
        results.add("memory of a node", system, figures)


def celery(plan: Plan, results: Results) -> None:
    options = ["--rounds", "1", *(["--tasks", "50", "--producers", "1"] if plan.is_quick else ["--tasks", "1000"])]
    columns = ["send", "run", "both at once", "send a group"]
    for system in plan.systems(RABBITMQ):
        with plan.cluster(system) as cluster:
            if system == RABBITMQ:
                url = f"amqp://{cluster.endpoints('rabbitmq')[0]}"
            else:
                url = f"raftdeck://{','.join(cluster.endpoints('raftdeck'))}"
            output = tools.run(tools.python(), "shared/python/compare_brokers.py", *options, url)
        [figures] = read(output, r"\| (\w+) " + r"\| # \(.*?\) " * len(columns), columns).values()
        results.add("tasks a second", system, figures)


def console(plan: Plan, results: Results) -> None:
    options = ["--jobs", "10000", "--keys", "100", "--seconds", "0.25"] if plan.is_quick else ["--seconds", "3"]
    columns = ["% of a core", "memory, MB", "a key press, ms", "longest, ms"]
    for system in plan.systems():
        output = run(plan, tools.python(), "node/tests/history/console_at_scale.py", plan.builds[system], *options)
        for view, figures in read(output, "(.+): # % CPU, # MB, a key # ms, at most #", columns).items():
            results.add(view, system, figures)


def store(plan: Plan, results: Results) -> None:
    options = ["--cases", "A1", "A4", "--reads", "10", "--rows", "2000"] if plan.is_quick else ["--reads", "1000"]
    for system in plan.systems():
        output = run(plan, sys.executable, "node/examples/sharded_store/load.py", plan.builds[system], *options)
        cases = read(output, r"(A\d): # writes/s, # reads/s", ["writes a second", "reads a second"])
        pattern = r"(A4): \d+ rows at #/s, .* next write after # s, repaired after # s"
        # A4 has the same layout as A1, so they share a row.
        cases["A1"] |= read(output, pattern, ["rows loaded a second", "next write, s", "repaired, s"])["A4"]
        for case, figures in cases.items():
            results.add(STORE_CASES[case], system, figures)

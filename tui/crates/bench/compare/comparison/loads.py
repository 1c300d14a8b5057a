"""The parts that use the load generator."""

import json
import os
import secrets
import subprocess
import sys
import threading
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from statistics import mean

from . import charts, machine, page, tools
from .clusters import NODES, Cluster
from .page import Cells, Figures, Report, Results
from .plan import DEFAULT_CONTENT, DEFAULT_PAYLOAD_BYTES, ETCD, NATS, RABBITMQ, RAFTDECK, Plan
from .tools import Failure

# The generator may take so much longer than its windows: to connect, and to drain an overload.
GRACE_S = 120
OTHER_CORES_MAX = 0.3
SOAK_PERIODS = 4
SOAK_SAMPLES_PER_PERIOD = 30
SLOTS = 4096

# Replies to large payloads come in a few bursts a second, so these loads need more time to settle.
LARGE_PAYLOAD_BYTES = 64 << 10
LARGE_WARM_UP_S = 1

RATE = "a second"
P50 = "p50, ms"
P99 = "p99, ms"
LONGEST = "longest, ms"
CPU = "nodes' CPU, µs each"
GENERATOR_CPU = "generator's CPU, µs each"
WRITTEN = "KiB written each"
MEMORY = "memory, MiB"
DISK = "disk, MiB"
OTHERS = "cores of other work"
COLUMNS = [RATE, P50, P99, CPU, WRITTEN]


@dataclass(frozen=True)
class Load:
    title: str
    workload: str
    clients: int = 64
    in_flight: int = 0
    rate: int = 0
    groups: int = 1
    warm_up_s: float = 0.3

    def uses_keys(self) -> bool:
        return self.workload in ("reads", "puts", "watch")


SUBMITS = {"submits-1": Load("submits, 1 client", "submits", 1), "submits-64": Load("submits, 64 clients", "submits")}
JOBS = Load("jobs, 64 in flight", "jobs", in_flight=64)
ONE_GROUP = Load("1 group", "jobs", in_flight=1024, warm_up_s=1)
MANY_GROUPS = Load("16 groups", "jobs", in_flight=1024, groups=16, warm_up_s=1)
ANY_QUEUE = Load("16 groups, workers name no queue", "any-jobs", in_flight=1024, groups=16, warm_up_s=1)
GROUPS = {"groups-1": ONE_GROUP, "groups-16": MANY_GROUPS, "groups-any": ANY_QUEUE}
RATES = {f"rate-{rate}": Load(f"{rate:,} offered", "rate", 256, rate=rate) for rate in (1000, 4000, 8000, 16000)}
# Reads come first, so that no writes of an earlier load run beside them.
KEYS = {
    "reads": Load("linearizable reads, 64 clients", "reads"),
    "puts-1": Load("puts, 1 client", "puts", 1),
    "puts-64": Load("puts, 64 clients", "puts"),
    "puts-256": Load("puts, 256 clients", "puts", 256),
    "watch": Load("events for 1,000 watchers", "watch", 1000),
}
LOADS = {**SUBMITS, "jobs-64": JOBS, **GROUPS, **RATES, **KEYS}


def queue_names(prefix: str, groups: int) -> list[str]:
    """Returns a name for each group that holds queues. The rule is that of `shared/src/groups`."""
    holders = max(1, groups - 1)
    names = (f"{prefix}-{number}" for number in count())
    return [next(name for name in names if zlib.crc32(name.encode()) % SLOTS % holders == at) for at in range(holders)]


def has_large_payloads(plan: Plan) -> bool:
    return (plan.payload_bytes or DEFAULT_PAYLOAD_BYTES) >= LARGE_PAYLOAD_BYTES


def generate(plan: Plan, cluster: Cluster, load: Load, seconds: float, windows: int = 1) -> Iterator[Figures]:
    """Runs the load generator, and yields the figures of each window when it ends."""
    protocol = "etcd" if load.uses_keys() else next(name for name in cluster.ports if name != "etcd")
    options = {
        "protocol": protocol,
        "workload": load.workload,
        "endpoints": ",".join(cluster.endpoints(protocol)),
        "names": ",".join(queue_names(f"q{secrets.token_hex(4)}", load.groups)),
        "clients": load.clients,
        "in-flight": load.in_flight,
        "rate": load.rate,
        "payload": plan.payload_bytes or DEFAULT_PAYLOAD_BYTES,
        "content": plan.content or DEFAULT_CONTENT,
        "warm-up": LARGE_WARM_UP_S if has_large_payloads(plan) else load.warm_up_s,
        "seconds": seconds,
        "windows": windows,
    }
    command = [str(tools.loadgen()), *(word for name, value in options.items() for word in (f"--{name}", str(value)))]
    # What an earlier load has left in the page cache must not count for this one.
    os.sync()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as generator:
        watchdog = threading.Timer(seconds * windows + GRACE_S, generator.kill)
        watchdog.start()
        try:
            before = None
            for line in generator.stdout or ():
                cluster.check_running()
                after = machine.counters(cluster.pids(), generator.pid)
                if before:
                    yield window_figures(json.loads(line), before, after)
                before = after
            if generator.wait():
                raise Failure(f"{load.title}, over {protocol}: the generator ended with code {generator.returncode}")
        finally:
            watchdog.cancel()
            generator.kill()


def window_figures(window: dict[str, float], before: machine.Counters, after: machine.Counters) -> Figures:
    operations = max(1, window["count"])
    return {
        RATE: window["count"] / window["seconds"],
        P50: window["p50_ms"],
        P99: window["p99_ms"],
        LONGEST: window["max_ms"],
        CPU: (after.nodes_cpu - before.nodes_cpu) * 1e6 / operations,
        GENERATOR_CPU: (after.generator_cpu - before.generator_cpu) * 1e6 / operations,
        WRITTEN: (after.written_bytes - before.written_bytes) / 1024 / operations,
        OTHERS: max(0, after.others_cpu - before.others_cpu) / window["seconds"],
    }


def side_by_side(plan: Plan, results: Results, loads: Sequence[Load], *peers: str) -> None:
    for system in plan.systems(*peers):
        with plan.cluster(system, loads[0].groups) as cluster:
            for load in loads:
                [figures] = generate(plan, cluster, load, plan.seconds)
                if not figures[RATE]:
                    raise Failure(f"{load.title}: expected replies of {system} within {plan.seconds:g} s, got none")
                if figures[OTHERS] > OTHER_CORES_MAX:
                    print(f"{load.title}, {system}: other work took {figures[OTHERS]:.1f} cores", file=sys.stderr)
                if load.workload == "reads":
                    del figures[WRITTEN]
                results.add(load.title, system, figures)


def submits(plan: Plan, results: Results) -> None:
    side_by_side(plan, results, list(SUBMITS.values()), RABBITMQ, NATS)


def lone(plan: Plan, results: Results) -> None:
    side_by_side(plan, results, [SUBMITS["submits-1"]], RABBITMQ, NATS)


def jobs(plan: Plan, results: Results) -> None:
    side_by_side(plan, results, [JOBS], RABBITMQ, NATS)


def latency(plan: Plan, results: Results) -> None:
    side_by_side(plan, results, list(RATES.values()), RABBITMQ, NATS)


def keys(plan: Plan, results: Results) -> None:
    side_by_side(plan, results, list(KEYS.values()), ETCD)


def groups(plan: Plan, results: Results) -> None:
    for load in reversed(GROUPS.values()) if plan.is_reversed else GROUPS.values():
        side_by_side(plan, results, [load])


def soak(plan: Plan, results: Results) -> None:
    """Memory and disk are the largest samples of any node in a period."""
    minutes = plan.soak_minutes / SOAK_PERIODS
    size = SOAK_SAMPLES_PER_PERIOD
    for system in plan.systems():
        samples = []
        with plan.cluster(system) as cluster:
            for figures in generate(plan, cluster, ONE_GROUP, 60 * minutes / size, SOAK_PERIODS * size):
                figures[MEMORY] = max(map(machine.memory_mib, cluster.pids()))
                figures[DISK] = max(machine.disk_mib(cluster.folder / name) for name in NODES)
                samples.append(figures)
        periods = [samples[start : start + size] for start in range(0, len(samples), size)]
        rates = [mean(sample[RATE] for sample in period) for period in periods]
        if not rates[0]:
            raise Failure(f"soak: expected jobs of {system} within {minutes:g} minutes, got none")
        for number, period in enumerate(periods):
            figures = {"jobs a second": rates[number], "÷ the first period": rates[number] / rates[0]}
            figures |= {column: max(sample[column] for sample in period) for column in (LONGEST, MEMORY, DISK)}
            results.add(f"until minute {(number + 1) * minutes:g}", system, figures)


def once(plan: Plan, load: Load) -> str:
    tools.loadgen()
    results = Results()
    for system in plan.systems():
        with plan.cluster(system, load.groups) as cluster:
            leader = cluster.processes[cluster.leader].pid
            pids = ",".join(map(str, cluster.pids()))
            print(f"leader {leader} nodes {pids} folder {cluster.folder}", flush=True)
            [figures] = generate(plan, cluster, load, plan.seconds)
            results.add(load.title, system, figures)
    return page.medians(results)


def with_ratio(results: Results, case: str, system: str, heading: str, ratios: Sequence[float]) -> Cells:
    """Returns the cells of one row."""
    cells = {column: page.number(results.median(case, system, column)) for column in COLUMNS}
    cells[RATE] = page.with_range(results.rounds(case, system, RATE))
    return cells | page.ratio_cell(heading, ratios)


def throughput_report(results: Results) -> Report:
    rows = []
    for case, rounds in results.cases.items():
        for system in rounds:
            ratios = [] if system == RAFTDECK else page.ratios(rounds[RAFTDECK], rounds[system], RATE)
            rows.append(([case, system], with_ratio(results, case, system, f"{RAFTDECK} ÷ this", ratios)))
    return Report(page.table(["", "system"], rows))


def groups_report(results: Results) -> Report:
    one = results.cases[ONE_GROUP.title]
    rows = []
    for case, rounds in results.cases.items():
        for system in rounds:
            ratios = [] if case == ONE_GROUP.title else page.ratios(rounds[system], one[system], RATE)
            rows.append(([case, system], with_ratio(results, case, system, f"÷ {ONE_GROUP.title}", ratios)))
    return Report(page.table(["", "system"], rows))


def latency_report(results: Results) -> Report:
    series = {
        system: {load.rate: results.median(load.title, system, P99) for load in RATES.values()}
        for system in results.systems()
    }
    chart = charts.lines("99th percentile of a submit, ms", "submits offered a second", series)
    return Report(page.medians(results, [RATE, P50, P99, LONGEST]), chart)

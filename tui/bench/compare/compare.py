#!/usr/bin/env python3
"""Measures Raftdeck side by side with etcd, RabbitMQ and NATS, and writes docs/performance.md. Linux only.

It installs the other systems into target/compare, and builds the programs with `--profile dist` unless RAFTDECK_BIN
names a folder that has them.
"""

import argparse
import math
import os
import resource
import signal
import subprocess
import sys
import time
from pathlib import Path

from comparison import clusters, loads, machine, page, scripts, tools
from comparison.plan import BEFORE, PEERS, RAFTDECK, Part, Plan
from comparison.tools import Failure

# The parts that need RabbitMQ or NATS come first, so that these do not idle beside the others.
PARTS = {
    "submits": Part(loads.submits, loads.throughput_report, has_brokers=True),
    "jobs": Part(loads.jobs, loads.throughput_report, has_brokers=True),
    "latency": Part(loads.latency, loads.latency_report, has_brokers=True),
    "celery": Part(scripts.celery, page.plain_report, has_brokers=True, rounds_max=3),
    "keys": Part(loads.keys, loads.throughput_report),
    "groups": Part(loads.groups, loads.groups_report),
    "failover": Part(scripts.failover, page.plain_report),
    "memory": Part(scripts.memory, page.plain_report, rounds_max=1),
    "console": Part(scripts.console, page.plain_report, rounds_max=1),
    "store": Part(scripts.store, page.plain_report, rounds_max=1),
    "soak": Part(loads.soak, page.plain_report, rounds_max=1),
}
SECONDS = 1.5
QUICK_SOAK_MINUTES = 0.1


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (default: all but soak)")
    add("--rounds", type=int, default=5, help="report the medians of so many rounds (default: 5)")
    add("--seconds", type=float, default=SECONDS, help=f"set the length of a window (default: {SECONDS})")
    add("--soak-minutes", type=float, default=20, help="set the length of the soak (default: 20)")
    add("--print", action="store_true", help="print the tables, and leave the page as it is")
    add("--before", type=Path, metavar="FOLDER", help="also measure these programs of Raftdeck, in print only")
    add("--peers", nargs="*", choices=PEERS, default=PEERS, help="start only these systems; a subset implies --print")
    add("--quick", action="store_true", help="try the script with one round and little data; implies --print")
    once = f"run one load on Raftdeck alone, and print the process ids for a profiler: {', '.join(loads.LOADS)}"
    add("--once", choices=loads.LOADS, metavar="LOAD", help=once)
    add("--dir", type=Path, default=tools.TARGET, help="keep the data below this folder (default: target/compare)")
    options = parser.parse_args()
    for name in options.parts:
        if name not in PARTS:
            parser.error(f"expected one of {', '.join(PARTS)} for PART, got {name}")
    for name in ("rounds", "seconds", "soak_minutes"):
        if not 0 < getattr(options, name) < math.inf:
            parser.error(f"expected more than 0 for --{name.replace('_', '-')}, got {getattr(options, name)}")
    if options.once and options.parts:
        parser.error("expected either parts or --once, got both")
    if options.quick:
        options.rounds = 1
        options.soak_minutes = QUICK_SOAK_MINUTES
    return options


def run_part(name: str, plan: Plan, rounds: int, writes_page: bool) -> None:
    part = PARTS[name]
    if not part.has_brokers:
        plan.brokers.stop()
    rounds = min(rounds, part.rounds_max or rounds)
    results = page.Results()
    for number in range(rounds):
        started = time.monotonic()
        plan.is_reversed = number % 2 == 1
        part.measure(plan, results)
        results.save(tools.TARGET / f"{name}.json")
        print(f"{name}: round {number + 1} of {rounds} took {time.monotonic() - started:.0f} s", file=sys.stderr)
    print(f"## {name}\n\n{part.report(results).text}\n", flush=True)
    if writes_page:
        results = results.without(BEFORE)
        versions = ", ".join(plan.version(system) for system in results.systems())
        basis = f"Medians of {rounds} rounds" if rounds > 1 else "One run"
        page.write(name, part.report(results), f"{basis}: {versions}; {machine.describe(plan.data)}.")


def main() -> None:
    options = parse()
    names = [name for name in PARTS if name in options.parts] or [name for name in PARTS if name != "soak"]
    writes_page = not (options.print or options.quick or options.once) and set(options.peers) == set(PEERS)
    if writes_page:
        for name in names:
            page.split(page.PAGE.read_text(), name)
    needs_store = "store" in names and not options.once
    builds = {RAFTDECK: tools.programs(os.environ.get("RAFTDECK_BIN"), needs_store)}
    if options.before:
        builds[BEFORE] = tools.programs(options.before, needs_store)
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    data = options.dir.resolve()
    data.mkdir(parents=True, exist_ok=True)
    with clusters.Brokers(data) as brokers:
        plan = Plan(builds, options.peers, brokers, data, options.seconds, options.soak_minutes, options.quick)
        if options.once:
            print(loads.once(plan, loads.LOADS[options.once]))
        else:
            for name in names:
                run_part(name, plan, options.rounds, writes_page)


if __name__ == "__main__":
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    try:
        main()
    except (Failure, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"compare.py: {error}")
    except KeyboardInterrupt:
        sys.exit(130)

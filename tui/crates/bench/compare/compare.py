#!/usr/bin/env python3
"""Measures Raftdeck side by side with etcd, RabbitMQ and NATS, and writes docs/performance.md. Linux only.

It installs the other systems into target/compare. It builds the programs of the packages with
config/package/build-programs, unless RAFTDECK_BIN names a directory that has them.

Some parts are only printed, and do not go into the page. `submits` and `jobs` run one payload and report CPU time.
`latency` submits at fixed rates, and counts from the moment a submit was due. `soak` measures 20 minutes of full load
while retention deletes jobs. `celery` compares four producers and a four-process worker with RabbitMQ. `store`
measures the sharded store example.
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
from typing import NoReturn

from comparison import clusters, loads, machine, page, payloads, quiet, scripts, tools
from comparison.plan import BEFORE, CONTENTS, PAYLOAD_BYTES_MAX, PEERS, RAFTDECK, WINDOW_S, Part, Plan
from comparison.tools import Failure

# The parts that need RabbitMQ or NATS come first, so that these do not idle beside the others.
PARTS = {
    "submits": Part(loads.submits, loads.throughput_report, has_brokers=True, uses_generator=True),
    "jobs": Part(loads.jobs, loads.throughput_report, has_brokers=True, uses_generator=True),
    "lone": Part(loads.lone, loads.throughput_report, has_brokers=True, uses_generator=True),
    "payloads": Part(payloads.measure, payloads.report, has_brokers=True, uses_generator=True),
    "latency": Part(loads.latency, loads.latency_report, has_brokers=True, uses_generator=True),
    "celery": Part(scripts.celery, page.plain_report, has_brokers=True, rounds_max=3),
    "library": Part(scripts.library, page.plain_report),
    "keys": Part(loads.keys, loads.throughput_report, uses_generator=True, seconds=3),
    "quiet": Part(quiet.measure, quiet.report),
    "groups": Part(loads.groups, loads.groups_report, uses_generator=True),
    "scaling": Part(scripts.scaling, page.plain_report, seconds=scripts.SCALING_SECONDS),
    "failover": Part(scripts.failover, page.plain_report),
    "memory": Part(scripts.memory, page.plain_report, rounds_max=1),
    "console": Part(scripts.console, page.plain_report, rounds_max=1),
    "store": Part(scripts.store, page.plain_report, rounds_max=1),
    "soak": Part(loads.soak, page.plain_report, rounds_max=1, uses_generator=True),
}
ROUNDS = 5
QUICK_SECONDS = 1.5
QUICK_SOAK_MINUTES = 0.1


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        """Prints one line, without the usage."""
        self.exit(2, f"{self.prog}: error: {message}\n")


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = Parser(description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (default: those on the page)")
    add("--rounds", type=int, default=ROUNDS, help=f"report the medians of this many rounds (default: {ROUNDS})")
    windows = f"{WINDOW_S}, for keys {PARTS['keys'].seconds}"
    add("--seconds", type=float, help=f"set the length of a window (default: {windows}); less implies --print")
    add("--payload", metavar="BYTES", help="set the size of a payload (default: 200); implies --print")
    add("--content", metavar="|".join(CONTENTS), help="set its content (default: random); implies --print")
    add("--profile", metavar="NAME", help="name the build in RAFTDECK_BIN for the captions, such as packaged")
    add("--soak-minutes", type=float, default=20, help="set the length of the soak (default: 20)")
    add("--print", action="store_true", help="print the tables, and leave the page as it is")
    add("--before", type=Path, metavar="FOLDER", help="also measure these programs of Raftdeck, in print only")
    add("--peers", nargs="*", choices=PEERS, default=PEERS, help="start only these systems; a subset implies --print")
    add("--quick", action="store_true", help="try the script with one round and little data; implies --print")
    once = f"run one load on Raftdeck alone, and print the process ids for a profiler: {', '.join(loads.LOADS)}"
    add("--once", choices=loads.LOADS, metavar="LOAD", help=once)
    add("--dir", type=Path, default=tools.TARGET, help="keep the data below this folder (default: target/compare)")
    options = parser.parse_args(words)
    for name in options.parts:
        if name not in PARTS:
            parser.error(f"expected one of {', '.join(PARTS)} for PART, got {name}")
    for name in ("rounds", "seconds", "soak_minutes"):
        if getattr(options, name) is not None and not 0 < getattr(options, name) < math.inf:
            parser.error(f"expected more than 0 for --{name.replace('_', '-')}, got {getattr(options, name)}")
    if options.once and options.parts:
        parser.error("expected either parts or --once, got both")
    if options.quick:
        options.rounds = 1
        options.soak_minutes = QUICK_SOAK_MINUTES
        options.seconds = options.seconds or QUICK_SECONDS
    if options.seconds and options.seconds < WINDOW_S:
        options.print = True
    has_payload = options.payload is not None or options.content is not None
    possible = [name for name, part in PARTS.items() if part.uses_generator or not has_payload]
    for name in options.parts:
        if name not in possible:
            parser.error(f"expected one of {', '.join(possible)} with --payload or --content, got {name}")
    if not options.parts and not options.once:
        options.parts = [name for name in possible if name != "soak" and (options.quick or page.has(name))]
    if has_payload:
        parse_payload(parser, options)
        options.print = True
    return options


def parse_payload(parser: Parser, options: argparse.Namespace) -> None:
    if options.content not in (None, *CONTENTS):
        parser.error(f"expected {' or '.join(CONTENTS)} for --content, got {options.content}")
    if options.payload is None:
        return
    # Unless a content is given, the part `payloads` also sends JSON, which needs more room.
    content = CONTENTS[options.content or ("json" if "payloads" in options.parts else "random")]
    if not options.payload.isdecimal() or not content.bytes_min <= int(options.payload) <= PAYLOAD_BYTES_MAX:
        limits = f"{content.bytes_min} to {PAYLOAD_BYTES_MAX} bytes"
        parser.error(f"expected {limits} for --payload with {content.title} content, got {options.payload}")
    options.payload = int(options.payload)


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
    if writes_page and page.has(name):
        results = results.without(BEFORE)
        basis = f"Medians of {rounds} rounds" if rounds > 1 else "One run"
        if plan.seconds != part.seconds:
            basis += f" with `--seconds {plan.seconds:g}`"
        caption = page.caption(basis, map(plan.version, results.systems()), machine.describe(plan.data))
        page.write(name, part.report(results), caption)


def main() -> None:
    options = parse()
    names = [name for name in PARTS if name in options.parts]
    writes_page = not (options.print or options.quick or options.once) and set(options.peers) == set(PEERS)
    given = os.environ.get("RAFTDECK_BIN")
    if options.profile and not given:
        raise Failure("expected RAFTDECK_BIN with --profile, which names its build")
    profile = options.profile if given else "packaged"
    if writes_page and not profile:
        raise Failure(f"expected --profile or --print, because the captions name the build in {given}")
    needs_store = "store" in names
    builds = {RAFTDECK: tools.programs(given, needs_store)}
    if options.before:
        builds[BEFORE] = tools.programs(options.before, needs_store)
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    data = options.dir.resolve()
    data.mkdir(parents=True, exist_ok=True)
    with clusters.Brokers(data) as brokers:
        plan = Plan(
            builds,
            options.peers,
            brokers,
            data,
            options.seconds or WINDOW_S,
            options.soak_minutes,
            options.quick,
            payload_bytes=options.payload,
            content=options.content,
            profile=profile,
        )
        if options.once:
            print(loads.once(plan, loads.LOADS[options.once]))
        else:
            for name in names:
                plan.seconds = options.seconds or PARTS[name].seconds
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

#!/usr/bin/env python3
"""Measures this checkout side by side with the last release, and prints the medians. No figure fails a check."""

import argparse
import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

ROOT = Path(__file__).resolve().parents[1]

Figures = Iterator[tuple[str, float]]

# The options of `raftdeck bench` for each load.
LOADS = {
    "submits, 1 client": "--workload w1 --clients 1",
    "submits, 64 clients": "--workload w1",
    "bulk submits": "--workload w2",
    "completed jobs": "--workload w3",
}

# A line of tui/benches/common/figures.rs.
BENCH_LINE = r"(?P<name>.{58}.*?) +(?P<value>\d+\.\d\d) (?P<unit>\S*)"


@dataclass(frozen=True)
class Build:
    name: str
    binaries: Path
    source: Path


def run(*command: str | Path, cwd: Path = ROOT, check: bool = True, **variables: str) -> str:
    environment = {**os.environ, **variables}
    return subprocess.run(command, cwd=cwd, env=environment, stdout=subprocess.PIPE, text=True, check=check).stdout


def read(output: str, pattern: str, unit: str = "") -> Figures:
    lines = list(re.finditer(f"^{pattern}", output, re.MULTILINE))
    if not lines:
        sys.exit(f"expected a line that matches {pattern!r}, got {output!r}")
    for line in lines:
        yield f"{line['name'].strip()}, {unit or line['unit']}".rstrip(", "), float(line["value"])


def rates(build: Build) -> Figures:
    bench = build.binaries / "raftdeck"
    for name, options in LOADS.items():
        report = json.loads(run(bench, "bench", "--json", "--seconds", "2", *options.split()))
        if report["errors"]:
            sys.exit(f"{build.name}, {name}: expected no errors, got {report['errors']}: {report['last_error']}")
        yield f"{name}, a second", report["rate"]
        yield f"{name}, p99, ms", report["p99_us"] / 1000
    yield "failover after SIGKILL, ms", json.loads(run(bench, "bench", "--json", "--workload", "w4"))["gap_ms"]


def waits(build: Build) -> Figures:
    """The harness only waits for the binaries, so it needs no optimization."""
    command = ["cargo", "bench", "--workspace", "--locked", "--quiet", "--profile", "dev", "--bench", "cluster"]
    return read(run(*command, RAFTDECK_BINARIES=str(build.binaries)), BENCH_LINE)


def bench_of_source(build: Build, name: str) -> str:
    """Compiles a benchmark with the code that it measures. Those of 0.5.0 exit with 1 when they miss a limit."""
    options = ["--workspace", "--locked", "--quiet"]
    run("cargo", "build", "--release", *options, cwd=build.source)
    return run("cargo", "bench", *options, "--bench", name, cwd=build.source, check=build.source == ROOT)


def console(build: Build) -> Figures:
    return read(bench_of_source(build, "console"), BENCH_LINE)


def costs(build: Build) -> Figures:
    return read(bench_of_source(build, "costs"), r"(?P<name>.{22}).*?(?P<value>[\d.]+) x a hash", "hashes")


def teams(build: Build) -> Figures:
    output = run(sys.executable, "node/tests/teams/run.py", "--bin", build.binaries)
    return read(output, r"(?P<name>.+: other submits) (?P<value>\d+)", "ms")


def etcd(build: Build) -> Figures:
    output = run(sys.executable, "node/tests/etcd/scale.py", build.binaries, "--rounds", "1")
    return read(output, r"(?P<name>.{36}.*?) *(?P<value>\d+\.\d{3}) ", "s")


SECTIONS: dict[str, Callable[[Build], Figures]] = {
    measure.__name__: measure for measure in (rates, waits, console, costs, teams, etcd)
}


def report(section: str, old: Build, new: Build, rounds: int) -> None:
    samples: dict[str, dict[Build, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number in range(rounds):
        # The order alternates, so that a drift of the machine favours neither.
        for build in (new, old) if number % 2 else (old, new):
            for name, value in SECTIONS[section](build):
                samples[name][build].append(value)
    print(f"| {section} | {old.name} | {new.name} | ratio | of each round |\n|---|---:|---:|---:|---|")
    for name, values in samples.items():
        medians = " | ".join(f"{median(values[build]):,.2f}" if values[build] else "" for build in (old, new))
        ratios = [now / before for before, now in zip(values[old], values[new], strict=False) if before]
        ratio = f"{median(ratios):.2f}" if ratios else ""
        print(f"| {name} | {medians} | {ratio} | {' '.join(f'{each:.2f}' for each in ratios)} |")
    print(flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("sections", nargs="*", default=["rates"], metavar="SECTION", help=f"{', '.join(SECTIONS)} (default: rates)")
    add("--bin", type=Path, default=ROOT / "target/release", help="measure these binaries (default: target/release)")
    add("--rounds", type=int, default=3, help="report the medians of this many rounds (default: 3)")
    options = parser.parse_args()
    for section in options.sections:
        if section not in SECTIONS:
            parser.error(f"expected one of {', '.join(SECTIONS)} for SECTION, got {section}")
    if options.rounds < 1:
        parser.error(f"expected at least 1 for --rounds, got {options.rounds}")
    if not (options.bin / "raftdeck-node").is_file():
        parser.error(f"expected optimized binaries in {options.bin}: run cargo build --release --workspace")
    version = (ROOT / "tui/tests/released/commits.txt").read_text().splitlines()[-1].split()[0]
    released = Path(run(ROOT / ".ci/release", version, "release").strip())
    old = Build(version, released, released.with_name("source"))
    new = Build("this checkout", options.bin.resolve(), ROOT)
    for section in options.sections:
        report(section, old, new, options.rounds)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"speed.py: {error}")

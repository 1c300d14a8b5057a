"""Looks for cliffs: costs that grow faster than the data, or with the number of groups. No figure fails a run.

The part `calls` times every command, HTTP route, library call and console list, in a cluster of the usual size and
in one ten times as large, with one group and with 16. The other parts each time one operation in two shapes.
"""

import argparse
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

import calls
from bench_cluster import Failure, seconds_of, started
from shapes import SHAPES

# The numbers of groups, and the sizes as multiples of the usual one.
CLUSTERS = [(1, 1), (1, 10), (16, 1), (16, 10)]


def time_calls(programs: Path, groups: int, scale: int) -> dict[str, float]:
    with started(programs, groups) as cluster:
        calls.stock(cluster, scale)
        times = {name: 1000 * seconds_of(call) for interface in calls.INTERFACES for name, call in interface(cluster)}
        calls.check_complete(cluster, list(times))
    return times


def report_calls(programs: Path, rounds: int) -> None:
    samples: dict[str, dict[tuple[int, int], list[float]]] = defaultdict(lambda: defaultdict(list))
    for cluster in CLUSTERS * rounds:
        for name, ms in time_calls(programs, *cluster).items():
            samples[name][cluster].append(ms)
    rows = {name: [median(times[cluster]) for cluster in CLUSTERS] for name, times in samples.items()}
    print("| ms, the slowest first | 1 group | ten times the size | 16 groups | ten times the size |")
    print("|---|---:|---:|---:|---:|")
    for name, row in sorted(rows.items(), key=lambda item: -max(item[1])):
        print(f"| {name} | {' | '.join(f'{ms:,.1f}' for ms in row)} |")
    print(flush=True)


def report_shape(name: str, programs: Path, rounds: int) -> None:
    results = [SHAPES[name](programs) for _ in range(rounds)]
    for figure in results[0]:
        values = [result[figure] for result in results]
        print(f"{name}: {figure:45} {median(values):9.3f} ({min(values):.3f} to {max(values):.3f})", flush=True)


def main() -> None:
    parts = ["calls", *SHAPES]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with optimized binaries")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, help="run only these parts")
    parser.add_argument("--rounds", type=int, default=1, help="report the medians of this many rounds (default: 1)")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error(f"expected at least 1 for --rounds, got {options.rounds}")
    for part in options.only:
        if part == "calls":
            report_calls(options.programs.resolve(), options.rounds)
        else:
            report_shape(part, options.programs.resolve(), options.rounds)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"sweep: {failure}")

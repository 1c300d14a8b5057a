#!/usr/bin/env python3
"""Runs a real cluster under random faults, and checks what its clients saw. See docs/design/testing.md."""

import argparse
import asyncio
import shutil
import sys
import tempfile
from collections import Counter
from itertools import pairwise
from pathlib import Path

from check import Violation, check
from history import DONE, History, read


def main() -> int:
    arguments = parse()
    if arguments.command == "check":
        history = read(arguments.file)
        return report(history, check(history))
    from record import record  # This needs grpcio, which a check does not.

    folder = Path(tempfile.mkdtemp(prefix="raftdeck-history-"))
    file = folder / "history.jsonl"
    with file.open("w") as lines:
        history = History(lines)
        asyncio.run(record(folder, arguments.bin, arguments.nodes, arguments.seed, arguments.seconds, history))
    failed = report(history, check(history))
    if failed:
        print(f"The history and the logs of the nodes are in {folder}. To check it again, run:")
        print(f"  python3 {sys.argv[0]} check {file}")
    else:
        shutil.rmtree(folder)
    return failed


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="decides the faults and the calls (default: 1)")
    parser.add_argument("--seconds", type=float, default=60, help="how long faults are injected (default: 60)")
    parser.add_argument("--nodes", type=int, default=5, help="founders of the cluster (default: 5)")
    parser.add_argument("--bin", type=Path, default=Path("target/release"), help="the folder with raftdeck-node")
    commands = parser.add_subparsers(dest="command", metavar="check FILE")
    commands.add_parser("check", help="only check a recorded history").add_argument("file", type=Path)
    return parser.parse_args()


def report(history: History, violations: list[Violation]) -> int:
    """Prints a summary. Returns the exit status."""
    outcomes = Counter(call.outcome for call in history.calls)
    print(f"{len(history.calls)} calls: {counts(outcomes)}; {len(history.jobs)} jobs at the end")
    print(f"{len(history.faults)} faults: {counts(Counter(fault.kind for fault in history.faults))}")
    print(f"longest time without a successful call: {longest_gap(history):.1f} s")
    for violation in violations[:20]:
        print(f"VIOLATION {violation.rule}: {violation.text}")
    by_rule = counts(Counter(violation.rule for violation in violations))
    print(f"{len(violations)} violations{': ' * bool(violations)}{by_rule}")
    return 1 if violations else 0


def counts(counter: Counter[str]) -> str:
    return ", ".join(f"{count} {what}" for what, count in counter.most_common())


def longest_gap(history: History) -> float:
    ends = sorted(call.end for call in history.calls if call.outcome == DONE)
    return max((later - earlier for earlier, later in pairwise(ends)), default=0.0)


if __name__ == "__main__":
    sys.exit(main())

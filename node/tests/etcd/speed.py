#!/usr/bin/env python3
"""Compares the speed of three Raftdeck nodes with that of three etcd nodes. See docs/performance.md."""

import argparse
import json
import os
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import reference
from local import healthy, started, wait

PORT = 12379
ADDRESSES = [f"127.0.0.1:{PORT + 10 * index}" for index in range(3)]
TICK_US = 1e6 / os.sysconf("SC_CLK_TCK")

# The kind of load and the number of clients.
CASES = {
    "put1": ("put", 1),
    "put64": ("put", 64),
    "put256": ("put", 256),
    "linearizable": ("linearizable", 64),
    "serializable": ("serializable", 64),
    "watch": ("watch", 1000),
    "leases": ("leases", 256),
}


@contextmanager
def raftdeck(binaries: Path) -> Iterator[list[int]]:
    """Runs an empty cluster, and yields its process ids."""
    with started(binaries, PORT, faults=False) as cluster:
        status = json.loads(subprocess.check_output([*cluster.command, "status", "--json"]))
        yield [node["pid"] for node in status["nodes"]]


@contextmanager
def etcd() -> Iterator[list[int]]:
    """Runs an empty cluster, and yields its process ids."""
    with reference.started(PORT) as cluster:
        yield [member.pid for member in cluster.members.values()]


def build() -> Path:
    package = Path(__file__).with_name("speed")
    subprocess.run(["cargo", "build", "--release", "--quiet", "--manifest-path", package / "Cargo.toml"], check=True)
    return Path(os.environ.get("CARGO_TARGET_DIR", package / "target")) / "release/etcd-speed"


def measure(client: Path, case: str, pids: list[int], options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """Runs one case on a running cluster. Yields each figure with its name."""
    wait("all nodes are healthy", 30, lambda: all(map(healthy, ADDRESSES)))
    command = [client, *CASES[case], options.connections, options.seconds, "spread" if options.spread else "leader"]
    command += [",".join(ADDRESSES), ",".join(map(str, pids))]
    for line in subprocess.check_output(list(map(str, command)), timeout=options.seconds + 300).splitlines():
        result = json.loads(line)
        unit, count = result["unit"], result["count"]
        yield f"{unit}/s", count / result["seconds"]
        yield f"{unit}: client µs", result["client_ticks"] * TICK_US / count
        yield f"{unit}: servers µs", result["server_ticks"] * TICK_US / count
    if case == "leases":
        pages = max(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
        yield "largest node, MB", pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", nargs="?", type=Path, default=Path("target/release"), help="the folder with raftdeck")
    parser.add_argument("--only", metavar="CASES", default=",".join(CASES), help="some of %(default)s")
    parser.add_argument("--rounds", metavar="N", type=int, default=3, help="measurements of each case and system")
    parser.add_argument("--seconds", metavar="S", type=float, default=2, help="how long puts, reads and renewals run")
    parser.add_argument("--connections", metavar="N", type=int, default=4, help="connections that the clients share")
    parser.add_argument("--spread", action="store_true", help="connect to all nodes, beginning with the leader")
    options = parser.parse_args()
    cases = options.only.split(",")
    if unknown := set(cases) - set(CASES):
        parser.error(f"unknown cases: {', '.join(unknown)}")
    client = build()
    print(subprocess.check_output(["etcd", "--version"], text=True).splitlines()[0])
    print(f"{'':36}{'Raftdeck':>12}{'etcd':>12}{'ratio':>8}  ratio of each round")
    for case in cases:
        figures: dict[str, list[float]] = defaultdict(list)
        for _ in range(options.rounds):
            for system in (raftdeck(options.bin), etcd()):
                with system as pids:
                    for name, value in measure(client, case, pids, options):
                        figures[name].append(value)
        for name, values in figures.items():
            ours, theirs = values[0::2], values[1::2]
            rounds = " ".join(map(ratio, ours, theirs))
            our, their = median(ours), median(theirs)
            print(f"{case:14}{name:22}{our:12,.1f}{their:12,.1f}{ratio(our, their):>8}  {rounds}", flush=True)


def ratio(ours: float, theirs: float) -> str:
    return f"{ours / theirs:.2f}" if theirs else "-"


if __name__ == "__main__":
    main()

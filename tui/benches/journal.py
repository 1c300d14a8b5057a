"""Measures what the journal and the diagnosis cost, on three real nodes. It needs tmux.

python3 tui/benches/journal.py target/release
"""

import json
import os
import statistics
import struct
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.request
import zlib
from collections.abc import Iterator
from pathlib import Path

NODES = ["n1", "n2", "n3"]
QUEUES = 100_000
BULK = 1_000
HTTP_PORT = 17400
HOUR_MS = 3_600_000
WINDOW_S = 20
POLL_PAUSE_S = 0.02


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def field(tag: int, value: int | bytes) -> bytes:
    """Encodes one field of a message of proto/journal.proto."""
    if isinstance(value, int):
        return varint(tag * 8) + varint(value)
    return varint(tag * 8 + 2) + varint(len(value)) + value


def records_of_a_day(node: str) -> Iterator[bytes]:
    """Yields the largest figures of one group, and then a problem whose text shows that all of them are loaded."""
    now_ms = int(time.time() * 1000)
    hour_ago_ms = now_ms // 60_000 * 60_000 - HOUR_MS
    names = [f"{number:q>128}".encode() for number in range(20)]
    queues = b"".join(field(5, field(1, name) + field(2, 1_000)) for name in names)
    for at_ms in [*range(hour_ago_ms - 23 * HOUR_MS, hour_ago_ms, 60_000), *range(hour_ago_ms, now_ms, 5_000)]:
        group = field(1, 1) + field(2, at_ms) + field(3, 20_000) + queues
        yield field(1, at_ms) + field(6, field(1, group))
    yield field(1, now_ms) + field(3, field(1, field(3, f"end-of-{node}".encode())))


def write_journal(data: Path) -> None:
    with (data / "journal").open("wb") as file:
        for record in records_of_a_day(data.name):
            file.write(b"\xffRJ1" + struct.pack("<II", len(record), zlib.crc32(record)) + record)


def seconds_to_load(command: list[str], socket: Path) -> float:
    tmux = ["tmux", "-u", "-f", "/dev/null", "-S", str(socket)]
    capture = [*tmux, "capture-pane", "-p"]
    started = time.monotonic()
    subprocess.run([*tmux, "new-session", "-d", "-x", "200", "-y", "120", *command], check=True)
    try:
        while (screen := subprocess.check_output(capture, text=True)).count("end-of") < len(NODES):
            if time.monotonic() - started > WINDOW_S:
                sys.exit(f"the console has not loaded the journals:\n{screen}")
            time.sleep(POLL_PAUSE_S)
        return time.monotonic() - started
    finally:
        subprocess.run([*tmux, "kill-server"], check=True)


def fill_queues(folder: Path) -> None:
    address = tomllib.loads((folder / "cluster.toml").read_text())["nodes"][0]["http"]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for first in range(0, QUEUES, BULK):
        jobs = [{"handler": "bench", "queue": f"customer-{number}"} for number in range(first, first + BULK)]
        body = json.dumps({"jobs": jobs}).encode()
        headers = {"Content-Type": "application/json"}
        opener.open(urllib.request.Request(f"http://{address}/v1/bulks", body, headers)).close()


def idle_percent(command: list[str]) -> float:
    """Returns the share of this machine that the nodes take without requests. It includes Raft's heartbeats."""
    nodes = json.loads(subprocess.check_output([*command, "status", "--json"]))["nodes"]

    def cpu_seconds() -> float:
        stats = [Path(f"/proc/{node['pid']}/stat").read_text().split() for node in nodes]
        return sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    # By then the state is on disk, and the backlogs are old enough to be examined.
    time.sleep(WINDOW_S)
    before = cpu_seconds()
    time.sleep(WINDOW_S)
    return 100 * (cpu_seconds() - before) / WINDOW_S / len(os.sched_getaffinity(0))


def measure(programs: Path, folder: Path) -> None:
    command = [str(programs / "raftdeck"), "--dir", str(folder)]
    subprocess.check_output([*command, "up", "--bg", "--nodes", "3", "--http-port", str(HTTP_PORT)])
    subprocess.check_output([*command, "down"])
    for node in NODES:
        write_journal(folder / node)
    subprocess.check_output([*command, "up", "--bg"])
    try:
        seconds = statistics.median(seconds_to_load(command, folder / f"tmux{run}") for run in range(5))
        print(f"the console has loaded a day after {seconds:.2f} s")
        print(f"idle nodes without queues: {idle_percent(command):.1f} % of the machine")
        fill_queues(folder)
        print(f"idle nodes with {QUEUES:,} queues: {idle_percent(command):.1f} % of the machine")
        print(f"largest journal: {max(file.stat().st_size for file in folder.glob('*/journal')) / 1e6:.1f} MB")
    finally:
        subprocess.check_output([*command, "down"])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        measure(Path(sys.argv[1]).resolve(), Path(temporary))

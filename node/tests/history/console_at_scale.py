#!/usr/bin/env python3
"""Measures the console beside a real cluster with a million jobs, 100,000 keys and a steady load. Linux only."""

import argparse
import asyncio
import base64
import json
import math
import os
import pty
import select
import socket
import subprocess
import tempfile
import termios
import time
import urllib.request
from pathlib import Path
from statistics import median

from scale import Cluster

JOBS, KEYS, JOBS_PER_S = 1_000_000, 100_000, 300
PRESSES_PER_S = 4
VIEWS = {"cluster": "1", "jobs": "4", "jobs, filtered": "/nothing\r", "queues": "5", "keys": ":keys\r"}
VIEWS |= {"keys, filtered": "/nothing\r", "log entries": ":entries\r"}


def put_keys(port, count):
    for first in range(0, count, 100):
        keys = (base64.b64encode(b"key/%06d" % number).decode() for number in range(first, first + 100))
        body = json.dumps({"success": [{"request_put": {"key": key, "value": key}} for key in keys]}).encode()
        url = f"http://127.0.0.1:{port}/v3/kv/txn"
        request = urllib.request.Request(url, body, {"content-type": "application/json"})
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()


def read(terminal, seconds, until=None):
    """Reads for so long, or until a text has come. Returns the milliseconds."""
    begun, seen = time.monotonic(), b""
    while (left := begun + seconds - time.monotonic()) > 0 and not (until and until in seen):
        if select.select([terminal], [], [], left)[0]:
            seen += os.read(terminal, 1 << 16)
    return 1000 * (time.monotonic() - begun)


def cpu_seconds(pid):
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def measure(command, seconds):
    terminal, side = pty.openpty()
    termios.tcsetwinsize(side, (40, 120))
    env = {**os.environ, "TERM": "xterm-256color"}
    with subprocess.Popen(command, stdin=side, stdout=side, env=env, start_new_session=True) as console:
        try:
            read(terminal, 3)
            for view, keys in VIEWS.items():
                os.write(terminal, keys.encode())
                before, presses = cpu_seconds(console.pid), []
                read(terminal, seconds)
                percent = (cpu_seconds(console.pid) - before) / seconds * 100
                for _ in range(math.ceil(PRESSES_PER_S * seconds)):
                    os.write(terminal, b"?")
                    presses.append(read(terminal, 2, until=b"closes"))
                    os.write(terminal, b"\x1b")
                    read(terminal, 0.15)
                mb = int(Path(f"/proc/{console.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / 1e6
                key = f"a key {median(presses):.2f} ms, at most {max(presses):.2f}"
                print(f"{view}: {percent:.1f} % CPU, {mb:.1f} MB, {key}")
        finally:
            console.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with raftdeck and raftdeck-node")
    parser.add_argument("--jobs", type=int, default=JOBS)
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--seconds", type=float, default=5, help="measure each view for so long")
    options = parser.parse_args()
    if options.seconds <= 0:
        parser.error(f"expected more than 0 for --seconds, got {options.seconds:g}")
    with tempfile.TemporaryDirectory(prefix="raftdeck-scale-") as folder, socket.socket() as free:
        cluster = Cluster(options.programs / "raftdeck", Path(folder) / "cluster")
        command = [cluster.program, "--dir", cluster.folder, "--config", os.devnull]
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
        free.close()
        try:
            asyncio.run(cluster.up("--nodes", 3, "--etcd-port", port))
            asyncio.run(cluster.fill(options.jobs, queues=10))
            put_keys(port, options.keys)
            with subprocess.Popen([*command, "load", "--rate", str(JOBS_PER_S)], stdout=subprocess.DEVNULL) as load:
                try:
                    events = [*command, "record", Path(folder) / "events", "--for", "3s"]
                    subprocess.run(events, check=True)
                    measure(command, options.seconds)
                finally:
                    load.kill()
        finally:
            subprocess.run([*command, "down", "--now"], check=False)


if __name__ == "__main__":
    main()

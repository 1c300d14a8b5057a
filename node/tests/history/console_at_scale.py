#!/usr/bin/env python3
"""Measures the console beside a real cluster with a million jobs, 100,000 keys and a steady load. Linux only.

Usage: console_at_scale.py FOLDER_WITH_PROGRAMS
"""

import asyncio
import base64
import json
import os
import pty
import select
import socket
import subprocess
import sys
import tempfile
import termios
import time
import urllib.request
from pathlib import Path
from statistics import median

from scale import Cluster

JOBS, KEYS, JOBS_PER_S = 1_000_000, 100_000, 300
VIEWS = {"cluster": "1", "jobs": "4", "jobs, filtered": "/nothing\r", "queues": "5", "keys": ":keys\r"}
VIEWS |= {"keys, filtered": "/nothing\r", "log entries": ":entries\r"}


def put_keys(port):
    for first in range(0, KEYS, 100):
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


def measure(command):
    terminal, side = pty.openpty()
    termios.tcsetwinsize(side, (40, 120))
    env = {**os.environ, "TERM": "xterm-256color"}
    with subprocess.Popen(command, stdin=side, stdout=side, env=env, start_new_session=True) as console:
        try:
            read(terminal, 3)
            for view, keys in VIEWS.items():
                os.write(terminal, keys.encode())
                before, presses = cpu_seconds(console.pid), []
                read(terminal, 5)
                percent = (cpu_seconds(console.pid) - before) / 5 * 100
                for _ in range(20):
                    os.write(terminal, b"?")
                    presses.append(read(terminal, 2, until=b"closes"))
                    os.write(terminal, b"\x1b")
                    read(terminal, 0.15)
                mb = int(Path(f"/proc/{console.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / 1e6
                key = f"a key {median(presses):.0f} ms, at most {max(presses):.0f}"
                print(f"{view}: {percent:.1f} % CPU, {mb:.0f} MB, {key}")
        finally:
            console.kill()


def main():
    with tempfile.TemporaryDirectory(prefix="raftdeck-scale-") as folder, socket.socket() as free:
        cluster = Cluster(Path(sys.argv[1]) / "raftdeck", Path(folder) / "cluster")
        command = [cluster.program, "--dir", cluster.folder, "--config", os.devnull]
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
        free.close()
        try:
            asyncio.run(cluster.up("--nodes", 3, "--etcd-port", port))
            asyncio.run(cluster.fill(JOBS, queues=10))
            put_keys(port)
            with subprocess.Popen([*command, "load", "--rate", str(JOBS_PER_S)], stdout=subprocess.DEVNULL) as load:
                try:
                    events = [*command, "record", Path(folder) / "events", "--for", "3s"]
                    subprocess.run(events, check=True)
                    measure(command)
                finally:
                    load.kill()
        finally:
            subprocess.run([*command, "down", "--now"], check=False)


if __name__ == "__main__":
    main()

"""Keeps the leases of a worker while a handler holds the GIL, which stops all its threads.

The worker names its leases to a second process several times in each lease. That process renews them only while the
worker is silent, alive and not suspended. It ends with the worker.
"""

import json
import os
import select
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from . import groups
from . import jobs_pb2 as wire
from .client import Client, Error

# The worker is silent after this part of a lease.
SILENT_AFTER = 0.25

# It finds this package where the worker has found it.
PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; import raftdeck.keeper; raftdeck.keeper.main()"


class Keeper:
    """The worker's end. Raises `OSError` if the process cannot be started."""

    def __init__(self, client: Client, lease: float, count: int) -> None:
        if not sys.executable or getattr(sys, "frozen", False) or os.name != "posix":
            raise OSError("there is no interpreter to start")
        # In a session of its own, it does not get the Ctrl-C of the worker.
        command = [sys.executable, "-c", PROGRAM, *sys.path]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)
        assert self._process.stdin
        self._pipe = self._process.stdin
        self._pipe.write(json.dumps([client._arguments, lease, count, os.getpid()]).encode() + b"\n")
        os.set_blocking(self._pipe.fileno(), False)

    def tell(self, leases: list[wire.LeaseRef]) -> None:
        """Does not wait. If the pipe is full, the next message replaces this one."""
        with suppress(OSError, ValueError):
            self._pipe.write(b"\n" + json.dumps([[lease.job, lease.token] for lease in leases]).encode() + b"\n")

    def runs(self) -> bool:
        return self._process.poll() is None

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._pipe.close()


def main() -> None:
    with open(0, "rb", buffering=0) as pipe:
        arguments, lease, count, worker = json.loads(pipe.readline())
        client, rest = Client(**arguments), b""
        leases: list[list[int]] = []
        renewed_at = 0.0
        # A child of the worker may have the pipe open, too.
        while os.getppid() == worker:
            wait = max(renewed_at + SILENT_AFTER * lease - time.monotonic(), 0) if renewed_at else SILENT_AFTER * lease
            if select.select([pipe], [], [], wait)[0]:
                if not (read := pipe.read(1 << 16)):
                    return
                *lines, rest = (rest + read).split(b"\n")
                for line in lines:
                    with suppress(ValueError):
                        leases, renewed_at = json.loads(line), 0.0
            else:
                renewed_at = time.monotonic()
                if os.getppid() == worker and not _is_suspended(worker):
                    _renew(client, leases, lease, count)


def _renew(client: Client, leases: list[list[int]], lease: float, count: int) -> None:
    of_group = defaultdict(list)
    for job, token in leases:
        of_group[groups.of_job(job, count)].append(wire.LeaseRef(job=job, token=token))
    for own in of_group.values():
        with suppress(Error):
            client.call(wire.HeartbeatLeasesRequest(leases=own, lease_ms=round(lease * 1000)), lease / 2)


def _is_suspended(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    with suppress(OSError):
        return subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True).stdout.strip()[:1] == b"T"
    return False

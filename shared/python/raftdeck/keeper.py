"""Keeps the leases of a worker while a handler holds the GIL, which stops all its threads.

The worker names its leases to a second process several times in each lease. That process renews them only while the
worker is silent, alive and not suspended. It ends with the worker. If one of the jobs is to stop and the worker
stays silent, it gives all of them up.
"""

import json
import math
import os
import select
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from . import credentials, groups
from . import jobs_pb2 as wire
from .client import Client, Error

# The worker is silent after this part of a lease.
SILENT_AFTER = 0.25

# The job, its token, and whether its handler has ended. Then its lease may end at any moment.
Lease = tuple[int, int, bool]

# It finds this package where the worker has found it.
PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; import raftdeck.keeper; raftdeck.keeper.main()"


class Keeper:
    """The worker's end. Raises `OSError` if the process cannot be started."""

    def __init__(self, client: Client, lease: float, count: int, patience: float, kills: bool) -> None:
        """`patience` is how long a job may take to stop. With `kills`, the worker is killed after that."""
        if not sys.executable or getattr(sys, "frozen", False) or os.name != "posix":
            raise OSError("there is no interpreter to start")
        # In a session of its own, it does not get the Ctrl-C of the worker.
        command = [sys.executable, "-c", PROGRAM, *sys.path]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)
        assert self._process.stdin
        self._pipe = self._process.stdin
        pems = client._certificates.pems() if client._certificates else {}
        settings = [client._arguments, pems, lease, count, patience, kills, os.getpid()]
        self._pipe.write(json.dumps(settings).encode() + b"\n")
        os.set_blocking(self._pipe.fileno(), False)

    def tell(self, leases: list[Lease]) -> None:
        """Does not wait. If the pipe is full, the next message replaces this one."""
        with suppress(OSError, ValueError):
            self._pipe.write(b"\n" + json.dumps(leases).encode() + b"\n")

    def runs(self) -> bool:
        return self._process.poll() is None

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._pipe.close()


def main() -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # A service manager sends it to all, and the worker has its grace.
    with open(0, "rb", buffering=0) as pipe:
        arguments, pems, lease, count, patience, kills, worker = json.loads(pipe.readline())
        with credentials.as_files(pems) as files:
            client = Client(**arguments, **files)
        rest = b""
        leases: list[Lease] = []
        renewed_at, gives_up_at = 0.0, math.inf
        # A child of the worker may have the pipe open, too.
        while os.getppid() == worker:
            wait = max(renewed_at + SILENT_AFTER * lease - time.monotonic(), 0) if renewed_at else SILENT_AFTER * lease
            if select.select([pipe], [], [], wait)[0]:
                if not (read := pipe.read(1 << 16)):
                    return
                *lines, rest = (rest + read).split(b"\n")
                for line in lines:
                    with suppress(ValueError):
                        leases, renewed_at, gives_up_at = json.loads(line), 0.0, math.inf
            else:
                renewed_at = time.monotonic()
                if os.getppid() != worker or _is_suspended(worker):
                    continue
                if renewed_at < gives_up_at:
                    if not _renew(client, leases, lease, count):
                        gives_up_at = min(gives_up_at, renewed_at + patience)
                elif kills:
                    print("a handler holds the GIL and does not stop; its process is killed", file=sys.stderr)
                    os.kill(worker, signal.SIGKILL)


def _renew(client: Client, leases: list[Lease], lease: float, count: int) -> bool:
    """Returns false if one of the jobs is to stop."""
    of_group, may_go_on = defaultdict(list), True
    for job, token, has_run in leases:
        of_group[groups.of_job(job, count)].append((wire.LeaseRef(job=job, token=token), has_run))
    for own in of_group.values():
        request = wire.HeartbeatLeasesRequest(leases=[held for held, _ in own], lease_ms=round(lease * 1000))
        with suppress(Error):
            for (_, has_run), renewal in zip(own, client.call(request, lease / 2).renewals, strict=True):
                may_go_on &= has_run or not (renewal.refused or renewal.cancel_requested)
    return may_go_on


def _is_suspended(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    with suppress(OSError):
        return subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True).stdout.strip()[:1] == b"T"
    return False

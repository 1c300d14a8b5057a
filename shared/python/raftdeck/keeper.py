"""A helper process that stands in for the lease engine when a job holds the GIL or kills the worker.

The engine sends the keeper each lease's phase, and a heartbeat several times per lease. The keeper renews the leases
only while the worker is silent, but alive and not suspended. If the worker dies, the keeper returns its jobs.
"""

import json
import math
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from . import clock, credentials, leases, sockets
from . import jobs_pb2 as wire
from .caller import TIMEOUT
from .client import Client
from .errors import Error
from .leases import Lease, Phase

# The worker counts as silent after this fraction of a lease.
SILENT_AFTER = 0.25

# In seconds.
READ_EVERY = 0.05  # Waking for each record would cost more than the job.
LOOK_EVERY = 0.25  # how often to check whether the worker has exited
ABANDON_TIMEOUT = 4.0
START_TIMEOUT = 30.0

# The phase, the job, its token, its attempt, its timeout in milliseconds, and the time at which that ends.
RECORD = struct.Struct("<BQQIQd")
SIGN_OF_LIFE = RECORD.pack(Phase.GONE, 0, 0, 0, 0, 0)
UNSENT_BYTES_MAX = 16 << 20

# The keeper imports this package from the worker's `sys.path`. It ignores SIGTERM, because a service manager signals
# all processes and the keeper must outlast the worker's grace period.
PROGRAM = """import signal, sys
signal.signal(signal.SIGTERM, signal.SIG_IGN)
sys.path[:] = sys.argv[1:]
import raftdeck.keeper
raftdeck.keeper.main()"""


class IfStuck(NamedTuple):
    """If a job must stop and the worker stays silent for `after` seconds, the keeper gives up all leases."""

    after: float = math.inf
    kills: bool = False  # whether the keeper also kills the worker
    kills_after_timeout: bool = False  # Otherwise the keeper goes on renewing the lease of a job that has timed out.


class Keeper:
    """The engine's handle to the keeper process. Raises `OSError` if the process cannot be started."""

    def __init__(self, client: Client, lease: float, if_stuck: IfStuck) -> None:
        settings = {
            "addresses": client._nodes.addresses(),
            "pems": client._certificates.pems() if client._certificates else {},
            "token": client._token.text,
            "token_file": client._token.file,
            "groups": client.group_count(),
            "lease": lease,
            "if_stuck": if_stuck,
            "worker": os.getpid(),
        }
        command = [_interpreter(), "-c", PROGRAM, *map(str, sys.path)]
        reader, self._pipe = os.pipe()
        try:
            # Use a new session, so that the keeper does not receive the worker's Ctrl-C.
            self._process = subprocess.Popen(command, stdin=reader, stdout=subprocess.PIPE, start_new_session=True)
        except BaseException:
            os.close(self._pipe)
            raise
        finally:
            os.close(reader)
        os.set_blocking(self._pipe, False)
        self._unsent = bytearray(json.dumps(settings).encode() + b"\n")

    def tell(self, changed: Iterable[Lease]) -> None:
        """Sends the leases' phases without blocking. Whatever does not fit in the pipe is sent by the next call."""
        records = [_record_of(lease) for lease in changed]
        self._unsent += b"".join(records) or SIGN_OF_LIFE
        with suppress(OSError):
            del self._unsent[: os.write(self._pipe, self._unsent)]

    def wait_until_started(self) -> None:
        """Waits for the keeper. On a busy machine, starting an interpreter can take longer than a short lease."""
        if self._process.stdout:
            sockets.wait(self._process.stdout.fileno(), START_TIMEOUT)

    def runs(self) -> bool:
        return self._process.poll() is None and len(self._unsent) < UNSENT_BYTES_MAX

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._pipe)
        if self._process.stdout:
            self._process.stdout.close()


class Journal:
    """The worker's leases, as reconstructed from the records on standard input."""

    def __init__(self, group_count: int) -> None:
        self.held: dict[tuple[int, int], Lease] = {}
        self.heard_at = clock.monotonic()
        self._group_count = group_count
        self._rest = b""
        os.set_blocking(0, False)

    def read(self) -> bool:
        """Reads the available records. Returns false at the end of the input."""
        try:
            while data := os.read(0, 1 << 16):
                self._apply(self._rest + data)
        except BlockingIOError:
            return True
        return False

    def _apply(self, data: bytes) -> None:
        whole = len(data) - len(data) % RECORD.size
        self._rest = data[whole:]
        self.heard_at = clock.monotonic()
        latest = {(job, token): (phase, *rest) for phase, job, token, *rest in RECORD.iter_unpack(data[:whole])}
        for (job, token), (phase, attempt, timeout_ms, times_out_at) in latest.items():
            if phase == Phase.GONE:
                self.held.pop((job, token), None)
            else:
                claimed = wire.ClaimedJob(id=job, token=token, attempt=attempt, timeout_ms=timeout_ms)
                lease = Lease(claimed, self._group_count)
                lease.phase = Phase(phase)
                lease.times_out_at = times_out_at
                self.held[job, token] = lease


def _record_of(lease: Lease) -> bytes:
    job = lease.job
    return RECORD.pack(lease.phase, job.id, job.token, job.attempt, job.timeout_ms, lease.times_out_at)


def main() -> None:
    with suppress(OSError):  # The worker may have ended already.
        os.write(1, b"started\n")
    with open(0, "rb", buffering=0, closefd=False) as pipe:
        settings = json.loads(pipe.readline())
    with credentials.as_files(settings["pems"]) as files:
        client = Client(settings["addresses"], token=settings["token"], timeout=TIMEOUT, **files)
    client._token.file = settings["token_file"]
    journal = Journal(settings["groups"])
    _stand_by(client, journal, settings["worker"], settings["lease"], IfStuck(*settings["if_stuck"]))
    journal.read()
    leases.abandon(client, list(journal.held.values()), ABANDON_TIMEOUT, has_crashed=True)


def _stand_by(client: Client, journal: Journal, worker: int, length: float, if_stuck: IfStuck) -> None:
    """Renews the leases whenever the worker is silent. Returns when the worker has exited."""
    renewed_at = 0.0
    gives_up_at = math.inf
    # Also check our parent, because a child of the worker may keep the pipe open.
    while journal.read() and os.getppid() == worker:
        now = clock.monotonic()
        if journal.heard_at > renewed_at:
            gives_up_at = math.inf
        if now - max(journal.heard_at, renewed_at) >= SILENT_AFTER * length and not _is_suspended(worker):
            renewed_at = now
            is_overdue = any(lease.runs_past_timeout(if_stuck.after) for lease in journal.held.values())
            if (is_overdue and if_stuck.kills_after_timeout) or (now >= gives_up_at and if_stuck.kills):
                print("a handler holds the GIL and does not stop; its process is killed", file=sys.stderr)
                os.kill(worker, signal.SIGKILL)
            elif now < gives_up_at:
                _stand_in(client, list(journal.held.values()), length)
                if any(lease.stop_reason for lease in journal.held.values()):
                    gives_up_at = min(gives_up_at, now + if_stuck.after)
        time.sleep(READ_EVERY)
        sockets.wait(0, min(LOOK_EVERY, length / 20))


def _stand_in(client: Client, held: list[Lease], length: float) -> None:
    leases.renew(client, held, length, length / 2)
    with suppress(Error):
        leases.record_starts(client, held, length / 4)
        for lease in held:
            if lease.phase == Phase.STARTED_ONCE:
                lease.phase = Phase.STARTED


def _interpreter() -> str:
    """Finds a Python interpreter. In a program that embeds Python, such as uWSGI, `sys.executable` is not one."""
    if os.name == "posix" and not getattr(sys, "frozen", False):
        name = f"python{sys.version_info.major}.{sys.version_info.minor}"
        for path in (Path(sys.executable or ""), Path(sys.prefix, "bin", name), Path(sys.base_prefix, "bin", name)):
            if any(word in path.name.lower() for word in ("python", "pypy")) and path.is_file():
                return str(path)
    raise OSError("there is no interpreter to start")


def _is_suspended(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt"
    with suppress(OSError):
        return subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True).stdout.strip()[:1] == b"T"
    return False

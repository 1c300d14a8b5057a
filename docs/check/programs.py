"""Runs the programs in temporary folders, apart from the clusters and settings of the user."""

import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

WITHIN_S = 120
PAUSE_S = 0.1

# The timing of the tests: see node/crates/test-support/src/cluster.rs.
# Unoptimized nodes on a busy machine would miss the default timeouts.
TIMING = {
    "RAFTDECK_TIMING_TICK_MS": "50",
    "RAFTDECK_TIMING_HEARTBEAT_MS": "200",
    "RAFTDECK_TIMING_ELECTION_MIN_MS": "1000",
    "RAFTDECK_TIMING_ELECTION_MAX_MS": "1800",
}

# Below the ports that `up` picks by itself, and those that the kernel gives to outgoing connections.
PORTS = range(16_000, 16_900)

# The distance between the etcd ports of two nodes.
ETCD_STEP = 10


class Failure(Exception):
    """A check cannot go on."""


@dataclass(frozen=True)
class Programs:
    folder: Path
    has_default_timing: bool = False

    def environment(self, home: Path) -> dict[str, str]:
        # The pages use the Python that runs the check, with its packages.
        path = f"{self.folder}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        timing = {} if self.has_default_timing else TIMING
        return {"PATH": path, "HOME": str(home), "LC_ALL": "C.UTF-8", **timing}

    def run(self, home: Path, *command: str, may_fail: bool = False) -> str:
        """Runs a command in a folder, and returns its stdout and stderr."""
        try:
            ended = subprocess.run(
                command,
                cwd=home,
                env=self.environment(home),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=WITHIN_S,
                # Linux divides CPU time among sessions first (autogroups). In the caller's session, the nodes
                # would have to split one share with all tests that run beside this check.
                start_new_session=True,
            )
        except subprocess.TimeoutExpired as expired:
            raise Failure(f"`{' '.join(command)}` has not ended after {WITHIN_S} s") from expired
        if ended.returncode != 0 and not may_fail:
            raise Failure(f"`{' '.join(command)}` has failed: {ended.stderr}")
        return ended.stdout + ended.stderr

    @contextmanager
    def home(self) -> Iterator[Path]:
        """Makes an empty folder. Afterwards, stops the clusters in it, and deletes it unless the check has raised."""
        home = Path(tempfile.mkdtemp(prefix="raftdeck-docs-"))
        try:
            yield home
        except Failure as failure:
            raise Failure(f"{failure}\nthe files are kept in {home}") from failure
        finally:
            for cluster in {pid.parents[1] for pid in home.glob("**/pid")}:
                self.run(home, "raftdeck", "--dir", str(cluster), "down", "--now")
        shutil.rmtree(home)


def free_etcd_ports(nodes: int) -> list[int]:
    """Returns the ports that `up --etcd-port` takes for this many nodes, all of them free."""
    for first in random.sample(PORTS, len(PORTS)):
        ports = [first + node * ETCD_STEP for node in range(nodes)]
        try:
            with ExitStack() as listeners:
                for port in ports:
                    listeners.enter_context(socket.create_server(("127.0.0.1", port)))
            return ports
        except OSError:
            continue
    raise Failure(f"no free ports from {PORTS.start} to {PORTS.stop}")


def wait_for(what: str, query: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WITHIN_S
    while (found := query()) is None:
        if time.monotonic() > deadline:
            raise Failure(f"waited {WITHIN_S} s for {what}")
        time.sleep(PAUSE_S)
    return found

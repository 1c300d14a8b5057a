"""A temporary cluster of Raftdeck, run through the command line."""

import json
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")


def wait(what: str, seconds: float, look: Callable[[], T | None]) -> T:
    """The first true result of `look`. Ends the program if there is none in time."""
    end = time.monotonic() + seconds
    while not (result := look()):
        if time.monotonic() > end:
            sys.exit(f"FAILED: not within {seconds} s: {what}")
        time.sleep(0.1)
    return result


def require(*programs: str) -> None:
    """Ends the program with 77, which means skipped, unless all these are on PATH."""
    if missing := [program for program in programs if not shutil.which(program)]:
        print(f"not installed: {', '.join(missing)}")
        sys.exit(77)


def healthy(address: str) -> bool:
    try:
        connection = HTTPConnection(address, timeout=5)
        connection.request("GET", "/health")
        return connection.getresponse().status == 200
    except OSError:
        return False


def addresses(port: int, nodes: int) -> dict[str, str]:
    return {f"n{index + 1}": f"127.0.0.1:{port + 10 * index}" for index in range(nodes)}


class Cluster:
    def __init__(self, binaries: Path, port: int, nodes: int) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="raftdeck-etcd-"))
        self.command = [str(binaries.resolve() / "raftdeck"), "--dir", str(self.folder / "cluster")]
        self.addresses = addresses(port, nodes)
        self.certificates = self.folder / "cluster/certs"

    def run(self, *words: str) -> None:
        subprocess.run([*self.command, *words], check=True, stdout=subprocess.DEVNULL)

    def leader(self) -> str:
        def look() -> str | None:
            status = subprocess.run([*self.command, "status", "--json"], check=False, capture_output=True)
            return json.loads(status.stdout or "{}").get("leader")

        return wait("Raftdeck has a leader", 20, look)

    def kill(self, node: str) -> None:
        self.run("kill", "--hard", node)

    def start(self) -> None:
        """Starts the nodes that are down."""
        self.run("up", "--bg")


@contextmanager
def started(
    binaries: Path, port: int, faults: bool = True, nodes: int = 3, tls: bool = False, snapshot: Path | None = None
) -> Iterator[Cluster]:
    """A running cluster, empty or made from a snapshot. Its folder is kept after a failure."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    cluster = Cluster(binaries, port, nodes)
    shape = ["--nodes", str(nodes), "--etcd-port", str(port), *(["--tls"] if tls else [])]
    try:
        if snapshot:
            cluster.run("restore", str(snapshot), *shape)
            cluster.start()
        else:
            cluster.run("up", "--bg", *shape, *(["--enable-faults"] if faults else []))
        yield cluster
    except BaseException:
        print(f"logs and data are in {cluster.folder}", file=sys.stderr)
        raise
    finally:
        if (cluster.folder / "cluster").exists():
            cluster.run("down")
    shutil.rmtree(cluster.folder)

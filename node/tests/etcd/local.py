"""A temporary cluster of three nodes, run through the command line."""

import json
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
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


class Cluster:
    def __init__(self, binaries: Path, port: int) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="raftdeck-etcd-"))
        self.command = [str(binaries.resolve() / "raftdeck"), "--dir", str(self.folder / "cluster")]
        self.addresses = {f"n{index + 1}": f"127.0.0.1:{port + 10 * index}" for index in range(3)}

    def run(self, *words: str) -> None:
        subprocess.run([*self.command, *words], check=True, stdout=subprocess.DEVNULL)

    def leader(self) -> str:
        def look() -> str | None:
            status = subprocess.run([*self.command, "status", "--json"], check=False, capture_output=True)
            return json.loads(status.stdout or "{}").get("leader")

        return wait("Raftdeck has a leader", 20, look)


@contextmanager
def started(binaries: Path, port: int, faults: bool = True) -> Iterator[Cluster]:
    """A running cluster. Its folder is kept after a failure."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    cluster = Cluster(binaries, port)
    try:
        cluster.run("up", "--bg", "--nodes", "3", "--etcd-port", str(port), *(["--enable-faults"] if faults else []))
        yield cluster
    except BaseException:
        print(f"logs and data are in {cluster.folder}", file=sys.stderr)
        raise
    finally:
        cluster.run("down")
    shutil.rmtree(cluster.folder)

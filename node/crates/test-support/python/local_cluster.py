"""A cluster of real nodes in a folder, for tests in Python. `RAFTDECK_BIN` is the folder with the programs."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

from reserved_ports import Ports, reserve

if sys.version_info >= (3, 11):
    from typing import Self

    import tomllib
else:
    import tomli as tomllib
    from typing_extensions import Self

T = TypeVar("T")
Word = str | Path

ROOT = Path(__file__).resolve().parents[4]
BIN = Path(os.environ.get("RAFTDECK_BIN", ROOT / "target/debug")).resolve()

# All times are in seconds. Only a test that fails waits for a timeout.
TIMEOUT = 60.0
POLL_PAUSE = 0.05
LEADER_DOWNTIME = 1.0

# The same as `timing()` of the Rust tests. Unoptimized nodes on a busy machine would miss the default timeouts.
TIMING = {"tick_ms": 50, "heartbeat_ms": 200, "election_min_ms": 1000, "election_max_ms": 1800}
TIMING_VARIABLES = {f"RAFTDECK_TIMING_{name.upper()}": str(value) for name, value in TIMING.items()}


def until(probe: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
    """Polls until the probe returns a true value, and returns that value."""
    deadline = time.monotonic() + timeout
    while not (found := probe()):
        assert time.monotonic() < deadline, f"the condition did not hold within {timeout:g} s"
        time.sleep(POLL_PAUSE)
    return found


class Cluster:
    """The command line starts the nodes (`up`), or the test starts each as its own child (`spawn`)."""

    def __init__(self, folder: Path, programs: Path = BIN) -> None:
        self.folder = folder
        self.programs = programs
        # The options by which commands name the cluster, and a program that runs them, such as `ip netns exec`.
        self.target: Sequence[Word] = ["--dir", folder]
        self.wrapper: Sequence[Word] = []
        self.children: dict[str, subprocess.Popen[bytes]] = {}
        self._ports: Ports | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for name in list(self.children):
            self.kill_child(name)
        if any(self.folder.glob("*/pid")):
            Cluster(self.folder, self.programs).run("down", "--now")
        if self._ports:
            self._ports.release()
            self._ports = None

    @property
    def ports(self) -> Ports:
        """The block of ports that this cluster keeps to its end, even while its nodes are down."""
        self._ports = self._ports or reserve()
        return self._ports

    def command(self, *words: Word) -> list[Word]:
        return [*self.wrapper, self.programs / "raftdeck", *self.target, *words]

    def call(self, *words: Word, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail."""
        command = self.command(*words)
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * TIMEOUT, env=env
        )

    def run(self, *words: Word, env: dict[str, str] | None = None) -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.call(*words, env=env)
        assert done.returncode == 0, done
        return done.stdout

    def json(self, *words: Word) -> Any:
        return json.loads(self.run("--json", *words))

    def up(self, *options: Word) -> Self:
        """Starts the nodes that are down, and waits for a leader. A new cluster gets `ports` and `TIMING`."""
        file = self.folder / "cluster.toml"
        if file.exists():
            self.run("up", "--bg", *options)
            return self
        # The file does not exist before the nodes start, so they get its timing from their environment.
        variables = {**os.environ, **TIMING_VARIABLES}
        self.run("up", "--bg", "--base-port", str(self.ports.api), *options, env=variables)
        for name, value in TIMING.items():
            file.write_text(re.sub(rf"{name} = \d+", f"{name} = {value}", file.read_text()))
        return self

    def restore(self, backup: Path) -> str:
        """Makes a new cluster of a backup, without starting it. Returns the command's output."""
        return self.run("restore", backup, "--base-port", str(self.ports.api))

    def spawn(self, name: str, words: Sequence[Word], wrapper: Sequence[Word] = (), cwd: Word | None = None) -> None:
        """Starts a node with these arguments, and does not wait for it. Its log is `NAME.log` in the folder."""
        with (self.folder / f"{name}.log").open("a") as log:
            command = [*wrapper, self.programs / "raftdeck-node", *words]
            self.children[name] = subprocess.Popen(command, stderr=log, cwd=cwd)

    def kill_child(self, name: str) -> None:
        child = self.children.pop(name)
        child.kill()
        child.wait()

    def status(self) -> Any:
        """Returns the output of `status --json`, also without a quorum. It is empty if no node answers."""
        return json.loads(self.call("status", "--json").stdout or "{}")

    def addresses(self) -> str:
        """Returns the api addresses, separated by commas."""
        nodes = tomllib.loads((self.folder / "cluster.toml").read_text())["nodes"]
        return ",".join(node["api"] for node in nodes)

    def credentials(self) -> dict[str, Path]:
        """Returns the files of the admin as arguments of `raftdeck.Client`. Without TLS there are none."""
        folder = self.folder / "certs"
        if not folder.exists():
            return {}
        return {"ca": folder / "ca.crt", "cert": folder / "client.admin.crt", "key": folder / "client.admin.key"}

    def celery_url(self) -> str:
        options = "&".join(f"{name}={file}" for name, file in self.credentials().items())
        return f"raftdeck://{self.addresses()}?{options}".removesuffix("?")

    def kill_leader(self, turn: int) -> None:
        """Kills the leader of a group, and starts it again. The groups take turns."""

        def leader() -> Any:
            status = self.status()
            groups = status.get("groups") or [status]
            return groups[turn % len(groups)].get("leader")

        self.run("kill", "--hard", until(leader))
        time.sleep(LEADER_DOWNTIME)
        self.up()
        until(lambda: self.status().get("can_commit"))

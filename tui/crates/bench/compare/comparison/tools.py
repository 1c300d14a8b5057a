"""Builds and installs the programs of a comparison, each when it is first needed."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping
from functools import cache
from pathlib import Path

Word = str | Path

CRATE = Path(__file__).resolve().parents[1]
ROOT = CRATE.parents[3]
TARGET = ROOT / "target/compare"


class Failure(Exception):
    """Ends the comparison with a message."""


def run(*command: Word, env: Mapping[str, str] | None = None) -> str:
    """Runs a command in the root of the project, and returns its output."""
    variables = {**os.environ, **(env or {})}
    with subprocess.Popen(
        command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, process_group=0
    ) as child:
        try:
            output, _ = child.communicate()
        except KeyboardInterrupt:
            # Unlike a kill, this lets the command stop its own nodes.
            os.killpg(child.pid, signal.SIGINT)
            child.communicate()
            raise
    if child.returncode:
        raise Failure(f"exit code {child.returncode} from: {' '.join(map(str, command))}\n{output}".strip())
    return output


def programs(given: Word | None, needs_store: bool) -> Path:
    """Returns a folder with Raftdeck's programs. If none is given, it builds those of the packages."""
    if not given:
        target = {"CARGO_TARGET_DIR": "target"}
        if needs_store:
            run("cargo", "build", "--workspace", "--locked", "--release", "--example", "sharded_store", env=target)
        run(ROOT / "config/package/build-programs", env=target)
    folder = Path(given or ROOT / "target/release").resolve()
    for name in ["raftdeck", "raftdeck-node", *(["examples/sharded_store"] if needs_store else [])]:
        if not (folder / name).is_file():
            raise Failure(f"expected the program {name} in {folder}")
    return folder


@cache
def loadgen() -> Path:
    run("cargo", "build", "--release", "--locked", "--manifest-path", CRATE / "Cargo.toml", "--target-dir", TARGET)
    return TARGET / "release/raftdeck-loadgen"


def from_debian(package: str, path: str) -> Path:
    program = TARGET / "debian" / path
    if not program.exists():
        if not shutil.which("apt-get"):
            raise Failure(f"expected apt-get to install {package}, or the program at {program}")
        run(ROOT / ".ci/unpack-debian", TARGET / "debian", package)
    return program


def etcd() -> Path:
    return from_debian("etcd-server", "usr/bin/etcd")


def nats() -> Path:
    return from_debian("nats-server", "usr/sbin/nats-server")


def rabbitmq() -> Path:
    """Returns the prefix that has RabbitMQ and Erlang."""
    prefix = TARGET / "rabbitmq"
    if not (prefix / "lib/rabbitmq/sbin/rabbitmq-server").exists():
        if not shutil.which("micromamba"):
            raise Failure("expected micromamba in PATH, to install RabbitMQ")
        run("micromamba", "create", "--yes", "--prefix", prefix, "--channel", "conda-forge", "rabbitmq-server=4.2")
    return prefix


@cache
def python() -> Path:
    """Returns a Python with Celery, gRPC's tools and the package of this checkout."""
    program = TARGET / "python/bin/python"
    if not program.exists():
        run(sys.executable, "-m", "venv", TARGET / "python")
    packages = ["-r", "node/tests/history/requirements.txt", "-c", ".ci/requirements.txt", "./shared/python[celery]"]
    run(program, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *packages)
    return program

"""Generates the messages before each build in the repository. A copy of this folder alone uses those that it has."""

import re
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

from setuptools import setup

HERE = Path(__file__).resolve().parent
PROTO = HERE.parent.parent / "proto"
SOURCES = {"jobs": PROTO / "jobs.proto", "keys": PROTO / "etcd/rpc.proto"}

# protoc writes `Mapping` without arguments, which `mypy --strict` rejects.
HEADS = {"py": "# ruff: noqa\n", "pyi": '# ruff: noqa\n# mypy: disable-error-code="type-arg"\n'}

# protoc demands a protobuf as new as itself. The rest of its code only loads a descriptor, which the oldest one that
# pyproject.toml admits can do, too.
VERSION_CHECK = re.compile(r"^from .* import runtime_version .*\n|^_runtime_version\.Validate[^)]*\)\n", re.MULTILINE)


def generate(name: str, source: Path) -> None:
    from grpc_tools import protoc

    with TemporaryDirectory() as folder:
        # A process can have each name only once, and the program may use a client of etcd, too.
        text = source.read_text("utf-8").replace("package etcdserverpb;", "package raftdeck.keys;")
        Path(folder, f"{name}.proto").write_text(text, "utf-8")
        options = [f"-Iraftdeck={folder}", f"--python_out={HERE}", f"--pyi_out={HERE}"]
        if protoc.main(["protoc", *options, f"raftdeck/{name}.proto"]):
            raise SystemExit(f"cannot generate the messages from {source}")
    for ending, head in HEADS.items():
        file = HERE / f"raftdeck/{name}_pb2.{ending}"
        file.write_text(head + VERSION_CHECK.sub("", file.read_text()))


if find_spec("grpc_tools") and all(source.exists() for source in SOURCES.values()):
    for name, source in SOURCES.items():
        generate(name, source)

setup()

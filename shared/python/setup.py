"""Generates `raftdeck/jobs_pb2.py` and its type hints before each build."""

from pathlib import Path

from grpc_tools import protoc
from setuptools import setup

HERE = Path(__file__).resolve().parent
PROTO = HERE.parent.parent / "proto"

if not (HERE / "PKG-INFO").exists():  # A source distribution has the generated files, and no `proto/`.
    options = [f"-Iraftdeck={PROTO}", f"--python_out={HERE}", f"--pyi_out={HERE}"]
    if protoc.main(["protoc", *options, "raftdeck/jobs.proto"]):
        raise SystemExit(f"cannot generate the messages from {PROTO / 'jobs.proto'}")
    hints = HERE / "raftdeck/jobs_pb2.pyi"  # protoc writes `Mapping` without arguments, which `mypy --strict` rejects.
    hints.write_text('# mypy: disable-error-code="type-arg"\n' + hints.read_text())

setup()

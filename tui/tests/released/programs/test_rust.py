"""Rust programs of the last release run against today's nodes, as they were built and with today's library."""

import json
import os
import sys
from functools import cache
from pathlib import Path

import pytest
from local_cluster import BIN, ROOT, TIMEOUT, until
from releases import code_blocks, each_number_of_groups, programs, run, running, source

# What the examples use.
CRATES = (
    "raftdeck_shared anyhow bytes clap futures_util http_body_util hyper hyper_util serde serde_json tokio tonic "
    "tracing_subscriber"
).split()


@cache
def libraries():
    """Returns the options with which rustc finds the crates of today's build. A new project would rebuild them."""
    output = run("cargo", "build", "--workspace", "--locked", "--message-format=json", cwd=ROOT)
    messages = [json.loads(line) for line in output.splitlines()]
    files = {message["target"]["name"]: message["filenames"][0] for message in messages if "filenames" in message}
    return [f"-Ldependency={Path(files['tokio']).parent}", *(f"--extern={name}={files[name]}" for name in CRATES)]


def compiled(main, program):
    variables = {**os.environ, "CARGO_PKG_NAME": program.name}
    run("rustc", "--edition=2024", *libraries(), main, "-o", program, env=variables)
    return program


def assert_shouts(cluster):
    until(lambda: cluster.call("submit", "shout", "first").returncode == 0)
    assert cluster.json("submit", "shout", "hello", "--wait")["result"] == "HELLO"


@each_number_of_groups
@pytest.mark.parametrize("library", ["released", "today"])
def test_the_example_of_a_worker(groups, library, own_cluster, tmp_path):
    worker = programs() / "worker"
    if library == "today":
        worker = compiled(source() / "shared/examples/worker.rs", tmp_path / "worker")
    own_cluster.up("--nodes", "3", "--groups", groups)
    with running(worker, *own_cluster.addresses().split(",")):
        assert_shouts(own_cluster)


def test_the_example_of_a_sharded_store(tmp_path):
    example = source() / "node/examples/sharded_store"
    (tmp_path / "examples").mkdir()
    compiled(example / "main.rs", tmp_path / "examples/sharded_store")
    (tmp_path / "raftdeck").symlink_to(BIN / "raftdeck")
    assert "all read back" in run(sys.executable, example / "load.py", tmp_path, "--cases", "A4", "--rows", "2000")


@pytest.fixture(scope="module")
def guide(tmp_path_factory):
    """The programs of the guide."""
    folder = tmp_path_factory.mktemp("guide")
    blocks = code_blocks(source() / "docs/guides/rust.md", "rust")
    for name, block in zip(["worker", "submit", "keys", "tls"], blocks, strict=True):
        (folder / f"{name}.rs").write_text(block)
        compiled(folder / f"{name}.rs", folder / name)
    return folder


@each_number_of_groups
def test_the_programs_of_the_guide(guide, groups, own_cluster):
    addresses = own_cluster.up("--nodes", "3", "--groups", groups).addresses().split(",")
    with running(guide / "worker", *addresses):
        assert_shouts(own_cluster)
        assert run(guide / "submit", *addresses, timeout=TIMEOUT) == "Completed: HELLO\n"
    assert "done with the fencing token" in run(guide / "keys", *addresses, timeout=TIMEOUT)


def test_the_program_of_the_guide_with_tls(guide, own_cluster):
    own_cluster.up("--nodes", "1", "--tls").run("cert", "client", "app", "--role", "operator")
    assert '"n1"' in run(guide / "tls", own_cluster.addresses(), cwd=own_cluster.folder / "certs", timeout=TIMEOUT)

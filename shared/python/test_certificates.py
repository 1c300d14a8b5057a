"""A client reads its certificates when it is made, so a program may pass them in files that do not last."""

import os
import shutil
import subprocess
import sys

import pytest
from local_cluster import TIMEOUT
from raftdeck import Client

# Each process that needs the certificates starts after their files are gone: a child of fork(), and the one that keeps
# a lease while a handler holds the GIL.
WITHOUT_FILES = """
import ctypes, os, sys
from raftdeck import Client, Worker
client = Client(sys.argv[1], ca=sys.argv[2], cert=sys.argv[3], key=sys.argv[4])
for file in sys.argv[2:]:
    os.remove(file)
if os.fork() == 0:
    client.submit("hold", allow_unknown_handler=True, max_attempts=1)
    os._exit(0)
assert os.wait()[1] == 0
worker = Worker(client, lease=5)

@worker.handler("hold")
def hold(job):
    ctypes.PyDLL(None).sleep(8)
    worker.stop()
    return "kept"

worker.run()
print(client.get(1).result.decode())
"""

# The parent may not submit. Its child finds other files at the same paths.
WITH_RENEWED_FILES = """
import os, sys
from raftdeck import Client
client = Client(sys.argv[1], ca="ca.crt", cert="client.old.crt", key="client.old.key")
for ending in ("crt", "key"):
    os.replace(f"client.new.{ending}", f"client.old.{ending}")
if os.fork() == 0:
    client.submit("echo")
    os._exit(0)
assert os.wait()[1] == 0
"""


@pytest.fixture
def secure(own_cluster):
    return own_cluster.up("--nodes", "1", "--tls")


def test_the_files_may_be_deleted_before_a_fork_and_a_worker(secure, tmp_path):
    copies = [shutil.copy(file, tmp_path) for file in secure.credentials().values()]
    command = [sys.executable, "-c", WITHOUT_FILES, secure.addresses(), *copies]
    assert subprocess.check_output(command, text=True, timeout=TIMEOUT) == "kept\n"


@pytest.mark.parametrize("has_files_in_memory", [True, False])
def test_the_files_may_be_pipes(secure, cleanup, monkeypatch, has_files_in_memory):
    if not has_files_in_memory:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    pipes = {}
    for name, file in secure.credentials().items():
        reader, writer = os.pipe()
        os.write(writer, file.read_bytes())
        os.close(writer)
        cleanup.callback(os.close, reader)
        pipes[name] = f"/dev/fd/{reader}"
    with Client(secure.addresses(), **pipes) as client:
        assert client.get(client.submit("echo", "hi").id).payload == b"hi"


def test_a_child_of_a_fork_takes_renewed_files(secure):
    secure.run("cert", "client", "old", "--role", "viewer")
    secure.run("cert", "client", "new", "--role", "submitter")
    command = [sys.executable, "-c", WITH_RENEWED_FILES, secure.addresses()]
    subprocess.run(command, cwd=secure.folder / "certs", check=True, timeout=TIMEOUT)
    assert len(secure.json("jobs")["jobs"]) == 1

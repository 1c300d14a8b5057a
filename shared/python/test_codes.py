"""Tests the status codes with and without grpcio. Each program has its own process, because imports matter."""

import os
import pickle
import subprocess
import sys
from unittest.mock import MagicMock

import grpc
import pytest
from celery_workers import Application
from local_cluster import TIMEOUT
from raftdeck import Refused, StatusCode

COMPARISONS = """
import pickle, sys
from raftdeck import Refused, StatusCode

early = StatusCode.NOT_FOUND
refusal = Refused(early, "no such job")
import grpc

assert [(code.name, code.value) for code in StatusCode] == [(code.name, code.value) for code in grpc.StatusCode]
for codes in (grpc.StatusCode, StatusCode):
    assert refusal.code is codes.NOT_FOUND and isinstance(refusal.code, codes)
    assert pickle.loads(pickle.dumps(refusal)).code is codes.NOT_FOUND
    for code in (refusal.code, early, StatusCode["NOT_FOUND"], pickle.loads(pickle.dumps(early))):
        assert code == codes.NOT_FOUND and codes.NOT_FOUND == code
        assert not (code != codes.NOT_FOUND or codes.NOT_FOUND != code)
        assert code != codes.ABORTED and codes.ABORTED != code and code != "NOT_FOUND"
        assert code in (codes.ABORTED, codes.NOT_FOUND) and code in {codes.NOT_FOUND}
        assert {codes.NOT_FOUND: 404}[code] == {code: 404}[codes.NOT_FOUND]
        assert (code.name, code.value, str(code)) == ("NOT_FOUND", (5, "not found"), "StatusCode.NOT_FOUND")
        match code:
            case codes.NOT_FOUND:
                pass
            case _:
                sys.exit("no case has matched")
"""

EVERY_MODULE = """
import importlib, pickle, pkgutil, sys
import raftdeck, raftdeck_kombu, raftdeck_pytest

for module in pkgutil.walk_packages(raftdeck.__path__, "raftdeck."):
    importlib.import_module(module.name)
assert pickle.load(sys.stdin.buffer).code is raftdeck.StatusCode.NOT_FOUND
assert "grpc" not in sys.modules
"""

WORKER = """
import sys, threading
from raftdeck import Client, Refused, StatusCode, Worker

client = Client(sys.argv[1])
try:
    client.submit("no such handler")
    sys.exit("the job was accepted")
except Refused as refusal:
    assert refusal.code is StatusCode.INVALID_ARGUMENT

worker = Worker(client)
worker.handler("shout")(lambda job: job.payload.upper())
threading.Thread(target=worker.run, daemon=True).start()
job = client.submit("shout", "hello", allow_unknown_handler=True)
assert client.wait(job.id, 30).result == b"HELLO"
worker.stop()
"""


def run(program, *arguments, stdin=b""):
    subprocess.run([sys.executable, "-c", program, *arguments], input=stdin, check=True, timeout=TIMEOUT)


@pytest.fixture
def without_grpcio(tmp_path, monkeypatch):
    """Makes `import grpc` fail in the processes that the test starts."""
    (tmp_path / "grpc.py").write_text("raise ModuleNotFoundError('grpc is hidden')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)


@pytest.mark.parametrize("first_line", ["import grpc", ""], ids=["grpc first", "grpc last"])
def test_a_code_compares_with_those_of_grpcio(first_line):
    run(first_line + COMPARISONS)


def test_no_module_imports_grpc_and_neither_does_a_refusal_from_a_process_that_has():
    refusal = Refused(grpc.StatusCode.NOT_FOUND, "no such job")
    assert refusal.code is StatusCode.NOT_FOUND
    run(EVERY_MODULE, stdin=pickle.dumps(refusal))


def test_a_mock_of_grpc_does_not_replace_the_codes(monkeypatch):
    monkeypatch.setitem(sys.modules, "grpc", MagicMock())
    assert StatusCode.NOT_FOUND.value == (5, "not found")


def test_a_client_and_a_worker_need_no_grpcio(cluster, without_grpcio):
    run(WORKER, cluster.addresses())


def test_celery_needs_no_grpcio(cluster, without_grpcio):
    with Application(cluster.celery_url()) as application:
        application.start()
        assert application.task("add", 1, 2).delay().get(TIMEOUT) == 3

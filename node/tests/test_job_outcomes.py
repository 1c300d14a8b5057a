"""One table of outcomes for every kind of handler: a program, a webhook, and a worker in Python or Rust.

A handler acts on its payload. `large` and `unstorable` name its result. Any other payload is a folder: the handler adds
a line to the file `starts` there, and returns `done` once the file `go` exists.
"""

import os
import re
import ssl
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from local_cluster import BIN, TIMEOUT, until
from raftdeck import Client, NoResult, wire

KINDS = ["program", "webhook", "python", "rust"]

PROGRAM = """
payload=$(cat)
case $payload in
    large) head -c 100000 /dev/zero | tr '\\0' x ;;
    unstorable) head -c 3000000 /dev/urandom ;;
    *) echo >>"$payload/starts"; until [ -e "$payload/go" ]; do sleep 0.02; done; printf done ;;
esac
"""

PYTHON = """
import sys
from pathlib import Path
from raftdeck import Client, Worker

name, grace_ms, *addresses = sys.argv[1:]
worker = Worker(Client(addresses), name, lease=600, grace=int(grace_ms) / 1000, labels={"gpu": 1})

@worker.handler(name)
def work(job):
    payload = job.payload.decode()
    if payload in ("large", "unstorable"):
        return "x" * 100_000 if payload == "large" else object()
    with Path(payload, "starts").open("a") as starts:
        print(file=starts)
    while not Path(payload, "go").exists():
        job.sleep(0.02)
    return "done"

worker.run()
"""


BODIES = {"large": b"x" * 100_000, "unstorable": bytes(range(256)) * 12_000, "broken": b"par", "unsized": b"whole"}


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        payload = self.rfile.read(int(self.headers["Content-Length"])).decode()
        body = BODIES.get(payload)
        if payload.isdigit():
            return self.send_error(int(payload))
        if body is None:
            with Path(payload, "starts").open("a") as starts:
                print(file=starts)
            while not Path(payload, "go").exists() and not self.server.is_closing:
                time.sleep(0.02)
            body = b"done"
        self.send_response(200)
        if payload != "unsized":
            self.send_header("Content-Length", str(len(body) + (payload == "broken")))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Handler:
    """A process that runs the jobs of one handler."""

    def __init__(self, kind, cluster, folder, cleanup, grace_ms="100"):
        self.name = f"{kind}-{folder.name}".replace("_", "-")[:60]
        self.log = folder / "worker.log"
        self.cleanup = cleanup
        self.certificate = folder / "webhook.pem"
        arguments = [self.name, grace_ms, *cluster.addresses().split(",")]
        if kind == "python":
            self.command = [sys.executable, "-c", PYTHON, *arguments]
        elif kind == "rust":
            self.command = [BIN / "examples/scripted_worker", *arguments]
        else:
            (folder / "work.sh").write_text(PROGRAM)
            setting = f'command = ["sh", "{folder}/work.sh"]' if kind == "program" else f'url = "{self.serve(kind)}"'
            file = folder / "cluster.toml"
            text = (cluster.folder / "cluster.toml").read_text()
            text = re.sub(r"(?m)^lease_ms = .*", "lease_ms = 600000", text)
            text = re.sub(r"(?m)^drain_ms = .*", f"drain_ms = {grace_ms}", text)
            file.write_text(f"{text}\n[handlers.{self.name}]\n{setting}\n")
            self.command = [BIN / "raftdeck-node", "worker", "--cluster", file, "--data", folder / "work"]
            self.command += ["--label", "gpu=1"]
        self.start()

    def serve(self, kind):
        server = self.cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Webhook))
        if kind == "https":
            server.socket = self.tls().wrap_socket(server.socket, server_side=True)
        server.is_closing = False
        server.handle_error = lambda *_: None  # A stopping worker closes its connection.
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.cleanup.callback(server.shutdown)
        self.cleanup.callback(setattr, server, "is_closing", True)
        return f"{'https' if kind == 'https' else 'http'}://127.0.0.1:{server.server_port}/"

    def tls(self):
        key = self.certificate.with_suffix(".key")
        command = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=webhook"]
        command += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run([*command, "-keyout", key, "-out", self.certificate], check=True, capture_output=True)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        return context

    def start(self):
        environment = os.environ | {"SSL_CERT_FILE": str(self.certificate)}
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stderr=log, env=environment)
        self.cleanup.callback(self.stop)

    def stop(self):
        self.process.terminate()
        self.process.wait(TIMEOUT)


@pytest.fixture(scope="module")
def client(cluster):
    with Client(cluster.addresses()) as shared:
        yield shared


@pytest.fixture
def handler(kind, cluster, tmp_path, cleanup):
    return Handler(kind, cluster, tmp_path, cleanup)


def submit(client, handler, payload, **options):
    return client.submit(handler.name, str(payload), allow_unknown_handler=True, **options).id


def starts(folder):
    return (folder / "starts").read_text().count("\n") if (folder / "starts").exists() else 0


@pytest.mark.parametrize("payload", ["large", "unstorable"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_job_whose_result_cannot_be_stored_completes_without_one(cluster, client, handler, payload):
    parent = submit(client, handler, payload, suspended=True)
    refund = client.submit("echo", after={"job": parent, "if_failed": "only"}).id
    client.unsuspend(parent)
    job = client.wait(parent, TIMEOUT)
    assert (job.state, job.attempt) == (wire.JOB_STATE_COMPLETED, 1)
    assert client.wait(refund, TIMEOUT).state == wire.JOB_STATE_CANCELLED

    why = "it is 100000 bytes, the limit is 65536" if payload == "large" else "no result: it "
    with pytest.raises(NoResult, match=why):
        _ = job.result
    output = cluster.call("job", str(parent), "--output")
    assert (output.returncode, output.stdout) == (1, "")
    assert why in output.stderr
    assert why in cluster.run("job", str(parent))
    assert why in handler.log.read_text()


@pytest.mark.parametrize("kind", KINDS)
def test_a_cancellation_at_the_last_moment_reaches_the_dependents(client, handler, tmp_path):
    parent = submit(client, handler, tmp_path)
    children = [client.submit("echo", after=parent, queue=f"queue-{number}").id for number in range(4)]
    until(lambda: starts(tmp_path))
    client.cancel(parent)
    (tmp_path / "go").touch()
    assert client.wait(parent, TIMEOUT).result == b"done"
    assert {client.wait(child, TIMEOUT).state for child in children} == {"cancelled"}

    client.retry(parent, dependents=True)
    assert {client.wait(child, TIMEOUT).state for child in children} == {"completed"}


@pytest.mark.parametrize("kind", KINDS)
def test_a_stop_never_restarts_a_job_with_one_attempt(client, handler, tmp_path):
    job = submit(client, handler, tmp_path, max_attempts=1)
    for requested in (1, 2):
        until(lambda expected=requested: starts(tmp_path) == expected)
        handler.stop()
        assert (client.get(job).state, starts(tmp_path)) == (wire.JOB_STATE_DISCARDED, requested)
        if requested == 1:
            handler.start()
            client.retry(job)


@pytest.mark.parametrize("kind", KINDS)
def test_a_stopping_worker_returns_a_job_that_waits_for_a_label(cluster, client, kind, tmp_path, cleanup):
    handler = Handler(kind, cluster, tmp_path, cleanup, grace_ms="60000")
    cleanup.callback((tmp_path / "go").touch)
    # Each group with jobs leases one to the worker, whose label has room for only one of them.
    options = {"needs": "gpu", "max_attempts": 1}
    jobs = [submit(client, handler, tmp_path, queue=f"queue-{number}", **options) for number in range(8)]
    until(lambda: client.count("running", handler=handler.name) == 2 and starts(tmp_path))
    handler.process.terminate()
    until(lambda: any(worker.stopping and handler.name in worker.handlers for worker in client.workers()))
    (tmp_path / "go").touch()
    handler.process.wait(TIMEOUT)
    assert starts(tmp_path) == 1
    assert [client.get(job).state for job in jobs].count(wire.JOB_STATE_AVAILABLE) == len(jobs) - 1


def submit_after_large_results(client, handler, folder, count, size, **dependency):
    (folder / "go").touch()
    parents = client.submit_bulk("echo", ["x" * size] * count, suspended=True)
    job = submit(client, handler, folder, after=[{"job": parent.id, **dependency} for parent in parents])
    for parent in parents:
        client.unsuspend(parent.id)
    return job


MISSING_RESULTS = [
    *((kind, 1, 100_000, "has no result") for kind in KINDS),
    *((kind, 33, 65_000, "does not fit") for kind in KINDS),
    ("webhook", 2, 3_000, "are 6000 bytes, the limit for a webhook is 4096"),
]


@pytest.mark.parametrize(("kind", "parents", "size", "why"), MISSING_RESULTS)
def test_a_job_that_reads_a_missing_result_starts_only_by_force(client, handler, tmp_path, parents, size, why):
    job = submit_after_large_results(client, handler, tmp_path, parents, size)
    for _ in range(2):
        discarded = client.wait(job, TIMEOUT)
        assert (discarded.state, starts(tmp_path)) == (wire.JOB_STATE_DISCARDED, 0)
        assert all(part in discarded.error for part in (why, "--force", "--wait-for")), discarded.error
        client.retry(job)
    assert client.wait(job, TIMEOUT).state == wire.JOB_STATE_DISCARDED
    client.retry(job, force=True)
    assert client.wait(job, TIMEOUT).result == b"done"


@pytest.mark.parametrize("dependency", [{"wait_only": True}, {"if_failed": "run"}], ids=["waits", "copes"])
@pytest.mark.parametrize(("kind", "parents", "size"), [case[:3] for case in MISSING_RESULTS])
def test_a_job_that_needs_no_result_starts_without(client, handler, tmp_path, parents, size, dependency):
    job = submit_after_large_results(client, handler, tmp_path, parents, size, **dependency)
    assert client.wait(job, TIMEOUT).result == b"done"


@pytest.mark.parametrize("kind", ["webhook"])
def test_only_a_rejection_by_a_webhook_discards_its_job(client, handler):
    rejections = {"400", "410", "413", "415", "422"}
    others = {"401", "403", "404", "405", "408", "409", "423", "429", "broken"}
    jobs = {payload: submit(client, handler, payload) for payload in rejections | others}
    until(lambda: all(client.get(job).error for job in jobs.values()))
    discarded = {payload for payload, job in jobs.items() if client.get(job).state == wire.JOB_STATE_DISCARDED}
    assert discarded == rejections
    assert client.get(jobs["broken"]).error.startswith("the reply broke off")


@pytest.mark.parametrize("kind", ["webhook", "https"])
def test_a_reply_without_a_length_ends_with_its_connection(client, handler):
    unsized, broken = (submit(client, handler, payload, max_attempts=1) for payload in ("unsized", "broken"))
    job = client.wait(unsized, TIMEOUT)
    assert (job.error, job.result) == ("", b"whole")
    assert client.wait(broken, TIMEOUT).error.startswith("the reply broke off")

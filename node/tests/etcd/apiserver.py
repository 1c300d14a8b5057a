"""kube-apiserver alone on loopback, and a small client of it."""

import json
import secrets
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from local import Cluster, wait
from reference import Etcd

NAMESPACE = "/api/v1/namespaces/default"
BROKEN = (OSError, HTTPException)

Object = dict[str, Any]
Store = Cluster | Etcd


class ApiServer:
    """Keeps its keys and its log in `folder`, so that it is the same server on any store."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port = folder, port
        self.token = secrets.token_hex()
        self.local = threading.local()
        (folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=apiserver"]
        command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "server.key", "-out", "server.crt"]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
        self.context = ssl.create_default_context(cafile=folder / "server.crt")

    @contextmanager
    def running(self, store: Store) -> Iterator[float]:
        """Yields the seconds that it took to get ready. Ends with SIGKILL."""
        assert store.certificates
        flags = {
            "etcd-servers": ",".join(f"https://{address}" for address in store.addresses.values()),
            "etcd-cafile": store.certificates / "ca.crt",
            "etcd-certfile": store.certificates / "client.admin.crt",
            "etcd-keyfile": store.certificates / "client.admin.key",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": self.port,
            "tls-cert-file": "server.crt",
            "tls-private-key-file": "server.key",
            "service-account-key-file": "server.key",
            "service-account-signing-key-file": "server.key",
            "service-account-issuer": "https://127.0.0.1",
            "service-cluster-ip-range": "10.0.0.0/24",
            "token-auth-file": "tokens.csv",
            "authorization-mode": "RBAC",
        }
        command = ["kube-apiserver", *(f"--{flag}={value}" for flag, value in flags.items())]
        began = time.monotonic()
        with (self.folder / "log").open("ab") as log, subprocess.Popen(command, cwd=self.folder, stderr=log) as process:
            try:
                wait("the API server is ready", 180, lambda: process.poll() is not None or self.is_ready())
                if process.returncode is not None:
                    sys.exit(f"FAILED: the API server ended with {process.returncode}")
                yield time.monotonic() - began
            finally:
                process.kill()

    def is_ready(self) -> bool:
        return self.call("GET", "/readyz")[0] == 200

    def open(self, method: str, path: str, body: Object | None = None, accept: str = "*/*") -> HTTPResponse:
        """Sends a request on the connection of this thread."""
        if not hasattr(self.local, "connection"):
            self.local.connection = HTTPSConnection("127.0.0.1", self.port, timeout=90, context=self.context)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Accept": accept}
        self.local.connection.request(method, path, body and json.dumps(body).encode(), headers)
        return self.local.connection.getresponse()

    def call(self, method: str, path: str, body: Object | None = None) -> tuple[int, bytes]:
        """The status and the body. The status is 0 without an answer."""
        try:
            response = self.open(method, path, body)
            return response.status, response.read()
        except BROKEN as error:
            self.local.connection.close()
            return 0, str(error).encode()

    def read(self, path: str) -> Object:
        def look() -> Object | None:
            status, body = self.call("GET", path)
            return json.loads(body) if status == 200 else None

        return wait(f"the API server answers {path}", 90, look)

    def objects(self, resource: str, page: int) -> Iterator[Object]:
        query = {"limit": str(page)}
        while True:
            reply = self.read(f"{NAMESPACE}/{resource}?{urlencode(query)}")
            yield from reply["items"]
            if "continue" not in reply["metadata"]:
                return
            query["continue"] = reply["metadata"]["continue"]

    def events(self, resource: str, after: int) -> Iterator[Object]:
        """The events of a few seconds, with only the metadata of their objects."""
        path = f"{NAMESPACE}/{resource}?watch=1&timeoutSeconds=3&resourceVersion={after}"
        try:
            response = self.open("GET", path, accept="application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
            if response.status == 200:
                yield from (json.loads(line) for line in response if line.endswith(b"\n"))
            response.read()
        except BROKEN:
            self.local.connection.close()

"""Starts three nodes of each system on loopback. Each acknowledges a write only after a flush on a majority."""

import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from itertools import cycle, islice
from pathlib import Path
from typing import Any, TypeVar

from . import tools
from .tools import Failure, Word

T = TypeVar("T")

HOST = "127.0.0.1"
NODES = ("n1", "n2", "n3")
START_TIMEOUT_S = 180
POLL_PAUSE_S = 0.1
CLUSTER_ID = "compare"
CLUSTER_FILE = "cluster.toml"

# NATS drops a connection for which more bytes wait. Its default holds only 64 of the largest payloads.
NATS_PENDING_BYTES_MAX = 512 << 20

# They are below the ports that Linux gives to outgoing connections, so that none is taken before its node listens.
PORTS = range(23000, 24000)
next_ports = cycle(PORTS)


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # The ports for clients by protocol, and the node that gets the first connection.
        self.ports: dict[str, dict[str, int]] = {}
        self.leader = NODES[0]

    def spawn(self, name: str, *command: Word, env: Mapping[str, Word] | None = None) -> None:
        variables = {**os.environ, **(env or {})}
        with (self.folder / f"{name}.log").open("wb") as log:
            self.processes[name] = subprocess.Popen(
                command,
                cwd=self.folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )

    def check_running(self) -> None:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise Failure(f"{name} ended with code {process.returncode}")

    def wait(self, what: str, probe: Callable[[], T | None]) -> T:
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline:
            self.check_running()
            with suppress(OSError):
                if found := probe():
                    return found
            time.sleep(POLL_PAUSE_S)
        raise Failure(f"expected {what} within {START_TIMEOUT_S} s")

    def pids(self) -> list[int]:
        return [self.processes[name].pid for name in NODES]

    def endpoints(self, protocol: str) -> list[str]:
        names = sorted(NODES, key=lambda name: name != self.leader)
        return [f"{HOST}:{self.ports[protocol][name]}" for name in names]


@contextmanager
def started(data: Path, start: Callable[[Cluster], None]) -> Iterator[Cluster]:
    """Runs an empty cluster. Its folder is kept after a failure."""
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="cluster-", dir=data)))
    has_failed = False
    try:
        start(cluster)
        yield cluster
    except Exception:
        has_failed = True
        print(f"logs and data are in {cluster.folder}", file=sys.stderr)
        raise
    finally:
        for process in cluster.processes.values():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if not has_failed:
            shutil.rmtree(cluster.folder)


class Brokers(ExitStack):
    """RabbitMQ and NATS start slowly, so they keep running, and get a new queue for each load."""

    def __init__(self, data: Path) -> None:
        super().__init__()
        self.data = data
        self.running: dict[Callable[[Cluster], None], Cluster] = {}

    def get(self, start: Callable[[Cluster], None]) -> Cluster:
        if start not in self.running:
            self.running[start] = self.enter_context(started(self.data, start))
        return self.running[start]

    def stop(self) -> None:
        self.running.clear()
        self.close()


def free_port() -> int:
    for port in islice(next_ports, len(PORTS)):
        with socket.socket() as probe, suppress(OSError):
            probe.bind((HOST, port))
            return port
    raise Failure(f"expected a free port from {PORTS[0]} to {PORTS[-1]}")


def free_ports() -> dict[str, int]:
    return {name: free_port() for name in NODES}


def http(port: int, path: str, body: bytes | None = None) -> Any:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{HOST}:{port}{path}", body, timeout=5) as reply:
        return json.load(reply)


def raftdeck(
    programs: Path,
    groups: int,
    cluster: Cluster,
    has_tls: bool = False,
    runs_jobs: bool = False,
    has_http: bool = False,
) -> None:
    cluster.ports = {"raftdeck": free_ports(), "etcd": free_ports()}
    ports = {"api": cluster.ports["raftdeck"], "etcd": cluster.ports["etcd"], "peer": free_ports()}
    if has_http:
        ports["http"] = cluster.ports["http"] = free_ports()
    lines = [f'cluster_id = "{CLUSTER_ID}"']
    if not runs_jobs:
        lines.append("executor.concurrency = 0")
    if has_tls:
        # Only the certificates of `init` are used, so that all other settings are the same as without TLS.
        hosts = [HOST] * len(NODES)
        tools.run(programs / "raftdeck", "init", *hosts, "--name", CLUSTER_ID, "--output", cluster.folder / "init")
        lines.append('tls.certificates = "init/certs"')
    if groups > 1:
        lines += [f"groups.count = {groups}", f"groups.replicas = {len(NODES)}"]
    for number, name in enumerate(NODES, 1):
        lines += ["[[nodes]]", f"id = {number}", *(f'{kind} = "{HOST}:{ports[kind][name]}"' for kind in ports)]
    file = cluster.folder / CLUSTER_FILE
    file.write_text("\n".join(lines))
    for name in NODES:
        cluster.spawn(name, programs / "raftdeck-node", "--cluster", file, "--node", name, "--data", name)

    def leader() -> Any:
        command: list[Word] = [programs / "raftdeck", "status", "--cluster", file, "--json"]
        status = json.loads(subprocess.run(command, capture_output=True, timeout=START_TIMEOUT_S).stdout or "{}")
        led = Counter(group.get("leader") for group in status.get("groups") or [status])
        counts = [led[name] for name in NODES]
        is_settled = sum(counts) == groups and max(counts) - min(counts) <= 1
        return is_settled and all(node.get("leader") for node in status["nodes"]) and status["leader"]

    cluster.leader = cluster.wait("Raftdeck's leaders, spread evenly", leader)


def etcd(cluster: Cluster) -> None:
    ports = cluster.ports["etcd"] = free_ports()
    peers = {name: f"http://{HOST}:{port}" for name, port in free_ports().items()}
    for name in NODES:
        url = f"http://{HOST}:{ports[name]}"
        flags = [f"--name={name}", f"--data-dir={name}", "--log-level=warn", f"--quota-backend-bytes={8 << 30}"]
        flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        flags += [f"--listen-peer-urls={peers[name]}", f"--initial-advertise-peer-urls={peers[name]}"]
        cluster.spawn(name, tools.etcd(), *flags, f"--initial-cluster={','.join(map('='.join, peers.items()))}")

    def leader() -> str | None:
        states = {name: http(port, "/v3/maintenance/status", b"{}") for name, port in ports.items()}
        return next(
            (name for name, state in states.items() if state.get("leader") == state["header"]["member_id"]), None
        )

    cluster.leader = cluster.wait("a leader of etcd", leader)


def nats(cluster: Cluster) -> None:
    ports = cluster.ports["nats"] = free_ports()
    peers = free_ports()
    monitors = free_ports()
    routes = [f"nats://{HOST}:{port}" for port in peers.values()]
    for name in NODES:
        config = {
            "server_name": name,
            "listen": f"{HOST}:{ports[name]}",
            "http": f"{HOST}:{monitors[name]}",
            "max_pending": NATS_PENDING_BYTES_MAX,
            "jetstream": {"store_dir": name, "sync_interval": "always"},
            "cluster": {"name": "compare", "listen": f"{HOST}:{peers[name]}", "routes": routes},
        }
        (cluster.folder / f"{name}.conf").write_text(json.dumps(config, indent=2))
        cluster.spawn(name, tools.nats(), "-c", f"{name}.conf")

    def is_ready() -> bool:
        # Only the leader lists its followers.
        views = [http(port, "/jsz").get("meta_cluster", {}) for port in monitors.values()]
        followers = [peer for view in views for peer in view.get("replicas", []) if peer["name"] in NODES]
        is_healthy = all(http(port, "/healthz")["status"] == "ok" for port in monitors.values())
        return is_healthy and sum(peer["current"] for peer in followers) >= len(NODES) - 1

    cluster.wait("a leader of NATS with its followers", is_ready)


def rabbitmq(cluster: Cluster) -> None:
    prefix = tools.rabbitmq()
    scripts = prefix / "lib/rabbitmq/sbin"
    folder = cluster.folder
    ports = cluster.ports["rabbitmq"] = free_ports()
    (folder / "plugins").write_text("[].")
    (folder / ".erlang.cookie").write_text(secrets.token_hex())
    (folder / ".erlang.cookie").chmod(0o400)
    loopback = "-kernel inet_dist_use_interface {127,0,0,1}"
    shared = {
        "PATH": f"{prefix / 'bin'}:{os.environ['PATH']}",
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "ERL_EPMD_ADDRESS": HOST,
        "ERL_EPMD_PORT": str(free_port()),
        "RABBITMQ_CONF_ENV_FILE": os.devnull,
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": loopback,
        "RABBITMQ_CTL_ERL_ARGS": loopback,
        # With this, the start script becomes the Erlang machine, and so has the process id to measure.
        "RUNNING_UNDER_SYSTEMD": "1",
    }
    # Otherwise the first node would start an epmd that outlives it.
    cluster.spawn("epmd", prefix / "bin/epmd", env=shared)
    cluster.wait("epmd", lambda: listens(int(shared["ERL_EPMD_PORT"])))
    discovery = ["cluster_formation.peer_discovery_backend = classic_config"]
    discovery += [f"cluster_formation.classic_config.nodes.{name} = {name}@localhost" for name in NODES]
    for name in NODES:
        (folder / f"{name}.conf").write_text("\n".join([f"listeners.tcp.1 = {HOST}:{ports[name]}", *discovery, ""]))
        own = {
            "RABBITMQ_NODENAME": f"{name}@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_MNESIA_BASE": str(folder / name),
            "RABBITMQ_CONFIG_FILE": str(folder / f"{name}.conf"),
        }
        cluster.spawn(name, scripts / "rabbitmq-server", env=shared | own)
    cluster.wait("the listeners of RabbitMQ", lambda: all(map(listens, ports.values())))
    tools.run(scripts / "rabbitmqctl", "-n", f"{NODES[0]}@localhost", "await_online_nodes", str(len(NODES)), env=shared)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0

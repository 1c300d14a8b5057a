#!/usr/bin/env python3
"""Patroni with two PostgreSQL servers on a Raftdeck cluster: a switchover, kills and cuts, with their times."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

from local import Cluster, started, wait

TTL, LOOP_WAIT, RETRY_TIMEOUT = 20, 2, 5
FAILOVER_MAX = TTL + 2 * LOOP_WAIT  # The lease ends, the replica notices, and it is promoted.
USER = "postgres" if os.getuid() == 0 else None  # PostgreSQL refuses to run as root.


class Server:
    """A Patroni and its PostgreSQL."""

    def __init__(self, cluster: Cluster, name: str, port: int) -> None:
        self.name = name
        self.api, self.address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        self.folder = cluster.folder / name
        self.folder.mkdir()
        if USER:
            cluster.folder.chmod(0o711)
            shutil.chown(self.folder, USER)
        times = {"ttl": TTL, "loop_wait": LOOP_WAIT, "retry_timeout": RETRY_TIMEOUT}
        settings = {
            "scope": "test",
            "name": name,
            "restapi": {"listen": self.api, "connect_address": self.api},
            "etcd3": {"hosts": list(cluster.addresses.values())},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {**times, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["data-checksums", "no-sync", {"auth": "trust"}],
            },
            "postgresql": {
                "listen": self.address,
                "connect_address": self.address,
                "data_dir": str(self.folder / "data"),
                "pgpass": str(self.folder / "pgpass"),
                "bin_dir": str(max(Path("/usr/lib/postgresql").glob("*/bin"))),
                "parameters": {"unix_socket_directories": str(self.folder)},
                "basebackup": {"checkpoint": "fast"},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica"}},
            },
        }
        self.file = self.folder / "patroni.yml"
        self.file.write_text(json.dumps(settings))
        self.start()

    def start(self) -> None:
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(["patroni", self.file], user=USER, cwd=self.folder, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process.returncode is None:
            self.process.kill()
            self.process.wait()
            with suppress(FileNotFoundError, ProcessLookupError):
                os.kill(abs(int((self.folder / "data/postmaster.pid").read_text().split()[0])), signal.SIGKILL)

    def stop(self) -> None:
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.kill()

    def has_role(self, role: str) -> bool:
        with suppress(OSError), urlopen(f"http://{self.api}/{role}", timeout=2):
            return True
        return False

    def sql(self, statement: str) -> str:
        """The result; empty after an error."""
        command = ["psql", f"postgresql://postgres@{self.address}", "-XqAtc", statement]
        return subprocess.run(command, check=False, capture_output=True, text=True, timeout=20).stdout.strip()

    def write(self) -> str:
        """The id of a new row; empty if the server takes no writes."""
        return self.sql("create table if not exists t (id uuid); insert into t select gen_random_uuid() returning id")

    def leads(self) -> bool:
        return self.has_role("primary") and bool(self.write())

    def follow(self, primary: "Server") -> None:
        """Waits until a new row of the primary has arrived."""
        query = f"select id from t where id = '{primary.write()}'"
        wait(f"{self.name} follows {primary.name}", 90, lambda: self.has_role("replica") and self.sql(query))


@contextmanager
def timed(what: str) -> Iterator[None]:
    start = time.monotonic()
    yield
    print(f"{time.monotonic() - start:5.1f} s  {what}", flush=True)


def expect_no_failover(fault: str, primary: Server, replica: Server) -> None:
    """For longer than a lease lasts, the primary takes every write and the replica none."""
    state = "select pg_postmaster_start_time(), left(pg_walfile_name(pg_current_wal_lsn()), 8)"  # with the timeline
    before, end = primary.sql(state), time.monotonic() + FAILOVER_MAX
    with timed(f"{fault}: no failover, no write refused"):
        while time.monotonic() < end:
            if not primary.write() or replica.write() or primary.sql(state) != before:
                sys.exit(f"FAILED: {fault}: {primary.name} did not stay the only primary")
            time.sleep(1)


def scenario(cluster: Cluster, servers: list[Server]) -> None:
    def roles() -> list[Server] | None:
        return next((pair for pair in (servers, servers[::-1]) if pair[0].leads()), None)

    with timed("start: a primary and a replica"):
        first, second = wait("a primary", 60, roles)
        second.follow(first)
    time.sleep(2 * LOOP_WAIT)  # The replica publishes its state.

    with timed("switchover: the other server takes writes"):
        request = json.dumps({"leader": first.name, "candidate": second.name}).encode()
        urlopen(f"http://{first.api}/switchover", request, timeout=TTL).close()
        wait("switchover", RETRY_TIMEOUT, second.leads)
    first.follow(second)

    with timed(f"primary killed: the other server takes writes (ttl {TTL} s)"):
        second.kill()
        wait("failover", FAILOVER_MAX, first.leads)
    with timed("the killed server is back as a replica"):
        second.start()
        second.follow(first)

    leader = cluster.leader()
    with timed("Raftdeck's leader killed: another node leads"):
        cluster.run("kill", "--hard", leader)
        wait("another leader", RETRY_TIMEOUT, lambda: cluster.leader() != leader)
    expect_no_failover(f"{leader} is down", first, second)
    cluster.run("restart", leader)

    # Each in turn, so that the leader and the node that the primary calls are among them.
    for node in cluster.addresses:
        role = "leader" if node == cluster.leader() else "follower"
        cluster.run("cut", node)
        expect_no_failover(f"{node} ({role}) is cut off", first, second)
        cluster.run("heal")
        time.sleep(LOOP_WAIT)

    with timed("all nodes cut apart: no server takes writes"):
        cluster.run("cut", "n1", "/", "n2", "/", "n3")
        wait("the primary steps down", TTL, lambda: not any(server.write() for server in servers))
    with timed("healed: a server takes writes"):
        cluster.run("heal")
        first, second = wait("a primary", FAILOVER_MAX + RETRY_TIMEOUT, roles)
    second.follow(first)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="?", type=Path, default="target/release")
    parser.add_argument("--port", type=int, default=12379, help="the first of 21 ports")
    options = parser.parse_args()
    with started(options.binaries, options.port) as cluster, ExitStack() as stack:
        servers = []
        for number in (1, 2):
            servers.append(Server(cluster, f"pg{number}", options.port + 2 * number))
            stack.callback(servers[-1].stop)
        scenario(cluster, servers)
    print("passed")


if __name__ == "__main__":
    main()

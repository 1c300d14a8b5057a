"""A temporary cluster of real etcd, to compare Raftdeck with."""

import json
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from local import addresses, wait


def version() -> str:
    return "etcd " + subprocess.check_output(["etcd", "--version"], text=True).split()[2]


def etcdctl(address: str, certificates: Path | None, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs etcdctl. With a folder of Raftdeck's certificates, it calls as the client admin."""
    command = ["etcdctl", f"--endpoints={address}"]
    if certificates:
        files = {"cacert": "ca.crt", "cert": "client.admin.crt", "key": "client.admin.key"}
        command += [f"--{flag}={certificates / name}" for flag, name in files.items()]
    return subprocess.run([*command, *words], check=False, capture_output=True, text=True, timeout=600)


class Etcd:
    def __init__(self, port: int, nodes: int, certificates: Path | None, flags: Sequence[str]) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="etcd-"))
        self.addresses = addresses(port, nodes)
        self.certificates = certificates
        self.flags = flags
        self.scheme = "https" if certificates else "http"
        self.peers = {name: f"{self.scheme}://{at}" for name, at in addresses(port + 1, nodes).items()}
        self.members: dict[str, subprocess.Popen[bytes]] = {}

    def identity(self, name: str) -> list[str]:
        """The flags that etcd and etcdutl share."""
        return [
            f"--name={name}",
            f"--data-dir={self.folder / name}",
            f"--initial-cluster={','.join(map('='.join, self.peers.items()))}",
            f"--initial-advertise-peer-urls={self.peers[name]}",
        ]

    def start(self) -> None:
        """Starts the members that are down."""
        for name in self.addresses.keys() - self.members.keys():
            url = f"{self.scheme}://{self.addresses[name]}"
            command = ["etcd", *self.identity(name), f"--listen-peer-urls={self.peers[name]}", *self.flags]
            command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
            if self.certificates:
                files = {"trusted-ca": "ca.crt", "cert": f"node.{name}.crt", "key": f"node.{name}.key"}
                for side in ("", "peer-"):
                    command += [f"--{side}{flag}-file={self.certificates / file}" for flag, file in files.items()]
            with (self.folder / f"{name}.log").open("ab") as log:
                self.members[name] = subprocess.Popen(command, stderr=log)
        self.leader()

    def kill(self, node: str) -> None:
        member = self.members.pop(node)
        member.kill()
        member.wait()

    def leader(self) -> str:
        def leads(name: str) -> bool:
            reply = etcdctl(self.addresses[name], self.certificates, "endpoint", "status", "--write-out=json")
            states = [entry["Status"] for entry in json.loads(reply.stdout or "[]") or []]
            return any(state.get("leader") == state["header"]["member_id"] for state in states)

        return wait("etcd has a leader", 60, lambda: next(filter(leads, self.members), None))


@contextmanager
def started(
    port: int, nodes: int = 3, certificates: Path | None = None, snapshot: Path | None = None, flags: Sequence[str] = ()
) -> Iterator[Etcd]:
    """A running cluster, empty or made from a snapshot. Its folder is kept after a failure.

    With a folder of Raftdeck's certificates, clients and members use TLS.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    cluster = Etcd(port, nodes, certificates, flags)
    try:
        for name in cluster.addresses if snapshot else ():
            command = ["etcdutl", "snapshot", "restore", str(snapshot), *cluster.identity(name)]
            if (restored := subprocess.run(command, check=False, capture_output=True, text=True)).returncode:
                sys.exit(f"FAILED: etcdutl refuses the snapshot: {restored.stderr}")
        cluster.start()
        yield cluster
    except BaseException:
        print(f"etcd's logs and data are in {cluster.folder}", file=sys.stderr)
        raise
    finally:
        for name in list(cluster.members):
            cluster.kill(name)
    shutil.rmtree(cluster.folder)

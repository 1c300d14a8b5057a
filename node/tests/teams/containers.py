"""Three nodes with TLS in containers of 512 MB, on loopback. The image has only the node and its libraries."""

import json
import re
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

NODES = (1, 2, 3)
LISTENERS = ("api", "peer", "http")


def run(*words: object) -> str:
    return subprocess.run([str(word) for word in words], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


class Cluster:
    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs = programs
        self.file = folder / "cluster.toml"
        self.ca = folder / "certs/ca.crt"
        self.containers: list[str] = []
        self.addresses: dict[str, list[str]] = {name: [] for name in LISTENERS}
        text = 'cluster_id = "teams"\n[tls]\ncertificates = "certs"\n'
        with ExitStack() as sockets:
            for node in NODES:
                text += f"[[nodes]]\nid = {node}\n"
                for name in LISTENERS:
                    port = sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
                    self.addresses[name].append(f"127.0.0.1:{port}")
                    text += f'{name} = "127.0.0.1:{port}"\n'
        self.file.write_text(text)
        self.command("cert", "all")

    def command(self, *words: str) -> str:
        return run(self.programs / "raftdeck", "--cluster", self.file, *words)

    def wait_for_leader(self) -> None:
        deadline = time.monotonic() + 60
        words = [self.programs / "raftdeck", "--cluster", self.file, "user", "list"]
        while subprocess.run(words, capture_output=True, check=False).returncode != 0:
            assert time.monotonic() < deadline, "no leader after 60 s"
            time.sleep(0.5)

    def add_user(self, name: str, role: str) -> str:
        self.command("user", "set", name, "--role", role)
        return self.command("token", "create", name)

    def peak_mb(self) -> int:
        """Fails if a node has ended."""
        peaks = []
        for container in json.loads(run("docker", "inspect", *self.containers)):
            state = container["State"]
            assert state["Running"] and not state["OOMKilled"], state
            # Process 1 only reaps orphans. The node is its child.
            status = Path(f"/proc/{run('pgrep', '--parent', state['Pid'])}/status").read_text()
            peaks.append(int(status.split("VmHWM:")[1].split()[0]) * 1024 // 10**6)
        return max(peaks)


@contextmanager
def started(programs: Path) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        cluster = Cluster(programs, folder)
        program = programs / "raftdeck-node"
        with tarfile.open(folder / "image.tar", "w", dereference=True) as archive:
            archive.add(program, "raftdeck-node")
            for library in re.findall(r"/\S+", run("ldd", program)):
                archive.add(library)
        image = run("docker", "import", folder / "image.tar")
        cleanup.callback(run, "docker", "image", "rm", image)
        limits = ["--memory=512m", "--memory-swap=512m"]
        options = ["--detach", "--network=host", f"--volume={folder}:/cluster:ro", "--volume=/data", *limits]
        for node in NODES:
            words = ["/raftdeck-node", "--cluster=/cluster/cluster.toml", f"--node={node}", "--data=/data/node"]
            container = run("docker", "run", *options, image, *words)
            cleanup.callback(run, "docker", "rm", "--force", "--volumes", container)
            cluster.containers.append(container)
        cluster.wait_for_leader()
        yield cluster

"""Machines that boot systemd, on one private network. They need the namespaces that month.sh makes."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self, TypeVar

T = TypeVar("T")

# Times are in seconds. Each probe starts programs, so the pause is long.
TIMEOUT = 240.0
POLL_PAUSE = 1.0

ADDRESSES = {"desk": "10.77.0.100"} | {f"queue-{number}": f"10.77.0.{number}" for number in range(1, 10)}
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}


def until(what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT
    while not (found := probe()):
        assert time.monotonic() < deadline, f"expected within {TIMEOUT:g} s: {what}"
        time.sleep(POLL_PAUSE)
    return found


def on_host(*words: str | Path) -> None:
    subprocess.run(words, check=True)


class Site:
    """Owns the network and the cgroups. `binds` are values of systemd-nspawn's --bind-ro, for every machine."""

    def __init__(self, system: Path, folder: Path, binds: Sequence[str]) -> None:
        self.system = system
        self.folder = folder
        self.binds = binds
        self.cgroup = Path("/sys/fs/cgroup") / f"month-{folder.name}"
        self.machines: dict[str, Machine] = {}
        self.boots = 0

    def __enter__(self) -> Self:
        assert os.getpid() == 1, "expected the namespaces of month.sh"
        on_host("mount", "-t", "tmpfs", "none", "/run")
        # A new sysfs shows this network, and hides the cgroups of the host.
        on_host("mount", "-t", "sysfs", "none", "/sys")
        on_host("mount", "-t", "cgroup2", "none", "/sys/fs/cgroup")
        on_host("ip", "link", "add", "switch", "up", "type", "bridge")
        self.cgroup.mkdir()
        return self

    def __exit__(self, *_: object) -> None:
        for machine in list(self.machines.values()):
            machine.destroy()
        for cgroup, _folders, _files in os.walk(self.cgroup, topdown=False):
            os.rmdir(cgroup)

    def boot(self, host: str) -> "Machine":
        """Starts a machine with a new disk."""
        self.boots += 1
        machine = Machine(self, host, f"machine{self.boots}")
        self.machines[host] = machine
        until(f"{host} boots", machine.has_booted)
        return machine


class Machine:
    def __init__(self, site: Site, host: str, serial: str) -> None:
        self.site = site
        self.host = host
        self.serial = serial
        self.folder = site.folder / serial
        self.root = self.folder / "root"
        self.make_disk()
        on_host("ip", "netns", "add", serial)
        on_host("ip", "-n", serial, "link", "set", "lo", "up")
        on_host("ip", "link", "add", serial, "type", "veth", "peer", "name", "eth0", "netns", serial)
        on_host("ip", "link", "set", serial, "master", "switch", "up")
        self.plug_in()
        # Each systemd needs a cgroup of its own, and the host may have no systemd that would make one.
        cgroup = site.cgroup / serial
        cgroup.mkdir()
        command = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(cgroup), "systemd-nspawn", "--boot"]
        command += ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", f"--machine={host}"]
        command += [f"--directory={self.root}", f"--network-namespace-path=/run/netns/{serial}"]
        command += [f"--bind-ro={bind}" for bind in site.binds]
        with (self.folder / "console").open("w") as console:
            self.nspawn = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=console, stderr=console)

    def make_disk(self) -> None:
        for name in ("root", "upper", "work"):
            (self.folder / name).mkdir(parents=True)
        layers = f"lowerdir={self.site.system},upperdir={self.folder}/upper,workdir={self.folder}/work"
        on_host("mount", "-t", "overlay", "-o", layers, "none", self.root)
        hosts = {"localhost": "127.0.0.1"} | ADDRESSES
        self.path("/etc/hosts").write_text("".join(f"{address} {host}\n" for host, address in hosts.items()))
        self.path("/etc/hostname").write_text(f"{self.host}\n")
        # The network has no name server and no mirror.
        self.path("/etc/resolv.conf").write_text("")
        self.path("/etc/apt/sources.list").write_text("")

    def plug_in(self) -> None:
        on_host("ip", "-n", self.serial, "address", "flush", "dev", "eth0")
        on_host("ip", "-n", self.serial, "address", "add", f"{ADDRESSES[self.host]}/24", "dev", "eth0")
        on_host("ip", "-n", self.serial, "link", "set", "eth0", "up")

    def move(self, host: str) -> None:
        """Gives the machine the address of another name. Its old address falls silent."""
        self.site.machines[host] = self.site.machines.pop(self.host)
        self.host = host
        self.plug_in()

    def init_pid(self) -> int | None:
        listed = self.site.cgroup / self.serial / "payload/init.scope/cgroup.procs"
        pids = listed.read_text().split() if listed.exists() else []
        return int(pids[0]) if pids else None

    def has_booted(self) -> bool:
        assert self.nspawn.poll() is None, (self.folder / "console").read_text()
        return self.init_pid() is not None and self.succeeds("systemctl is-active multi-user.target")

    def destroy(self) -> None:
        """Cuts the cable and then the power, so that no peer sees a connection close."""
        on_host("ip", "link", "delete", self.serial)
        if pid := self.init_pid():
            os.kill(pid, signal.SIGKILL)
        else:
            self.nspawn.kill()
        self.nspawn.wait()
        del self.site.machines[self.host]

    def path(self, inside: str) -> Path:
        """Returns where a file of the machine is on the host. A relative path begins in root's home."""
        return self.root / Path("/root", inside).relative_to("/")

    def call(self, line: str) -> subprocess.CompletedProcess[str]:
        """Runs a line in root's shell. It may fail."""
        enter = ["nsenter", f"--target={self.init_pid()}", "--mount", "--uts", "--ipc", "--net", "--pid"]
        command = [*enter, "bash", "-o", "pipefail", "-c", f"cd; {line}"]
        return subprocess.run(
            command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT
        )

    def succeeds(self, line: str) -> bool:
        return self.call(line).returncode == 0

    def output(self, line: str) -> str:
        """Runs a line that must succeed."""
        done = self.call(line)
        assert done.returncode == 0, f"{self.host}: `{line}` exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def receive(self, source: Path, folder: str) -> None:
        """Does what `scp -rp` does as root."""
        if source.is_dir():
            shutil.copytree(source, self.path(folder) / source.name, dirs_exist_ok=True)
        else:
            shutil.copy(source, self.path(folder))

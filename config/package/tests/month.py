"""An administrator's first month under load, by the commands of docs/operations. month.sh runs it."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from administrator import Administrator
from load import Load
from machines import Machine, Site, until

INSTALLED = "/etc/raftdeck/cluster.toml"
INSTALL_STEPS = 10
SKIPPED = 77

NODE_JS = """
[handlers.host]
command = ["node", "-p", "os.hostname()"]
"""
JAVA = """
[handlers.java]
command = ["{java}", "--version"]
"""
# This handler prints its user, and whether it can read the key of a node.
WHO = """
[handlers.{name}]
command = ["sh", "-c", "id -un; if grep -qs KEY /etc/raftdeck/certs/node.*.key; then echo key; fi"]
"""
FOURTH_NODE = """
[[nodes]]
id = 4
name = "n4"
api = "queue-4:7101"
peer = "queue-4:7201"
etcd = "queue-4:2379"
listen_api = "0.0.0.0:7101"
listen_peer = "0.0.0.0:7201"
listen_etcd = "0.0.0.0:2379"
metrics = "0.0.0.0:7301"
joins = true
"""


def host_program(name: str) -> Path | None:
    found = shutil.which(name)
    return Path(found).resolve() if found else None


def http_get(machine: Machine, path: str) -> str:
    """Returns the response of the metrics port. The machines have no curl."""
    return machine.call(
        rf"exec 3<>/dev/tcp/127.0.0.1/7301 && printf 'GET {path} HTTP/1.0\r\n\r\n' >&3 && cat <&3"
    ).stdout


def wait_until_ready(machine: Machine) -> None:
    until(f"/readyz succeeds on {machine.host}", lambda: " 200 OK" in http_get(machine, "/readyz"))


def wait_for_warning(machine: Machine, text: str) -> None:
    journal = "journalctl -u 'raftdeck@*' -t raftdeck-node -p warning"
    until(f"a warning with {text!r} on {machine.host}", lambda: text in machine.output(journal))
    assert "memory budget" not in machine.output(journal)


def certificate_expiry(machine: Machine) -> float:
    metrics = http_get(machine, "/metrics").splitlines()
    return min(float(line.split()[-1]) for line in metrics if line.startswith("raftdeck_certificate_expir"))


class Month(Administrator):
    def __init__(self, site: Site) -> None:
        super().__init__(site)
        self.load = Load(self.desk)
        self.counts: dict[str, int] = {}

    @contextmanager
    def task(self, name: str, steps_max: int | None = None) -> Iterator[None]:
        """Counts the steps of a task. It must leave the cluster healthy and serving."""
        print(f"\n-- {name}")
        self.steps = 0
        yield
        self.counts[name] = self.steps
        assert steps_max is None or self.steps <= steps_max, f"{name}: {self.steps} steps, the limit is {steps_max}"
        self.wait_until_healthy()
        self.load.wait_for_more()

    @contextmanager
    def without_restart(self) -> Iterator[None]:
        before = self.pids()
        yield
        assert self.pids() == before

    def add_handler(self, table: str) -> None:
        self.append(self.desk, self.file, table)
        for machine in self.nodes.values():
            self.copy([self.file], machine, "/etc/raftdeck")
        assert self.raftdeck("reload").count("handlers added") == len(self.nodes)

    def make_leader(self, node: str) -> None:
        if self.look("status")["leader"] != node:
            self.raftdeck(f"transfer {node}")

    def wait_until_all_run_jobs(self) -> None:
        hosts: set[str] = set()

        def all_have_run_one() -> bool:
            hosts.add(self.result_of("host"))
            return len(hosts) == len(self.nodes)

        until("each machine runs a Node.js job", all_have_run_one)

    def start_on_new_machine(self, node: str, host: str) -> None:
        self.raftdeck("cert all")
        self.nodes[node] = self.site.boot(host)
        self.install(self.nodes[node], "new.deb")
        self.deliver(node, then=f"systemctl enable --now raftdeck@{node}")

    def install_the_release(self) -> None:
        self.install(self.desk, "old.deb")
        with self.task("install with TLS", INSTALL_STEPS):
            self.deploy(["queue-1", "queue-2", "queue-3"], "old.deb", "--etcd-port 2379")
            self.load.start(self.program)

    def upgrade(self) -> None:
        with self.task("upgrade"):
            self.raftdeck("backup before.backup")
            for node, machine in self.nodes.items():
                with self.without_restart():
                    self.install(machine, "new.deb")
                self.run(machine, f"systemctl restart raftdeck@{node}")
                wait_until_ready(machine)
                self.load.wait_for_more()
            self.install(self.desk, "new.deb")
        version = self.desk.output("raftdeck --version").split()[1]
        assert {node["version"] for node in self.look("status")["nodes"]} == {version}
        assert "3 of 3 voters" in self.run(self.nodes["n2"], "raftdeck status")

    def change_retention(self) -> None:
        with self.task("change retention", 2), self.without_restart():
            self.edit(self.desk, self.file, "keep_finished_days = 7", "keep_finished_days = 30")
            assert "7 -> 30" in self.raftdeck(f"config apply {self.file}")
            until("status reports the files that differ", lambda: "settings_differ" in self.problems())
            self.expected_problems = {"settings_differ"}
        # The next copy of the file, which comes with the handler, must end the warning.
        self.expected_problems = set()

    def add_programs(self) -> None:
        with self.task("add a Node.js handler", 2 + len(self.nodes)), self.without_restart():
            self.add_handler(NODE_JS)
            self.wait_until_all_run_jobs()
            self.load.handlers.append("host")
        java = host_program("java")
        if not java or not self.desk.succeeds(f"{java} --version"):
            print("Java is left out: this host has none that runs in the machines")
            return
        with self.task("add a Java handler"):
            self.add_handler(JAVA.format(java=java))
            assert "Runtime Environment" in self.result_of("java")

    def reload_a_bad_file(self) -> None:
        machine = self.nodes["n1"]
        with self.task("make and mend a typo"), self.without_restart():
            self.append(machine, INSTALLED, "typo\n")
            line = f"cluster.toml:{len(machine.path(INSTALLED).read_text().splitlines())}"
            assert not machine.succeeds("systemctl reload raftdeck@n1")
            until("the journal names the line", lambda: line in machine.output("journalctl -u raftdeck@n1"))
            assert not self.desk.succeeds(f"{self.program} reload")
            wait_for_warning(machine, line)
            until("status shows the bad file", lambda: "reload_failed" in self.problems())
            self.edit(machine, INSTALLED, "typo\n", "")
            self.run(machine, "systemctl reload raftdeck@n1")

    def schedule_backups(self) -> None:
        with self.task("schedule backups"):
            self.raftdeck("cert client backup --role operator")
            self.run(self.desk, f"cp {self.folder}/certs/client.backup.* {self.folder}/machines/n1/certs")
            self.deliver("n1")
            self.run(self.nodes["n1"], "systemctl enable --now raftdeck-backup.timer")
        self.run(self.nodes["n1"], "systemctl start raftdeck-backup")

    def renew_certificates(self) -> None:
        old = max(map(certificate_expiry, self.nodes.values()))
        with self.task("renew certificates"), self.without_restart():
            self.raftdeck("cert renew")
            for node in self.nodes:
                self.deliver(node)
            until("all nodes use the new ones", lambda: min(map(certificate_expiry, self.nodes.values())) > old)

    def start_a_worker(self) -> None:
        machine = self.nodes["n2"]
        with self.task("start a separate worker"):
            self.raftdeck("cert client worker --role worker")
            files = [f"{self.folder}/certs/{name}" for name in ("ca.crt", "client.worker.crt", "client.worker.key")]
            self.copy([self.file, *files], machine)
            for line in (
                "useradd --system --user-group raftdeck-worker",
                "install -D -m 644 -t /etc/raftdeck-worker cluster.toml",
                "install -D -m 600 -o raftdeck-worker -t /etc/raftdeck-worker/certs ca.crt client.worker.*",
                "systemctl enable --now raftdeck-worker",
            ):
                self.run(machine, line)
        with self.task("add a handler to the worker"):
            self.append(machine, "/etc/raftdeck-worker/cluster.toml", WHO.format(name="apart"))
            self.run(machine, "systemctl reload raftdeck-worker")
            until("the worker offers it", lambda: "apart" in str(self.look("workers")))
            assert self.result_of("apart") == "raftdeck-worker"

    def add_a_machine(self) -> None:
        with self.task("add a machine"):
            self.append(self.desk, self.file, FOURTH_NODE)
            self.start_on_new_machine("n4", "queue-4")
            self.raftdeck("add n4 --api queue-4:7101 --peer queue-4:7201")
        assert "queue-4:2379" in self.raftdeck("config show")

    def change_an_address(self) -> None:
        machine = self.nodes["n3"]
        with self.task("certify the new host name"):
            self.raftdeck("cert node n3 queue-9")
            self.deliver("n3")
        with self.task("change an address", 3):
            self.raftdeck("config address n3 --api queue-9:7101 --peer queue-9:7201 --etcd queue-9:2379")
            self.edit(machine, INSTALLED, "queue-3", "queue-9")
            machine.move("queue-9")
            self.run(machine, "systemctl restart raftdeck@n3")
            wait_until_ready(machine)
        # The other nodes must find this leader, although their files have its old address.
        self.make_leader("n3")
        self.wait_until_all_run_jobs()
        self.edit(self.desk, self.file, "queue-3", "queue-9")
        self.raftdeck("cert check")

    def replace_a_dead_machine(self) -> None:
        self.make_leader("n2")
        self.nodes["n2"].destroy()
        until("status shows the dead machine", self.problems)
        self.load.wait_for_more()
        with self.task("replace a dead machine"):
            self.edit(self.desk, self.file, 'name = "n2"\n', 'name = "n2"\njoins = true\n')
            self.start_on_new_machine("n2", "queue-2")
            wait_until_ready(self.nodes["n2"])

    def remove_a_machine(self) -> None:
        machine = self.nodes.pop("n4")
        with self.task("remove a machine"):
            self.raftdeck("remove n4")
            wait_for_warning(machine, "removed")
            self.run(machine, "apt purge --yes raftdeck")
            assert not machine.succeeds("systemctl is-active raftdeck@n4")
            self.edit(self.desk, self.file, r"(?s)\[\[nodes\]\]\nid = 4\n.*?joins = true\n", "")

    def restore(self) -> None:
        # These jobs are still waiting in the backup, so the new cluster must run them.
        self.raftdeck("pause load")
        self.expected_problems = {"paused"}
        self.load.wait_for_more()
        self.load.stop()
        backup = self.let_the_timer_fire()
        for machine in self.nodes.values():
            machine.destroy()
        with self.task("restore onto new machines", INSTALL_STEPS + 2):
            self.count(self.desk, f"scp queue-1:/var/lib/raftdeck-backup/{backup.name} .")
            self.desk.receive(backup, "")
            options = f"--from {backup.name} --clients {self.folder}/certs --output restored"
            self.deploy(["queue-5", "queue-6", "queue-7"], "new.deb", options)
            self.folder = "restored"
            self.raftdeck("release")
            self.load.start(self.program)
        self.raftdeck("resume load")
        self.expected_problems = set()
        assert "keep_finished_days = 30" in self.desk.path(self.file).read_text()
        self.raftdeck("--cert restored/certs/client.backup.crt backup after.backup")

    def let_the_timer_fire(self) -> Path:
        """Brings the night forward, and returns the backup that the timer takes."""
        machine = self.nodes["n1"]
        folder = machine.path("/var/lib/raftdeck-backup")
        earlier = set(folder.glob("*.backup"))
        soon = "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n"
        self.append(machine, "/etc/systemd/system/raftdeck-backup.timer.d/override.conf", soon)
        self.run(machine, "systemctl daemon-reload && systemctl restart raftdeck-backup.timer")
        return max(until("the timer takes a backup", lambda: set(folder.glob("*.backup")) - earlier))

    def run_as_another_user(self) -> None:
        with self.task("add a handler with its own user"):
            self.add_handler(WHO.format(name="guest") + 'user = "nobody"\n')
            until("status says that the nodes cannot run it", lambda: "handler_unavailable" in self.problems())
            for node, machine in self.nodes.items():
                self.append(
                    machine, f"/etc/systemd/system/raftdeck@{node}.service.d/override.conf", "[Service]\nUser=\n"
                )
                self.run(machine, f"systemctl daemon-reload && systemctl restart raftdeck@{node}")
                wait_until_ready(machine)
            assert self.result_of("guest") == "nobody"

    def live(self) -> None:
        for day in (
            self.install_the_release,
            self.upgrade,
            self.change_retention,
            self.add_programs,
            self.reload_a_bad_file,
            self.schedule_backups,
            self.renew_certificates,
            self.start_a_worker,
            self.add_a_machine,
            self.change_an_address,
            self.replace_a_dead_machine,
            self.remove_a_machine,
            self.restore,
            self.run_as_another_user,
            self.load.stop,
        ):
            day()
            self.wait_until_completed(list(self.load.acknowledged))
        print("\nsteps  task", *(f"{steps:5}  {name}" for name, steps in self.counts.items()), sep="\n")
        print(f"all {len(self.load.acknowledged)} jobs completed; {self.load.repeats} submits were repeated")

    def print_evidence(self) -> None:
        for host, machine in self.site.machines.items():
            print(f"\n-- journal of {host}")
            print(machine.call("journalctl -u 'raftdeck*' --lines 20").stdout)
        print(self.desk.call(f"{self.program} status 2>&1").stdout)


def main() -> int:
    system, folder, old, new = (Path(word).resolve() for word in sys.argv[1:])
    binds = [f"{old}:/mnt/old.deb", f"{new}:/mnt/new.deb", f"{host_program('node')}:/usr/local/bin/node"]
    binds += [str(path) for pattern in ("usr/lib/jvm", "etc/java-*") for path in Path("/").glob(pattern)]
    with Site(system, folder, binds) as site:
        month = Month(site)
        if not month.desk.succeeds("node --version"):
            print("it needs a Node.js that is one file, as that of nodejs.org is")
            return SKIPPED
        try:
            month.live()
        except Exception:
            month.print_evidence()
            raise
        finally:
            month.load.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())

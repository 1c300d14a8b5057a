"""What an administrator does and looks at. Each command, copy and edit is printed, and counted as a step."""

import json
import re
import shlex
from collections.abc import Sequence
from typing import Any

from machines import Machine, Site, until


class Administrator:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.desk = site.boot("desk")
        self.folder = "raftdeck-cluster"
        self.nodes: dict[str, Machine] = {}
        self.expected_problems: set[str] = set()
        self.steps = 0

    @property
    def file(self) -> str:
        return f"{self.folder}/cluster.toml"

    @property
    def program(self) -> str:
        return f"raftdeck --cluster {self.file}"

    def count(self, machine: Machine, step: str) -> None:
        self.steps += 1
        print(f"{machine.host}# {step}")

    def run(self, machine: Machine, line: str) -> str:
        self.count(machine, line)
        return machine.output(line)

    def raftdeck(self, words: str) -> str:
        output = self.run(self.desk, f"{self.program} {words}")
        print(output, end="")
        return output

    def edit(self, machine: Machine, file: str, pattern: str, replacement: str) -> None:
        self.count(machine, f"edit {file}")
        text, matches = re.subn(pattern, replacement, machine.path(file).read_text())
        assert matches, f"expected {pattern} in:\n{text}"
        machine.path(file).write_text(text)

    def append(self, machine: Machine, file: str, text: str) -> None:
        self.count(machine, f"edit {file}")
        machine.path(file).parent.mkdir(exist_ok=True)
        with machine.path(file).open("a") as opened:
            opened.write(text)

    def copy(self, sources: Sequence[str], machine: Machine, folder: str = "") -> None:
        self.count(self.desk, f"scp -rp {' '.join(sources)} {machine.host}:{folder}")
        for source in sources:
            machine.receive(self.desk.path(source), folder)

    def install(self, machine: Machine, package: str) -> None:
        self.run(machine, f"apt install --yes /mnt/{package}")

    def deliver(self, node: str, then: str = "") -> None:
        """Puts the folder of a node into /etc/raftdeck of its machine."""
        self.copy([f"{self.folder}/machines/{node}"], self.nodes[node])
        line = f"cp -r {node}/. /etc/raftdeck && chown -R raftdeck: /etc/raftdeck"
        self.run(self.nodes[node], f"{line} && {then}" if then else line)

    def deploy(self, hosts: Sequence[str], package: str, options: str) -> None:
        """Runs `init`, and then the lines that it prints, on new machines."""
        printed = self.run(self.desk, f"raftdeck init {' '.join(hosts)} {options}")
        print(printed)
        self.nodes = {f"n{number}": self.site.boot(host) for number, host in enumerate(hosts, start=1)}
        for machine in self.nodes.values():
            self.install(machine, package)
        for sources, host in re.findall(r"(?m)^ +scp -rp (.+) (\S+):$", printed):
            self.copy(shlex.split(sources), self.site.machines[host])
        for line, host in re.findall(r"(?m)^ +(.+systemctl.+?) +# on (\S+)$", printed):
            self.run(self.site.machines[host], line)

    def look(self, words: str) -> Any:
        """Returns the JSON of a command that changes nothing. It is empty if no node answers."""
        return json.loads(self.desk.call(f"{self.program} {words} --json").stdout or "{}")

    def problems(self) -> set[str]:
        # All machines share the processors and the disk of one host, which may be busy.
        return {problem["cause"] for problem in self.look("status").get("problems", [])} - {
            "slow_disk",
            "slow_commits",
            "slow_link",
        }

    def wait_until_healthy(self) -> None:
        def all_vote() -> bool:
            status = self.look("status")
            return bool(status.get("can_commit")) and status["quorum"]["up"] == len(self.nodes)

        until(
            "all nodes vote, and status shows no other problem",
            lambda: all_vote() and self.problems() <= self.expected_problems,
        )

    def result_of(self, handler: str) -> str:
        """Runs one job, which must complete at its first attempt."""
        submit = f"{self.program} submit {handler} --max-attempts 1 --wait --within 3m --json"
        return str(json.loads(self.desk.output(submit))["result"]).strip()

    def pids(self) -> list[str]:
        return [machine.output(f"systemctl show -P MainPID raftdeck@{node}") for node, machine in self.nodes.items()]

    def job_states(self) -> dict[int, str]:
        states: dict[int, str] = {}
        before = ""
        while page := json.loads(self.desk.output(f"{self.program} jobs --limit 200 {before} --json"))["jobs"]:
            states |= {job["id"]: job["state"] for job in page}
            before = f"--before {page[-1]['id']}"
        return states

    def wait_until_completed(self, ids: Sequence[int]) -> None:
        def are_completed() -> bool:
            states = self.job_states()
            assert "discarded" not in states.values(), self.look("jobs --state discarded")
            assert set(ids) <= states.keys(), f"lost jobs: {set(ids) - states.keys()}"
            return all(states.get(job) == "completed" for job in ids)

        assert len(set(ids)) == len(ids), f"two jobs got the same id: {ids}"
        until("each acknowledged job completes", are_completed)

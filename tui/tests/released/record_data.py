"""Stores clusters, backups and a recording with the programs of a release, and what that release answers about them.

    python3 tui/tests/released/record_data.py target/dist tui/tests/released/VERSION

For each cluster, `NAME.tar.gz` has its folder, a backup and a recording, and `NAME.json` the answers. They hold for
ten years: finished jobs are kept for a century, and the delayed job has the longest delay that there is.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

Json = Any

HANDLERS = "[handlers.later]\nexternal = true\n"

# Fields that describe the moment of the question, and not what is stored.
VOLATILE = {"applied", "handlers", "oldest_waiting_ms"}


class Cluster:
    def __init__(self, programs: Path, folder: Path) -> None:
        self.program, self.folder = programs / "raftdeck", folder

    def command(self, *words: str) -> list[str]:
        return [str(self.program), "--dir", str(self.folder), "--json", *words]

    def run(self, *words: str, may_fail: bool = False) -> Json:
        done = subprocess.run(self.command(*words), stdout=subprocess.PIPE, check=not may_fail)
        return json.loads(done.stdout.splitlines()[0])

    def submit(self, line: str) -> str:
        return str(self.run("submit", *line.split(), may_fail=line.startswith("fail"))["id"])

    def start(self, options: str) -> None:
        handlers = self.folder.with_name("handlers.toml")
        handlers.write_text(HANDLERS)
        self.run("up", "--bg", "--nodes", "3", "--handlers", str(handlers), *options.split())
        self.run("down")
        file = self.folder / "cluster.toml"
        file.write_text(re.sub(r"keep_finished_days = \d+", "keep_finished_days = 36500", file.read_text()))
        self.run("up", "--bg")

    def fill(self) -> list[str]:
        """Makes jobs of each state and option in several queues, and returns their ids."""
        payload = self.folder.with_name("payload")
        payload.write_bytes(bytes(range(256)) * 20)
        self.run("pause", "paused")
        self.run("limit", "mail", "--running", "5", "--rate", "100/1m", "--waiting", "1000")
        ids = [self.submit(f"echo done-{queue} --queue {queue} --wait") for queue in ["mail", "video", "reports"]]
        parent = self.submit("later parent --queue mail --priority 2 --timeout 1m --max-attempts 3 --batch b")
        cancelled = self.submit("later cancelled --queue video")
        self.run("cancel", cancelled)
        for node in ["n1", "n2"]:  # These have a part in their state database only, and n3 has all in its log.
            self.run("snapshot", node)
        ids += [parent, cancelled]
        for line in [
            f"echo --file {payload} --queue video --wait",
            "fail broken --max-attempts 1 --queue reports --wait",
            f"later child --queue reports --after {parent}",
            "later last --queue mail --after-batch b",
            "echo released --queue video --after-event opened",
            "later delayed --queue video --delay 3650d",
            "echo held --queue paused",
            "later suspended --queue mail --suspended",
            "later unique --queue reports --unique u --idempotency-key i",
            "later first --queue mail --key k --weight 3",
            "later second --queue mail --key k --needs gpu",
        ]:
            ids.append(self.submit(line))
        self.run("schedule", "add", "nightly", "echo", "x", "--cron", "0 6 * * mon", "--tz", "Europe/Berlin")
        self.run("schedule", "pause", "nightly")
        for key, value in [("config/a", "1"), ("config/b", "2"), ("config/a", "3"), ("gone", "4")]:
            self.run("keys", "put", key, value)
        self.run("keys", "delete", "gone")
        return ids

    def answers(self, questions: list[str]) -> dict[str, Json]:
        return {question: lasting(self.run(*question.split())) for question in questions}

    def kill(self) -> None:
        """Ends all nodes without a last write."""
        for node in self.run("status")["nodes"]:
            os.kill(node["pid"], signal.SIGKILL)
        self.run("down")

    def pack(self, archive: Path) -> None:
        def stored(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
            entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
            is_data = not re.search(r"/(certs|reserve|pid)$|\.log$", entry.name)
            return entry if is_data else None

        with tarfile.open(archive, "w:gz") as packed:
            for name in ["cluster", "backup", "recording"]:
                packed.add(self.folder.with_name(name), name, filter=stored)


def lasting(value: Json) -> Json:
    if isinstance(value, dict):
        return {name: lasting(field) for name, field in value.items() if name not in VOLATILE}
    return [lasting(item) for item in value] if isinstance(value, list) else value


def record(programs: Path, release: Path, name: str, options: str) -> None:
    with tempfile.TemporaryDirectory() as work:
        cluster = Cluster(programs, Path(work) / "cluster")
        try:
            cluster.start(options)
            recording = Path(work) / "recording"
            with subprocess.Popen(cluster.command("record", str(recording)), stdout=subprocess.DEVNULL) as recorder:
                time.sleep(0.5)
                ids = cluster.fill()
                cluster.run("transfer", "n2" if cluster.run("status")["leader"] == "n1" else "n1")
                time.sleep(0.5)
                recorder.send_signal(signal.SIGINT)
            questions = ["jobs", "queues", "limits", "schedule list", "keys get config/ --prefix"]
            if "--tls" in options:
                cluster.run("user", "set", "shop", "--role", "submitter", "--queue", "mail")
                cluster.run("token", "create", "shop", "--for", "3650d")
                questions.append("user list")
            answers = cluster.answers(questions + [f"job {job}" for job in ids])
            lines = ",\n".join(f"{json.dumps(question)}: {json.dumps(answer)}" for question, answer in answers.items())
            (release / f"{name}.json").write_text(f"{{\n{lines}\n}}\n")
            cluster.run("backup", str(Path(work) / "backup"))
            cluster.kill()
            cluster.pack(release / f"{name}.tar.gz")
        finally:
            cluster.run("down", may_fail=True)


def main() -> None:
    programs, release = map(Path, sys.argv[1:3])
    release.mkdir(exist_ok=True)
    record(programs, release, "one-group", "")
    record(programs, release, "four-groups", "--groups 4 --tls")


if __name__ == "__main__":
    main()

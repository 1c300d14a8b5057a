"""Stores clusters, backups and a recording with the programs of a release, and what that release answers about them.

docs/design/releases.md has the command. The interpreter must have the Python package of the release, with Celery.

For each cluster, `NAME.tar.gz` has its folder with the journals, a backup and a recording. `NAME.audit` has its audit
log, and `NAME.json` the other answers. They hold for ten years: finished jobs are kept for a century, and the delayed
job has the longest delay that there is.
"""

import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

from local_cluster import Cluster, until
from raftdeck import Client

Json = Any

HANDLERS = "[handlers.later]\nexternal = true\n"

# Fields that describe the moment of the question, and not what is stored.
VOLATILE = {"applied", "certificates", "handlers", "holdings", "memory_bytes", "oldest_waiting_ms"}

# With the smallest memory budget, so many jobs and keys stay on disk. `real/released_data.rs` reads each of them back.
BACKLOG_JOBS = 400
LONG_VALUES = 20

# The tables of the state databases that only a backlog fills.
BACKLOG_TABLES = ("payloads", "blocks", "key_values")


def backlog_payload(number: int) -> str:
    """Payloads of three sizes take turns: inside the record, in a row of their own, and compressed."""
    return f"{number:04} " * (10, 150, 8000)[number % 3]


def submit(cluster: Cluster, line: str) -> str:
    """Returns the id of the job, also of one that fails."""
    return str(json.loads(cluster.call("--json", "submit", *line.split()).stdout)["id"])


def start(cluster: Cluster, options: str) -> None:
    handlers = cluster.folder.with_name("handlers.toml")
    handlers.write_text(HANDLERS)
    cluster.up("--nodes", "3", "--handlers", handlers, *options.split())
    cluster.run("down")
    file = cluster.folder / "cluster.toml"
    text = re.sub(r"keep_finished_days = \d+", "keep_finished_days = 36500", file.read_text())
    # Waiting jobs leave memory when they take more than a quarter of `keep_bytes`.
    text = re.sub(r"(?m)^(# )?keep_bytes = \S+", "keep_bytes = 400000", text)
    file.write_text(text + "\n[memory]\nbudget_mb = 64\n")
    cluster.up()


def fill_backlog(cluster: Cluster) -> None:
    with Client(cluster.addresses(), **cluster.credentials()) as client:
        for first in range(0, BACKLOG_JOBS, 50):
            client.submit_bulk("later", list(map(backlog_payload, range(first, first + 50))), queue="backlog")
            time.sleep(0.3)  # Blocks are written with the change after the one that has evicted their jobs.
    for number in range(LONG_VALUES):
        cluster.run("keys", "put", f"long/{number:04}", backlog_payload(number))


def begin_celery_tasks(cluster: Cluster) -> None:
    command = [sys.executable, str(Path(__file__).with_name("stored_tasks.py")), "begin"]
    subprocess.run(command, env={**os.environ, "CELERY_BROKER_URL": cluster.celery_url()}, check=True)


def retry_by_running_a_schedule(cluster: Cluster) -> str:
    """Runs a schedule by hand while its last job waits for a retry, and returns the id of that job."""
    cluster.run(*"schedule add blocked fail x --cron @yearly --queue reports --max-attempts 2 --retry-delay 1h".split())
    cluster.run("schedule", "pause", "blocked")
    cluster.run("schedule", "run", "blocked")
    [job] = until(lambda: cluster.json("jobs", "--handler", "fail", "--state", "retryable")["jobs"])
    cluster.run("schedule", "run", "blocked")
    until(lambda: cluster.json("job", str(job["id"]))["state"] == "discarded")
    return str(job["id"])


def fill(cluster: Cluster) -> list[str]:
    """Makes jobs of each state and option in several queues, and returns their ids."""
    payload = cluster.folder.with_name("payload")
    payload.write_bytes(bytes(range(256)) * 20)
    cluster.run("pause", "paused")
    cluster.run("limit", "mail", "--running", "5", "--rate", "100/1m", "--waiting", "1000", "--max-wait", "2h")
    ids = [submit(cluster, f"echo done-{queue} --queue {queue} --wait") for queue in ["mail", "video", "reports"]]
    parent = submit(cluster, "later parent --queue mail --priority 2 --timeout 1m --max-attempts 3 --batch b")
    cancelled = submit(cluster, "later cancelled --queue video")
    cluster.run("cancel", cancelled)
    for node in ["n1", "n2"]:  # These have a part in their state database only, and n3 has all in its log.
        cluster.run("snapshot", node)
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
        ids.append(submit(cluster, line))
    cluster.run("schedule", "add", "nightly", "echo", "x", "--cron", "0 6 * * mon", "--tz", "Europe/Berlin")
    cluster.run("schedule", "pause", "nightly")
    for key, value in [("config/a", "1"), ("config/b", "2"), ("config/a", "3"), ("gone", "4")]:
        cluster.run("keys", "put", key, value)
    cluster.run("keys", "delete", "gone")
    cluster.run("limit", "mail", "--running", "6", "--merge")  # The rate keeps its count of starts.
    return [*ids, retry_by_running_a_schedule(cluster)]


def apply_settings(cluster: Cluster) -> None:
    """Applies a setting that the cluster file lacks, so that only the log has it."""
    file = cluster.folder / "applied.toml"
    file.write_text((cluster.folder / "cluster.toml").read_text() + "\n[jobs.queues.reports]\nkeep_finished = 777\n")
    cluster.run("config", "apply", file)
    file.unlink()


def fill_share(cluster: Cluster) -> str:
    """Adds a user with a share, and returns the id of its job."""
    cluster.run("user", "set", "data", "--role", "submitter,worker", "--queue", "etl", "--key-prefix", "data/")
    cluster.run("share", "set", "data", "--memory", "5MB", "--jobs", "1")
    cluster.run("cert", "client", "data", "--role", "submitter")
    return submit(cluster, f"later owned --queue etl --cert {cluster.folder}/certs/client.data.crt")


def kill(cluster: Cluster) -> None:
    """Ends all nodes without a last write."""
    for node in cluster.status()["nodes"]:
        os.kill(node["pid"], signal.SIGKILL)
    cluster.run("down")


def assert_backlog_is_on_disk(cluster: Cluster) -> None:
    """Looks at a copy, because SQLite would empty the write-ahead logs."""
    copy = shutil.copytree(cluster.folder / "n1", cluster.folder.with_name("copy"))
    rows: Counter[str] = Counter()
    for file in copy.glob("*state.db"):
        with closing(sqlite3.connect(file)) as state:
            for table in BACKLOG_TABLES:
                rows[table] += state.execute(f"select count(*) from {table}").fetchone()[0]
    print(dict(rows))
    assert all(rows[table] for table in BACKLOG_TABLES), "a table of the backlog is empty"


def pack(cluster: Cluster, archive: Path) -> None:
    def stored(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        is_data = not re.search(r"/(certs|reserve|pid)$|\.log$", entry.name)
        return entry if is_data else None

    with tarfile.open(archive, "w:gz") as packed:
        for name in ["cluster", "backup", "recording"]:
            packed.add(cluster.folder.with_name(name), name, filter=stored)


def lasting(value: Json) -> Json:
    if isinstance(value, dict):
        return {name: lasting(field) for name, field in value.items() if name not in VOLATILE}
    return [lasting(item) for item in value] if isinstance(value, list) else value


def record(programs: Path, release: Path, name: str, options: str) -> None:
    with tempfile.TemporaryDirectory() as work, Cluster(Path(work, "cluster"), programs) as cluster:
        start(cluster, options)
        apply_settings(cluster)
        fill_backlog(cluster)
        begin_celery_tasks(cluster)
        recorder_command = cluster.command("record", Path(work, "recording"))
        with subprocess.Popen(recorder_command, stdout=subprocess.DEVNULL) as recorder:
            try:
                time.sleep(0.5)
                ids = fill(cluster)
                cluster.run("transfer", "n2" if cluster.status()["leader"] == "n1" else "n1")
                time.sleep(0.5)
            finally:
                recorder.send_signal(signal.SIGINT)
        questions = ["jobs", "queues", "limits", "schedule list", "keys get config/ --prefix"]
        if "--tls" in options:
            cluster.run("user", "set", "shop", "--role", "submitter", "--queue", "mail")
            cluster.run("token", "create", "shop", "--for", "3650d")
            ids.append(fill_share(cluster))
            questions += ["user list", "share list"]
        questions += [f"job {job}" for job in ids]
        answers = {question: lasting(cluster.json(*question.split())) for question in questions}
        answers["config show"] = {"settings": cluster.json("config", "show")["settings"]}
        (release / f"{name}.audit").write_text(cluster.run("--json", "audit", "--lines", "1000"))
        lines = ",\n".join(f"{json.dumps(question)}: {json.dumps(answer)}" for question, answer in answers.items())
        (release / f"{name}.json").write_text(f"{{\n{lines}\n}}\n")
        cluster.run("backup", Path(work, "backup"))
        kill(cluster)
        assert_backlog_is_on_disk(cluster)
        pack(cluster, release / f"{name}.tar.gz")


def main() -> None:
    programs, release = map(Path, sys.argv[1:3])
    release.mkdir(exist_ok=True)
    record(programs, release, "one-group", "")
    record(programs, release, "four-groups", "--groups 4 --tls")


if __name__ == "__main__":
    main()

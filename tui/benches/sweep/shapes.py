"""Operations whose cost depends on the shape of the data. Each is timed in a small and a large shape, as a ratio."""

import base64
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from statistics import median

from bench_cluster import HANDLER, Cluster, Failure, encoded, seconds_of, started, until

EXPORTED_JOBS = 100_000
RESULTS = 300
RESULT_BYTES = 60_000
WATCHES = 50_000
CHILDREN = 1000
SNAPSHOT_MIB = 100

# The figures of one measurement, by their names.
Figures = dict[str, float]


def export(programs: Path) -> Figures:
    def list_all() -> None:
        before = ""
        while (page := json.loads(cluster.run(f"jobs --json --limit 1000 {before}")))["more"]:
            before = f"--before {page['next_before']}"

    with started(programs) as cluster:
        cluster.submit({"payload": os.urandom(100).hex()} for _ in range(EXPORTED_JOBS))
        listing = seconds_of(list_all)
        exporting = seconds_of(lambda: (cluster.folder / "all.jsonl").write_text(cluster.run("jobs --export")))
        importing = seconds_of(lambda: cluster.run("submit --import all.jsonl"))
    return {"listing, s": listing, "export, s": exporting, "import, s": importing, "ratio": exporting / listing}


def export_peak_mb(cluster: Cluster, count: int) -> float:
    """Returns the peak memory of exporting this many jobs with large results."""
    queue = f"results{count}"
    cluster.submit({"queue": queue} for _ in range(count))
    claim = {"worker": "sweep", "handlers": [HANDLER], "queues": [queue], "max_jobs": 100}
    while jobs := cluster.http("POST /v1/claims", claim)["jobs"]:
        for job in jobs:
            result = os.urandom(RESULT_BYTES // 2).hex()
            cluster.http(f"POST /v1/jobs/{job['id']}/ack", {"token": job["token"], "result": result})
    with subprocess.Popen([*cluster.command, "jobs", "--export", "--queue", queue], stdout=subprocess.DEVNULL) as run:
        _, status, usage = os.wait4(run.pid, 0)
    if status != 0:
        raise Failure("expected that the export succeeds")
    return usage.ru_maxrss / 1000


def results(programs: Path) -> Figures:
    with started(programs) as cluster:
        few, many = (export_peak_mb(cluster, count) for count in (RESULTS, 10 * RESULTS))
    return {f"exporting {RESULTS} large results, MB": few, "ten times as many, MB": many, "ratio": many / few}


def watches(programs: Path) -> Figures:
    def put_ms() -> float:
        put = {"key": encoded("other"), "value": encoded("x")}
        return 1000 * median(seconds_of(lambda: cluster.http("POST /v3/kv/put", put)) for _ in range(300))

    with started(programs) as cluster:
        cluster.let_lead("n1")
        alone = put_ms()
        cluster.watch_prefixes(WATCHES)
        beside = put_ms()
    return {"a put, ms": alone, f"beside {WATCHES:,} prefix watches, ms": beside, "ratio": beside / alone}


def unblock_seconds(cluster: Cluster, parent_count: int) -> float:
    """The parents are cancelled, since that ends all of them in one request."""
    parents = cluster.submit({"queue": f"parents{parent_count}"} for _ in range(parent_count))
    after = [{"job": parent, "if_failed": "run"} for parent in parents]
    queue = f"children{parent_count}"
    cluster.submit({"queue": queue, "after": after} for _ in range(CHILDREN))

    def unblock() -> None:
        cluster.http("POST /v1/jobs/cancel", {"query": f"queue:parents{parent_count}"})
        until("unblocked jobs", lambda: cluster.http(f"GET /v1/queues/{queue}")["available"] == CHILDREN)

    return seconds_of(unblock)


def parents(programs: Path) -> Figures:
    with started(programs) as cluster:
        few, many = (unblock_seconds(cluster, count) for count in (10, 100))
    return {"unblocking with 10 parents, s": few, "with 100, s": many, "ratio": many / few}


def retry_seconds(cluster: Cluster, length: int) -> float:
    """Returns the nodes' CPU time, because the rate limit of retries would hide the cost."""
    chain: list[int] = []
    for link in range(length):
        chain += cluster.submit([{"queue": f"chain{length}-{link}", "after": chain[-1:]}])
    cluster.run(f"cancel {chain[0]}")
    until("a cancelled chain", lambda: cluster.count("state:cancelled") == length)
    before = cluster.cpu_seconds()
    cluster.run("retry --state cancelled --yes")
    used = cluster.cpu_seconds() - before
    until("a retried chain", lambda: cluster.count("state:cancelled") == 0)
    return used


def chain(programs: Path) -> Figures:
    with started(programs, groups=16) as cluster:
        short, long = (retry_seconds(cluster, length) for length in (20, 60))
    return {"retrying a chain of 20, CPU s": short, "of 60, CPU s": long, "ratio": long / short}


def snapshot(programs: Path) -> Figures:
    """Times the growth of the incoming file, which leaves out the checks before and after the transfer."""
    with started(programs) as cluster:
        cluster.let_lead("n1")
        cluster.run("cut n3 --for 10m")
        cuts = json.loads(cluster.run("faults --json"))["faults"]
        payloads = (base64.b64encode(os.urandom(1 << 18)).decode() for _ in range(4 * SNAPSHOT_MIB))
        cluster.submit(({"payload_base64": payload} for payload in payloads), bulk_jobs=8)
        cluster.run("snapshot n1")
        cluster.run("link n1 n3 --delay 100ms --for 10m")
        cluster.run("heal " + " ".join(str(cut["id"]) for cut in cuts))
        incoming = cluster.folder / "cluster/n3/incoming.db"
        until("a snapshot", incoming.exists)
        seconds = seconds_of(lambda: until("the end of the snapshot", lambda: not incoming.exists()))
    return {"a snapshot over 100 ms each way, MiB/s": SNAPSHOT_MIB / seconds}


SHAPES: dict[str, Callable[[Path], Figures]] = {
    shape.__name__: shape for shape in (export, results, watches, parents, chain, snapshot)
}

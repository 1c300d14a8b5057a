"""Stores logs that exercise the rules of `apply`, with the programs of a release.

docs/design/releases.md has the command. The interpreter must have the Python package of the release. The nodes get
their clock from libfaketime, because `raftdeck clock` reaches only ten minutes. If the library is not installed, set
`FAKETIME_LIBRARY` to its path.

Each group's log becomes `rules-CLUSTER-GROUP.entries`, which `node/crates/replica/tests/replay` replays. All numbers in
that file are little-endian:

| bytes | content |
| -- | -- |
| 8 | the number of the group |
| 8 | the state hash that the node reported after the last entry |
| 4 + length | for each entry from index 1 on: the length of its command, or 0 if it has none, and the command |

The cases check their outcomes, so that none of them silently stops reaching its rule. When a release changes a rule,
change the case with it. The logs of earlier releases keep the old rule.
"""

import os
import sqlite3
import struct
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from local_cluster import Cluster, until
from raftdeck import Client, Refused, groups
from raftdeck import jobs_pb2 as wire
from raftdeck.options import JobOptions
from record_data import HANDLERS, kill
from typing_extensions import Unpack

# All times are in seconds, unless their name says otherwise.
MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR
CLOCK_TOLERANCE = 30
CLOCK_POLL_PAUSE = 0.4
RETENTION_TIMEOUT = 3 * MINUTE  # After a step forwards, retention waits a minute for a correction.
LEASE_MS = 600_000
OLDER_THAN_ANY_JOB_MS = 1000 * 365 * DAY

# The layout of `log.db`.
INDEX_BITS = 48
COMMAND_KIND = 2

RETENTION = """
[jobs.queues.brief]
keep_finished_days = 1

[jobs.queues.forgetful]
keep_failed_days = 30
"""


@contextmanager
def refusal() -> Iterator[None]:
    """Checks that the cluster refuses the call inside."""
    try:
        yield
    except Refused:
        return
    raise AssertionError("the call was not refused")


def submit(client: Client, handler: str = "later", payload: str = "x", **options: Unpack[JobOptions]) -> int:
    return client.submit(handler, payload, **options).id


def expect(client: Client, state: str, *jobs: int) -> None:
    """Waits until the jobs are in a state. The outcome of a parent in another group takes a moment to arrive."""
    wanted = wire.JobState.Value(f"JOB_STATE_{state.upper()}")
    until(lambda: all(client.get(job).state == wanted for job in jobs))


def claim(client: Client, queue: str, jobs_max: int = 1) -> list[wire.LeaseRef]:
    request = wire.ClaimRequest(worker="w", queues=[queue], handlers=["*"], max_jobs=jobs_max, lease_ms=LEASE_MS)
    return [wire.LeaseRef(job=job.id, token=job.token) for job in client.call(request).jobs]


def start(client: Client, job: int) -> wire.LeaseRef:
    """Claims a job, which must be the next one of its queue."""
    expect(client, "available", job)
    [lease] = claim(client, client.get(job).queue)
    assert lease.job == job, f"expected to claim job {job}, got {lease.job}"
    return lease


def ack(client: Client, lease: wire.LeaseRef, result: str = "done", lacks_result: bool = False) -> None:
    outcome = wire.Ack(lease=lease, result=result.encode(), lacks_result=lacks_result)
    [settled] = client.call(wire.AckRequest(acks=[outcome])).settled
    assert not settled.refused, settled


def complete(client: Client, job: int) -> int:
    ack(client, start(client, job), f"result of {job}")
    return job


def fail(client: Client, job: int, is_final: bool = True) -> int:
    failure = wire.Failure(lease=start(client, job), error="broken", non_retryable=is_final)
    [settled] = client.call(wire.FailRequest(failures=[failure])).settled
    assert not settled.refused, settled
    return job


def retry(client: Client, job: int, force: bool = False, dependents: bool = False) -> int:
    reply = client.retry(job, force=force, dependents=dependents)
    assert not reply.refused, reply
    return job


def retry_in_vain(client: Client, job: int) -> None:
    assert client.retry(job).refused, f"job {job} was retried"


def is_deleted(client: Client, job: int) -> bool:
    try:
        client.get(job)
    except Refused:
        return True
    return False


def delete(client: Client, job: int) -> None:
    client.delete(job)
    until(lambda: is_deleted(client, job))


class Clock:
    """The wall clock of the nodes."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.offset = 0
        self.steps = 0
        self._write()

    def wrapper(self) -> list[str]:
        """Returns the words that start a program with this clock."""
        installed = Path("/usr/lib").glob("**/faketime/libfaketimeMT.so.1")
        library = os.environ.get("FAKETIME_LIBRARY") or next(installed, None)
        assert library, "expected libfaketime: install it, or set FAKETIME_LIBRARY to the path of libfaketimeMT.so.1"
        settings = [f"FAKETIME_TIMESTAMP_FILE={self.file}", "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"]
        return ["env", f"LD_PRELOAD={library}", *settings]

    def now(self) -> datetime:
        return datetime.now(UTC) + timedelta(seconds=self.offset)

    def set(self, client: Client, offset: int) -> None:
        """Sets the clock so far ahead of the real time, and waits until the log time of each group has followed."""
        self.offset = offset
        self.steps += 1
        self._write()
        until(lambda: self._is_followed(client))

    def _write(self) -> None:
        draft = self.file.with_suffix(".new")
        draft.write_text(f"+{self.offset}\n")
        draft.replace(self.file)

    def _is_followed(self, client: Client) -> bool:
        time.sleep(CLOCK_POLL_PAUSE)  # Each question adds an entry to the log.
        times = [log_time(client, queue) for queue in queue_of_each_group(client.group_count())]
        return all(abs(seconds - self.now().timestamp()) < CLOCK_TOLERANCE for seconds in times)


def queue_of_each_group(group_count: int) -> list[str]:
    names = [f"probe-{number}" for number in range(100)]
    return list({min(groups.of_queues([name], group_count)): name for name in names}.values())


def log_time(client: Client, queue: str) -> float:
    """Reads the log time of a queue's group from the reply to a purge that deletes nothing."""
    reply: wire.PurgeReply = client.call(wire.PurgeRequest(queue=queue, older_than_ms=OLDER_THAN_ANY_JOB_MS))
    return (reply.before_ms + OLDER_THAN_ANY_JOB_MS) / 1000


def share_unique_keys(client: Client) -> None:
    """A key belongs to a queue, whatever the handler."""
    holder = submit(client, queue="unique", unique="k")
    assert submit(client, queue="unique", unique="k") == holder
    assert submit(client, "other", queue="unique", unique="k") == holder
    assert submit(client, queue="unique-elsewhere", unique="k") != holder
    with refusal():
        submit(client, "other", queue="unique", unique={"key": "k", "if_exists": "reject"})
    complete(client, holder)
    assert complete(client, submit(client, "other", queue="unique", unique="k")) != holder

    handlers = ["later", "other"]
    jobs = [wire.NewJob(handler=handler, queue="unique-bulk", unique=wire.Unique(key="k")) for handler in handlers]
    first, second = client.call(wire.SubmitBulkRequest(jobs=jobs)).jobs
    assert first.id == second.id

    for_an_hour = {"key": "period", "period": HOUR}
    holder = complete(client, submit(client, queue="unique", unique=for_an_hour))
    assert submit(client, "other", queue="unique", unique=for_an_hour) == holder

    until_started = {"key": "start", "until": "started"}
    lease = start(client, submit(client, queue="unique", unique=until_started))
    assert submit(client, queue="unique", unique=until_started) != lease.job
    ack(client, lease)


def cancel_holders_of_keys(client: Client) -> None:
    """A running job keeps its key until it stops, and a period outlasts the cancellation of its job."""
    waiting = submit(client, queue="holders", unique="k")
    client.cancel(waiting)
    running = start(client, submit(client, queue="holders", unique="k")).job
    client.cancel(running)
    assert submit(client, queue="holders", unique="k") == running
    retry_in_vain(client, waiting)
    client.terminate(running)
    assert submit(client, "other", queue="holders", unique="k") != running
    retry_in_vain(client, waiting)
    retry(client, waiting, force=True)

    for_an_hour = {"key": "period", "period": HOUR}
    cancelled = submit(client, queue="holders", unique=for_an_hour)
    client.cancel(cancelled)
    assert submit(client, queue="holders", unique=for_an_hour) == cancelled


def replace_unique_jobs(client: Client) -> None:
    """A replacement changes the handler and the payload, but not the dependencies, the ordering key or the batch."""
    first, second = submit(client, queue="replace-parents"), submit(client, queue="replace-parents")
    differences: list[JobOptions] = [{"after": second}, {"events": "never"}, {"key": "b"}, {"batch": "b"}, {}]
    for policy in ["replace", "debounce"]:
        unique = {"key": policy, "if_exists": policy}
        original: JobOptions = {"queue": "replace", "unique": unique, "after": first, "key": "a", "batch": "a"}
        holder = submit(client, **original)
        for difference in differences:
            options: JobOptions = {**original, **difference, "delay": HOUR, "expires": DAY}
            assert submit(client, "later", "new", **options) == holder
        assert submit(client, "other", "newest", **original) == holder
        assert submit(client, "other", "plain", queue="replace", unique=unique, run_at=datetime.now(UTC)) == holder
    complete(client, first)

    unique = {"key": "started", "if_exists": "replace"}
    lease = start(client, submit(client, queue="replace-started", unique=unique))
    with refusal():
        submit(client, queue="replace-started", unique=unique)
    ack(client, lease)


def end_jobs_badly(client: Client, queue: str) -> list[int]:
    """Returns a job that has failed, one that has expired, one cancelled by hand, and one cancelled by its parent."""
    failed = submit(client, queue=queue, max_attempts=1)
    child = submit(client, queue=queue, after=failed)
    fail(client, failed, is_final=False)
    expired = submit(client, queue=queue, suspended=True, expires_ms=100)
    cancelled = submit(client, queue=queue, delay=DAY)
    client.cancel(cancelled)
    expect(client, "discarded", failed, expired)
    expect(client, "cancelled", cancelled, child)
    return [failed, expired, cancelled, child]


def retry_single_jobs(client: Client) -> None:
    failed, expired, cancelled, child = end_jobs_badly(client, "retry")
    retry_in_vain(client, child)
    fail(client, retry(client, failed), is_final=False)
    expect(client, "discarded", failed)
    complete(client, retry(client, expired))
    complete(client, retry(client, cancelled))
    complete(client, retry(client, child, force=True))
    complete(client, retry(client, failed))

    backing_off = fail(client, submit(client, queue="retry"), is_final=False)
    complete(client, retry(client, backing_off))
    complete(client, retry(client, submit(client, queue="retry", delay=DAY)))
    parent = submit(client, queue="retry-parents")
    complete(client, retry(client, submit(client, queue="retry", after=parent)))


def retry_in_bulk(client: Client) -> None:
    """A bulk retry includes the jobs that have expired."""
    end_jobs_badly(client, "bulk")
    assert client.retry_all("queue:bulk state:discarded").done == 2
    assert client.retry_all("queue:bulk state:cancelled").done == 2
    assert client.cancel_all("queue:bulk").done > 0
    assert client.retry_all("queue:bulk state:cancelled", force=True).done == 4

    *_, child = end_jobs_badly(client, "bulk-dependents")
    client.retry_all("queue:bulk-dependents state:discarded", dependents=True)
    expect(client, "blocked", child)

    end_jobs_badly(client, "bulk-purge")
    assert client.purge_all("queue:bulk-purge state:failed").done > 0
    client.purge(queue="bulk-purge")


def pass_results(client: Client, parents: str, children: str) -> None:
    """Children get the results that there are, and also start without one."""
    parent = submit(client, queue=parents)
    early = submit(client, queue=children, after=parent)
    only = submit(client, queue=children, after={"job": parent, "if_failed": "only"})
    complete(client, parent)
    complete(client, early)
    expect(client, "cancelled", only)
    late = fail(client, submit(client, queue=children, after=parent))
    fail(client, retry(client, late))
    delete(client, parent)
    complete(client, retry(client, late))
    complete(client, submit(client, queue=children, after={"job": parent, "if_failed": "run"}))

    silent = submit(client, queue=parents)
    early = submit(client, queue=children, after=silent)
    ack(client, start(client, silent), "the result is too long", lacks_result=True)
    complete(client, retry(client, fail(client, early)))
    complete(client, submit(client, queue=children, after=silent))


def fail_parents(client: Client, parents: str, children: str) -> None:
    parent = submit(client, queue=parents, priority=0)  # After its retry, it must come before its children.
    policies = ["cancel", "run", "only"]
    plain, anyway, only = [submit(client, queue=children, after={"job": parent, "if_failed": it}) for it in policies]
    grandchild = submit(client, queue=parents, after=plain)
    fail(client, parent)
    late = submit(client, queue=children, after=parent)
    expect(client, "cancelled", plain, grandchild, late)
    expect(client, "available", anyway, only)
    complete(client, anyway)
    # `only` saw the failure, so it gets no result, although the cluster now keeps one for the others.
    complete(client, retry(client, parent, dependents=True))
    expect(client, "available", plain, late)
    leases = claim(client, children, jobs_max=3)
    assert {lease.job for lease in leases} == {only, plain, late}
    for lease in leases:
        ack(client, lease)
    complete(client, grandchild)

    deleted = submit(client, queue=parents)
    orphan = submit(client, queue=children, after=deleted)
    fail(client, deleted)
    expect(client, "cancelled", orphan)
    delete(client, deleted)
    client.retry(orphan)  # Only the parent's own group still remembers how it ended.
    complete(client, retry(client, orphan, force=True))

    outrunning = start(client, submit(client, queue=parents))
    child = submit(client, queue=children, after=outrunning.job)
    client.cancel(outrunning.job)
    ack(client, outrunning)
    expect(client, "cancelled", child)
    complete(client, retry(client, child))


def reuse_batches(client: Client) -> None:
    """A batch remembers a failure until that job is retried, even when its name is used again."""
    after_batch = {"batch": "daily"}
    good, bad = [job.id for job in client.submit_bulk("later", ["1", "2"], queue="batches", batch="daily")]
    monday = submit(client, queue="batches", after=after_batch)
    alarm = submit(client, queue="batches", after={**after_batch, "if_failed": "only"})
    complete(client, good)
    fail(client, bad)
    expect(client, "cancelled", monday)
    complete(client, alarm)
    retry_in_vain(client, monday)

    good = submit(client, queue="batches", batch="daily")
    tuesday = submit(client, queue="batches", after=after_batch)
    complete(client, good)
    expect(client, "cancelled", tuesday, submit(client, queue="batches", after=after_batch))
    complete(client, submit(client, queue="batches", after={**after_batch, "if_failed": "run"}))

    complete(client, retry(client, bad))
    complete(client, retry(client, monday))
    good = submit(client, queue="batches", batch="daily")
    wednesday = submit(client, queue="batches", after=after_batch)
    complete(client, good)
    complete(client, wednesday)
    with refusal():
        submit(client, queue="batches", after={"batch": "unknown"})

    purged = submit(client, queue="batches", batch="purged")
    client.cancel(purged)
    delete(client, purged)
    complete(client, submit(client, queue="batches", batch="purged"))
    expect(client, "cancelled", submit(client, queue="batches", after={"batch": "purged"}))


def change_limits(cluster: Cluster, client: Client) -> None:
    """New limits replace all old ones, and a new rate counts the starts of the old one."""
    client.submit_bulk("later", ["x"] * 12, queue="limited")
    client.set_limits("limited", running=2, rate=(3, HOUR), waiting=100)
    assert len(claim(client, "limited", jobs_max=12)) == 2
    cluster.run("limit", "limited", "--merge", "--running", "10")
    assert len(claim(client, "limited", jobs_max=12)) == 1
    cluster.run("limit", "limited", "--merge", "--rate", "5/2h")
    assert len(claim(client, "limited", jobs_max=12)) == 2
    cluster.run("limit", "limited", "--yes", "--running", "6")
    assert len(claim(client, "limited", jobs_max=12)) == 1
    cluster.run("limit", "limited", "--yes", "--none")
    assert len(claim(client, "limited", jobs_max=12)) == 6

    client.set_limits("keyed", running_per_key=2, rate_per_key=(1, HOUR))
    for key, weight in [("a", 1), ("b", 3)]:
        client.submit_bulk("later", ["x"] * 3, queue="keyed", key=key, weight=weight)
    assert len(claim(client, "keyed", jobs_max=6)) == 2
    cluster.run("limit", "keyed", "--merge", "--rate-per-key", "2/30m")
    until(lambda: claim(client, "keyed", jobs_max=6))


def fill_queue(cluster: Cluster, client: Client) -> None:
    """Jobs in every state before the start count as waiting. A retry may exceed the limit."""
    failed = fail(client, submit(client, queue="full"))
    fail(client, submit(client, queue="full"), is_final=False)
    client.set_limits("full", waiting=5)
    submit(client, queue="full", delay=DAY)
    submit(client, queue="full", suspended=True)
    submit(client, queue="full", events="never")
    # The leader lets a bulk into the log while there is room for one job, so here `apply` refuses it.
    with refusal():
        client.submit_bulk("later", ["x"] * 2, queue="full")
    submit(client, queue="full")
    assert cluster.call("submit", "later", "x", "--queue", "full", "--node", "n1").returncode != 0
    retry(client, failed)


def use_shares(cluster: Cluster, client: Client) -> None:
    """The share has no room for a parent's longest result, nor for the keys at their price before format 9."""
    cluster.run("user", "set", "data", "--role", "submitter", "--queue", "etl")
    cluster.run("share", "set", "data", "--memory", "30kB", "--jobs", "200")
    cluster.run("cert", "client", "data", "--role", "submitter")
    certs = cluster.folder / "certs"
    files = {"ca": certs / "ca.crt", "cert": certs / "client.data.crt", "key": certs / "client.data.key"}
    with Client(cluster.addresses(), ca=files["ca"], cert=files["cert"], key=files["key"]) as user:
        jobs = [wire.NewJob(handler="later", queue="etl", idempotency_key=f"key-{number}") for number in range(100)]
        for half in [jobs[:50], jobs[50:]]:
            user.call(wire.SubmitBulkRequest(jobs=half))
            client.cancel_all("queue:etl")
        parent = submit(user, queue="etl")
        child = submit(user, queue="etl", after=parent)
        complete(client, parent)
        complete(client, child)
        # This user may not read the parent, so the child only waits for it.
        hidden = submit(client, queue="secret")
        child = submit(user, queue="etl", after=hidden)
        complete(client, hidden)
        complete(client, child)
    cluster.run("share", "free", "data")
    cluster.run("share", "remove", "data")


def remove_users(cluster: Cluster) -> None:
    cluster.run("cert", "client", "robot", "--role", "worker")
    for name in ["gone", "back"]:
        cluster.run("user", "set", name, "--role", "viewer")
        cluster.run("user", "remove", name)
    cluster.run("user", "set", "back", "--role", "viewer", "--yes")
    cluster.run("user", "disable", "back")


def begin_waits(client: Client, clock: Clock) -> None:
    """Begins each kind of wait that a step of the clock may move."""
    queue = f"clock-{clock.steps}"
    fail(client, submit(client, queue=queue, retry_delay=2 * HOUR), is_final=False)
    submit(client, queue=queue, delay=2 * HOUR)
    submit(client, queue=queue, run_at=clock.now() + timedelta(hours=2))
    submit(client, queue=queue, suspended=True, expires=7 * HOUR)
    submit(client, queue="clock-keys", unique={"key": "period", "period": HOUR})
    submit(client, queue="clock-keys", unique={"key": "debounce", "if_exists": "debounce"}, delay=DAY)
    submit(client, queue="clock-rate")
    claim(client, "clock-rate")


def step_clocks(client: Client, clock: Clock) -> None:
    client.set_limits("clock-rate", rate=(1, HOUR))
    client.set_schedule("often", "@every 1m", "later", queue="often", overlap="allow")
    client.set_schedule("single", "@every 2m", "later", queue="single", catch_up="none")
    client.set_schedule(
        "hourly", "@hourly", "later", queue="hourly", overlap="allow", catch_up="all", catch_up_within=DAY
    )

    def step(offset: int) -> None:
        clock.set(client, offset)
        begin_waits(client, clock)

    def hourly_times() -> list[int]:
        return [job.scheduled_at_ms for job in client.jobs(queue="hourly")]

    begin_waits(client, clock)
    # A small error is corrected, and made again.
    for offset in [5 * MINUTE, 0, 5 * MINUTE, 0]:
        step(offset)
    # After the correction of a large error, a time that ran too early runs again.
    step(5 * HOUR)
    until(lambda: len(hourly_times()) >= 5)
    step(0)
    step(2 * HOUR)
    until(lambda: len(hourly_times()) > len(set(hourly_times())))
    # A second jump is longer than the corrected one, and so counts as its reversal.
    step(10 * HOUR)
    # The step back is itself the error.
    step(6 * HOUR)
    step(10 * HOUR)
    for name in ["often", "single", "hourly"]:
        client.remove_schedule(name)


def outlast_retention(cluster: Cluster, client: Client, clock: Clock) -> None:
    """Retention keeps failed jobs, and deletes their completed parents."""
    file = cluster.folder / "applied.toml"
    file.write_text((cluster.folder / "cluster.toml").read_text() + RETENTION)
    cluster.run("config", "apply", file, "--yes")
    parent = complete(client, submit(client, queue="brief"))
    child = fail(client, submit(client, queue="brief", after=parent))
    failed, _, cancelled, dependent = end_jobs_badly(client, "brief")
    forgotten, *_ = end_jobs_badly(client, "forgetful")
    # A job that is written together with a step counts as finished after it. A backup waits for that write.
    cluster.run("backup", cluster.folder.with_name("backup"))
    clock.set(client, 40 * DAY)
    until(lambda: all(is_deleted(client, job) for job in [parent, cancelled, forgotten]), RETENTION_TIMEOUT)
    complete(client, retry(client, child))
    complete(client, retry(client, failed, dependents=True))
    complete(client, dependent)


def exercise(cluster: Cluster, client: Client, clock: Clock) -> None:
    share_unique_keys(client)
    cancel_holders_of_keys(client)
    replace_unique_jobs(client)
    retry_single_jobs(client)
    retry_in_bulk(client)
    # With four groups, the second pair of queues is in different groups.
    for parents, children in [("family", "family"), ("parents", "children")]:
        pass_results(client, parents, children)
        fail_parents(client, parents, children)
    reuse_batches(client)
    change_limits(cluster, client)
    fill_queue(cluster, client)
    use_shares(cluster, client)
    remove_users(cluster)
    step_clocks(client, clock)
    outlast_retention(cluster, client, clock)


def read_commands(log: Path, group: int, last: int) -> list[bytes]:
    """Returns the commands of a group's entries from 1 to `last`."""
    with closing(sqlite3.connect(log)) as database:
        columns = [column[1] for column in database.execute("pragma table_info(entries)")]
        place = "place" if "place" in columns else "key"
        query = f"select kind, payload from entries where {place} between ? and ? order by {place}"
        first = group << INDEX_BITS
        rows = database.execute(query, (first + 1, first + last)).fetchall()
    assert len(rows) == last, f"expected {last} entries of group {group}, found {len(rows)}"
    return [payload if kind == COMMAND_KIND else b"" for kind, payload in rows]


def record(programs: Path, release: Path, name: str, group_count: int) -> None:
    with tempfile.TemporaryDirectory() as work, Cluster(Path(work, "cluster"), programs) as cluster:
        clock = Clock(Path(work, "clock"))
        cluster.wrapper = clock.wrapper()
        handlers = Path(work, "handlers.toml")
        handlers.write_text(HANDLERS + HANDLERS.replace("later", "other"))
        cluster.up("--nodes", "1", "--groups", str(group_count), "--tls", "--handlers", handlers)
        admin = cluster.credentials()
        with Client(cluster.addresses(), ca=admin["ca"], cert=admin["cert"], key=admin["key"]) as client:
            exercise(cluster, client, clock)
        numbers = range(1, group_count + 1)
        reports = {group: cluster.json("status", "--group", str(group))["nodes"][0] for group in numbers}
        kill(cluster)
        for group, report in reports.items():
            commands = read_commands(cluster.folder / "n1/log.db", group, report["applied"])
            stored = struct.pack("<QQ", group, int(report["state_hash"], 16))
            stored += b"".join(struct.pack("<I", len(command)) + command for command in commands)
            assert work.encode() not in stored, "the log names a folder of this machine"
            (release / f"rules-{name}-{group}.entries").write_bytes(stored)
            print(f"{name}, group {group}: {len(commands)} entries, {len(stored)} bytes")


def main() -> None:
    programs, release = map(Path, sys.argv[1:3])
    release.mkdir(exist_ok=True)
    record(programs, release, "one-group", 1)
    record(programs, release, "four-groups", 4)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Puts a mixed load on five real nodes under kills and cuts, then checks the accounts and the limits. See docs/design/testing.md."""

import argparse
import asyncio
import itertools
import json
import math
import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from api import Failed, jobs
from cluster import Cluster
from faults import Faults
from history import History, Message, Problem, now
from record import read_jobs, read_replicas, until
from run import counts

NODES, WORKERS = 5, 12
BURST, BURST_EVERY = 8, 2.4  # jobs and seconds, in each queue: bursts reach the limits with a light load
RUNNING, RUNNING_PER_KEY, RATE, RATE_PER_KEY, PERIOD_MS = 3, 2, 6, 4, 1000
LEASE_MS, SNOOZE_MS = 2000, 300
PARKED_MS = 86_400_000  # the delay of the jobs that are to be live at the end

QUEUES = ["delay", "running", "keys", "order", "rate", "unique", "after", "batch", "expiry"]
LIMITS: dict[str, Message] = {
    "running": {"running": RUNNING},
    "keys": {"running_per_key": RUNNING_PER_KEY},
    "rate": {
        "rate": {"jobs": RATE, "period_ms": PERIOD_MS},
        "rate_per_key": {"jobs": RATE_PER_KEY, "period_ms": PERIOD_MS},
        "running_per_key": BURST,
    },
    "expiry": {"running": 1},
}

STATES = [name.removeprefix("JOB_STATE_").lower() for name in jobs.JobState.keys()[1:]]
FINISHED = ("completed", "cancelled", "discarded")
ENDS_OF_RUNS = (*FINISHED, "failed", "lease_expired", "timed_out", "released", "snoozed")
UNDECIDED = ("UNAVAILABLE", "UNKNOWN", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL")

Span = tuple[float, float]  # without its end


@dataclass
class Accounts:
    """What the clients were told, and what the cluster has at the end."""

    history: History = field(default_factory=History)
    submits: list[tuple[int, Message]] = field(default_factory=list)  # each that made a job, with the job's id
    duplicates: int = 0  # submits that got the job that had their unique key
    resolved: int = 0  # calls to submit with an attempt that got no answer
    acks: list[int] = field(default_factory=list)
    cancels: set[int] = field(default_factory=set)  # jobs that were cancelled at once
    times: range = range(0)  # at which the schedule is to fire
    fires: set[tuple[int, int]] = field(default_factory=set)  # time and job
    counted: dict[str, Counter[tuple[str, str]]] = field(default_factory=dict)  # by node, then by queue and state


class Session:
    """Repeats each call until it has the reply or a refusal, so that no outcome stays unknown."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.id = self.seq = 0
        self.was_unknown = False  # the outcome of the last call, for a time

    async def call(self, request: Any) -> Any:
        self.id = self.id or (await self.cluster.read(jobs.OpenSessionRequest())).session
        self.seq += 1
        self.was_unknown = False
        request.session.id, request.session.seq = self.id, self.seq
        while True:
            for node in sorted(self.cluster.nodes.values(), key=lambda node: node is not self.cluster.leader):
                try:
                    reply = await node.api.call(request, within=2)
                except Failed as failed:
                    if failed.session or failed.code not in (*UNDECIDED, "FAILED_PRECONDITION", "ABORTED"):
                        raise
                    self.was_unknown |= failed.code in UNDECIDED and "failed to connect" not in failed.text
                else:
                    self.cluster.leader = node
                    return reply
            await asyncio.sleep(0.2)


class Load:
    """The clients, the workers and the faults of a run."""

    def __init__(self, cluster: Cluster, accounts: Accounts, seed: int, seconds: int) -> None:
        self.cluster, self.accounts, self.random = cluster, accounts, Random(seed)
        self.faults = Faults(cluster, accounts.history, seed)
        self.numbers = itertools.count()
        self.end = now() + seconds
        self.stopping = False
        first_ms = (int(time.time()) + 3) * 1000
        accounts.times = range(first_ms, first_ms + seconds * 1000, 1000)

    async def prepare(self) -> None:
        session, times = Session(self.cluster), self.accounts.times
        schedule = jobs.Schedule(name="tick", cron="* * * * * *", overlap="allow", catch_up="all")
        schedule.start_ms, schedule.end_ms = times[0] - 500, times[-1] + 500
        schedule.job.CopyFrom(jobs.NewJob(**self.job("cron")))
        await session.call(jobs.SetScheduleRequest(schedule=schedule))
        for queue, limits in LIMITS.items():
            await session.call(jobs.SetLimitsRequest(limits={"queue": queue, **limits}))

    def job(self, queue: str, **fields: Any) -> Message:
        payload = b"%d" % next(self.numbers)
        return dict(handler="work", queue=queue, payload=payload, max_attempts=3, retry_delay_ms=100, **fields)

    def burst(self, queue: str) -> list[Message]:
        random, batch = self.random, f"b{next(self.numbers)}"

        def fields() -> Message:
            match queue:
                case "delay":
                    return {"delay_ms": PARKED_MS if random.random() < 0.2 else random.randint(100, 3000)}
                case "keys" | "order" | "rate":
                    return {"key": random.choice("aab")}
                case "unique":
                    return {"unique": {"key": random.choice("abcdefgh")}, "delay_ms": random.randint(0, 2000)}
                case "after":
                    parents = [id for id, job in self.accounts.submits[-16:] if job.get("delay_ms") != PARKED_MS]
                    chosen = random.sample(parents, min(2, len(parents)))
                    return {"after": [{"job": id, "if_failed": random.choice(["cancel", "run"])} for id in chosen]}
                case "batch":
                    return {"batch": batch}
                case "expiry":
                    return {"expires_ms": random.randint(200, 1500)}
            return {}

        return [self.job(queue, **fields()) for _ in range(BURST)]

    async def submit(self, session: Session, new: list[Message]) -> None:
        try:
            reply = await session.call(jobs.SubmitBulkRequest(jobs=new))
        except Failed as failed:
            if failed.code == "OUT_OF_RANGE" and "after" in new[0]:
                return  # A dependency has failed already, so no job is made.
            raise
        self.accounts.resolved += session.was_unknown
        for job, submitted in zip(new, reply.jobs, strict=True):
            if submitted.duplicate and "unique" in job:
                self.accounts.duplicates += 1
            else:
                self.accounts.submits.append((submitted.id, job))

    async def produce(self, queue: str) -> None:
        session = Session(self.cluster)
        await asyncio.sleep(self.random.uniform(0, BURST_EVERY))
        while now() < self.end:
            burst = self.burst(queue)
            in_bulk = queue not in ("unique", "after") and self.random.random() < 0.5
            for new in [burst] if in_bulk else [[job] for job in burst]:
                await self.submit(session, new)
            if queue == "batch":
                after = {"batch": burst[0]["batch"], "if_failed": self.random.choice(["cancel", "run", "run"])}
                await self.submit(session, [self.job(queue, after=[after])])
            await asyncio.sleep(BURST_EVERY * self.random.uniform(0.4, 1.2))

    async def cancel(self) -> None:
        session = Session(self.cluster)
        while now() < self.end:
            await asyncio.sleep(0.4)
            if self.accounts.submits:
                id, _ = self.random.choice(self.accounts.submits[-16:])
                if (await session.call(jobs.CancelRequest(id=id))).state == jobs.JOB_STATE_CANCELLED:
                    self.accounts.cancels.add(id)

    async def work(self, name: str) -> None:
        session = Session(self.cluster)
        claim = jobs.ClaimRequest(worker=name, handlers=["work"], max_jobs=3, lease_ms=LEASE_MS, wait_ms=1000)
        while not self.stopping:
            claimed = (await session.call(claim)).jobs
            await asyncio.sleep(self.random.uniform(0.02, 0.15))
            for job in claimed:
                await self.settle(session, jobs.LeaseRef(job=job.id, token=job.token))

    async def settle(self, session: Session, lease: Any) -> None:
        match self.random.choices(["ack", "fail", "snooze", "let the lease expire"], [86, 8, 5, 1])[0]:
            case "ack":
                if not (await session.call(jobs.AckRequest(acks=[{"lease": lease}]))).settled[0].refused:
                    self.accounts.acks.append(lease.job)
            case "fail":
                failure = {"lease": lease, "error": "on purpose", "non_retryable": self.random.random() < 0.2}
                await session.call(jobs.FailRequest(failures=[failure]))
            case "snooze":
                await session.call(jobs.ReleaseRequest(leases=[lease], delay_ms=SNOOZE_MS))

    async def inject(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            kinds = itertools.cycle([self.faults.kill, self.faults.partition])
            while now() < self.end:
                tasks.create_task(next(kinds)())
                await asyncio.sleep(self.faults.random.uniform(1, 4))
        await self.faults.heal()

    async def read_fires(self) -> None:
        """Collects the times of the schedule until it has ended. The cluster keeps only the last 1000."""
        while True:
            (status,) = (await self.cluster.read(jobs.SchedulesRequest(name="tick"))).schedules
            self.accounts.fires |= {(fire.scheduled_at_ms, fire.job) for fire in status.history}
            if not status.HasField("next_ms"):
                return
            await asyncio.sleep(2)

    async def is_drained(self) -> bool:
        """Whether only the parked jobs are live."""
        parked = {id for id, job in self.accounts.submits if job.get("delay_ms") == PARKED_MS}
        statuses = await self.cluster.statuses()
        return bool(statuses) and all(status.live_jobs <= len(parked - self.accounts.cancels) for status in statuses)

    async def run(self) -> None:
        await self.prepare()
        async with asyncio.TaskGroup() as tasks:
            for number in range(WORKERS):
                tasks.create_task(self.work(f"w{number}"))
            await asyncio.gather(*map(self.produce, QUEUES), self.cancel(), self.inject(), self.read_fires())
            await until(self.cluster.is_whole, "all members are back")
            await until(self.is_drained, "all jobs that can run have ended")
            self.stopping = True


async def record(folder: Path, binaries: Path, seed: int, seconds: int) -> Accounts:
    accounts = Accounts()
    cluster = Cluster(folder, binaries, NODES, accounts.history)
    running = asyncio.create_task(cluster.keep_running())
    try:
        async with asyncio.timeout(2 * seconds + 300):
            await until(cluster.is_whole, "the cluster starts")
            await Load(cluster, accounts, seed, seconds).run()
            await until(lambda: read_replicas(cluster, accounts.history), "all nodes have the same log")
            for status in await cluster.statuses():
                cells = {(queue.name, state): n for queue in status.queues for state, n in zip(STATES, queue.counts)}
                accounts.counted[status.name] = Counter(cells)
            await read_jobs(cluster, accounts.history)
    except* (TimeoutError, Failed) as errors:
        accounts.history.add(Problem("run", repr(errors.exceptions[0])))
    finally:
        running.cancel()
        await cluster.close()
        cluster.record_panics()
    return accounts


def events(job: Message, *kinds: str) -> list[Message]:
    return [event for event in job["history"] if event["what"] in kinds]


def first_index(job: Message, *kinds: str) -> float:
    """The log index of the first such event; infinite if there is none."""
    return min((event["index"] for event in events(job, *kinds)), default=math.inf)


def runs(job: Message) -> list[Span]:
    """The log indexes at which a job was running."""
    pairs = itertools.pairwise([*events(job, "claimed", *ENDS_OF_RUNS), {"index": math.inf}])
    return [(start["index"], end["index"]) for start, end in pairs if start["what"] == "claimed"]


def periods(job: Message) -> list[Span]:
    """The times at which the starts of a job counted for a rate."""
    return [(claim["at_ms"], claim["at_ms"] + PERIOD_MS) for claim in events(job, "claimed")]


def lifetime(job: Message) -> list[Span]:
    return [(job["submit_index"], first_index(job, *FINISHED))]


def peak(spans: Iterable[Span]) -> tuple[int, float]:
    """The most spans that overlap, and where. Ends count first: one log entry can hold an ack and the next claim."""
    changes = sorted(change for start, end in spans for change in ((start, 1), (end, -1)))
    return max(zip(itertools.accumulate(step for _, step in changes), (at for at, _ in changes)), default=(0, 0))


class Check:
    """The rules. Each prints its figures, and is violated as well if the load has not put it to the test."""

    def __init__(self, accounts: Accounts) -> None:
        self.accounts = accounts
        self.jobs = {job["id"]: job for job in sorted(accounts.history.jobs, key=lambda job: job["id"])}
        self.requests: defaultdict[int, Message] = defaultdict(dict, accounts.submits)
        self.violations: list[Problem] = []

    def all(self) -> list[Problem]:
        self.balance()
        self.fires()
        self.limit("running", RUNNING, runs, self.groups("running", "queue"))
        self.limit("running per key", RUNNING_PER_KEY, runs, self.groups("keys", "key"))
        self.limit("rate", RATE, periods, self.groups("rate", "queue"))
        self.limit("rate per key", RATE_PER_KEY, periods, self.groups("rate", "key"))
        self.limit("jobs per unique key", 1, lifetime, self.groups("unique", "unique"))
        self.tested("unique", self.accounts.duplicates, "submits got the job that had their key")
        self.order()
        self.dependencies()
        self.delays()
        self.expiry()
        return self.violations

    def expect(self, rule: str, holds: bool, text: str) -> None:
        if not holds:
            self.violations.append(Problem(rule, text))

    def same(self, rule: str, expected: Iterable[Any], found: Iterable[Any]) -> None:
        left, right = Counter(expected), Counter(found)
        self.expect(rule, left == right, f"too few of {list(left - right)[:5]}, too many of {list(right - left)[:5]}")

    def tested(self, rule: str, cases: int, what: str) -> None:
        print(f"{rule}: {cases} {what}")
        self.expect(rule, cases > 0, f"not tested: no {what}")

    def groups(self, queue: str, by: str) -> dict[str, list[Message]]:
        """The jobs of a queue by a field of their submits, in the order of their submits."""
        groups = defaultdict(list)
        for id, job in self.jobs.items():
            if job["queue"] == queue:
                groups[str(self.requests[id].get(by))].append(job)
        return groups

    def ids(self, state: str) -> set[int]:
        return {id for id, job in self.jobs.items() if job["state"] == state}

    def balance(self) -> None:
        accounts, listed = self.accounts, self.accounts.history.jobs
        states = Counter(job["state"] for job in listed)
        finished = sum(states[state] for state in FINISHED)
        print(f"{len(accounts.submits)} submits + {len(accounts.times)} fires", end=" = ")
        print(f"{finished} finished + {len(listed) - finished} live: {counts(states)}")
        print(f"{accounts.resolved} calls to submit had an unknown outcome, and were resolved by their sessions")
        submitted = [(id, job["payload"].decode()) for id, job in accounts.submits]
        self.same("submits", submitted, [(job["id"], job["payload"]) for job in listed if job["queue"] != "cron"])
        self.same("acks", accounts.acks, self.ids("completed"))
        self.same("cancels", accounts.cancels, accounts.cancels & self.ids("cancelled"))
        self.tested("cancels", len(accounts.cancels), "jobs were cancelled at once")
        for node, counted in accounts.counted.items():
            self.same(f"counts of {node}", [(job["queue"], job["state"]) for job in listed], counted.elements())
        self.expect("counts", len(accounts.counted) == NODES, f"only {list(accounts.counted)} answered")
        hashes = {replica.state_hash for replica in accounts.history.replicas}
        self.expect("replicas", len(hashes) == 1, f"the nodes have {len(hashes)} different states")
        self.same("dropped events", [], [job["id"] for job in listed if "history_dropped" in job])

    def fires(self) -> None:
        fires = self.accounts.fires
        fired = {id: job for id, job in self.jobs.items() if job["queue"] == "cron"}
        self.same("times of fires", self.accounts.times, [at_ms for at_ms, _ in fires])
        self.same("jobs of fires", [id for _, id in fires], fired.keys())
        late = [fired[id]["submitted_at_ms"] - at_ms for at_ms, id in fires if id in fired] or [0]
        self.expect("fires", min(late) >= 0, f"a job was submitted {-min(late)} ms before its time")
        print(f"fires: {len(fired)} jobs for {len(self.accounts.times)} seconds, at most {max(late)} ms late")

    def limit(
        self, rule: str, limit: int, spans: Callable[[Message], list[Span]], groups: dict[str, list[Message]]
    ) -> None:
        peaks = [(*peak(span for job in group for span in spans(job)), name) for name, group in groups.items()]
        most, at, name = max(peaks, default=(0, 0, ""))
        print(f"{rule}: at most {most}, the limit is {limit}")
        self.expect(rule, most <= limit, f"{name} had {most} at {at}, the limit is {limit}")
        self.expect(rule, most >= limit, f"not tested: the limit of {limit} was not reached")

    def starts_after(self, rule: str, job: Message, index: float) -> bool:
        """Checks that a job did not start before an index. Returns whether it had to wait, and then ran."""
        start = first_index(job, "claimed")
        self.expect(rule, start >= index, f"job {job['id']} started at entry {start}, expected {index} or later")
        return bool(job["submit_index"] < index <= start < math.inf)

    def order(self) -> None:
        waited = 0
        for group in self.groups("order", "key").values():
            ends = itertools.accumulate((first_index(job, *FINISHED) for job in group), max)
            waited += sum(self.starts_after("order", job, end) for job, end in zip(group[1:], ends))
        self.tested("order", waited, "jobs waited for earlier ones of their key")

    def dependencies(self) -> None:
        batches = self.groups("batch", "batch")
        waited = Counter({"dependencies": 0, "batches": 0})
        for id, job in self.jobs.items():
            for after in self.requests[id].get("after", []):
                rule = "batches" if "batch" in after else "dependencies"
                parents = batches[after["batch"]] if "batch" in after else [self.jobs.get(after["job"])]
                ends = FINISHED if after["if_failed"] == "run" else ("completed",)
                end = max((first_index(parent, *ends) for parent in parents if parent), default=math.inf)
                waited[rule] += self.starts_after(rule, job, end)
        for rule, cases in waited.items():
            self.tested(rule, cases, "waits ended with a start")

    def delays(self) -> None:
        waited = Counter({"delays": 0, "snoozes": 0})
        for id, job in self.jobs.items():
            waits = {"submitted": ("delays", self.requests[id].get("delay_ms", 0)), "snoozed": ("snoozes", SNOOZE_MS)}
            for event, claim in itertools.pairwise(events(job, *waits, "claimed")):
                if event["what"] in waits:
                    rule, delay_ms = waits[event["what"]]
                    took_ms = claim["at_ms"] - event["at_ms"]
                    self.expect(rule, took_ms >= delay_ms, f"job {id} started after {took_ms} of {delay_ms} ms")
                    waited[rule] += delay_ms > 0
        for rule, cases in waited.items():
            self.tested(rule, cases, "waits ended with a start")

    def expiry(self) -> None:
        expired = 0
        for id, job in self.jobs.items():
            for event in events(job, "claimed", "discarded")[:1]:
                age_ms = event["at_ms"] - job["submitted_at_ms"]
                limit_ms = self.requests[id].get("expires_ms", math.inf)
                is_discarded = event["what"] == "discarded"
                text = f"job {id} was {event['what']} after {age_ms} ms, and expires after {limit_ms} ms"
                self.expect("expiry", is_discarded == (age_ms >= limit_ms), text)
                expired += is_discarded
        self.tested("expiry", expired, "jobs expired before their start")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=600, help="how long load and faults last (default: 600)")
    parser.add_argument("--seed", type=int, default=1, help="decides the faults and the load (default: 1)")
    parser.add_argument("--bin", type=Path, default=Path("target/release"), help="the folder with raftdeck-node")
    arguments = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="raftdeck-accounts-"))
    accounts = asyncio.run(record(folder, arguments.bin, arguments.seed, arguments.seconds))
    history = accounts.history
    print(f"{arguments.seconds} s on {NODES} nodes; faults: {counts(Counter(fault.kind for fault in history.faults))}")
    violations = history.problems or Check(accounts).all()
    for violation in violations[:20]:
        print(f"VIOLATION {violation.rule}: {violation.text}")
    print(f"{len(violations)} violations")
    if violations:
        (folder / "jobs.jsonl").write_text("".join(json.dumps(job) + "\n" for job in history.jobs))
        print(f"The jobs, and the data and logs of the nodes, are in {folder}")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())

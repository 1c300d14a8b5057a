#!/usr/bin/env python3
"""Measures everyday operations on real clusters at a size that is too large for the test suite. See docs/design/testing.md."""

import argparse
import asyncio
import contextlib
import json
import os
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from statistics import median
from typing import Any

from api import Api, Failed, admin, jobs

BULK = 1000
PAYLOAD = bytes(200)
WAIT_MAX_MS = 100
DATA, HEADERS, WINDOW_UPDATE = 0, 1, 8  # Types of HTTP/2 frames.
END_STREAM, END_HEADERS = 1, 4  # Their flags.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"


class Cluster:
    """A local cluster, managed with the command line."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.apis: dict[str, Api] = {}
        self.failures: Counter[str] = Counter()

    async def run(self, *words: object) -> Any:
        command = [self.program, "--dir", self.folder, "--json", *map(str, words)]
        return json.loads(await asyncio.to_thread(subprocess.check_output, command))

    async def up(self, *options: object) -> None:
        if not self.folder.exists():
            # Release 0.1 does not know this handler by itself.
            handlers = self.folder.with_name("handlers.toml")
            handlers.write_text("[handlers.bench]\nexternal = true\n")
            options += ("--handlers", handlers)
        await self.run("up", "--bg", *options)
        self.addresses = [node["api"] for node in (await self.run("status"))["nodes"]]
        self.address = (await self.leader())["api"]

    async def leader(self) -> Any:
        return next(node for node in (await self.run("status"))["nodes"] if node.get("role") == "leader")

    async def call(self, request: Any) -> Any:
        """Sends a request, without a session, until a leader answers it. Counts the failures by their code."""
        deadline = time.monotonic() + 30
        while True:
            address = self.address
            if address not in self.apis:
                self.apis[address] = Api(address)
            try:
                return await self.apis[address].call(request, 10)
            except Failed as failed:
                if time.monotonic() > deadline or failed.code == "RESOURCE_EXHAUSTED":
                    raise
                # grpcio calls it UNKNOWN if a GOAWAY says that the server has not begun the call (RFC 9113, 8.7).
                is_explained = failed.code == "UNAVAILABLE" or "GOAWAY received" in failed.text
                self.failures[failed.text[:40] if is_explained else failed.code] += 1
                following = self.addresses[(self.addresses.index(address) + 1) % len(self.addresses)]
                self.address = failed.leader or following

    async def fill(self, count: int, queues: int = 1) -> None:
        for first in range(0, count, BULK):
            numbers = range(first, first + BULK)
            new = [jobs.NewJob(handler="bench", queue=f"q{n % queues}", payload=b"%200d" % n) for n in numbers]
            await self.call(jobs.SubmitBulkRequest(jobs=new))

    async def complete(self, most: int = BULK) -> int:
        """Claims and completes one bulk of jobs. Returns how many there were."""
        claim = jobs.ClaimRequest(worker="scale", handlers=["bench"], max_jobs=most, lease_ms=60_000)
        acks = [{"lease": {"job": job.id, "token": job.token}} for job in (await self.call(claim)).jobs]
        if acks:
            await self.call(jobs.AckRequest(acks=acks))
        return len(acks)

    @contextlib.contextmanager
    def load(self, clients: int, pause: float = 0.002) -> Iterator[list[float]]:
        """Submits single jobs meanwhile. Yields the list of their latencies in milliseconds."""
        latencies: list[float] = []

        async def submit() -> None:
            while True:
                begun = time.monotonic()
                await self.call(jobs.SubmitRequest(job=jobs.NewJob(handler="bench", queue="load", payload=PAYLOAD)))
                latencies.append(1000 * (time.monotonic() - begun))
                await asyncio.sleep(pause)

        self.failures.clear()
        tasks = [asyncio.create_task(submit()) for _ in range(clients)]
        yield latencies
        for task in tasks:
            if not task.cancel():
                task.result()  # Raises the error that ended it.

    def summary(self, latencies: list[float]) -> str:
        p99 = sorted(latencies)[len(latencies) * 99 // 100]
        return f"{len(latencies)} submits, p99 {p99:.1f} ms, longest {max(latencies):.0f} ms, {dict(self.failures)}"


def resident(node: Any) -> int:
    """The memory of a node in bytes."""
    return int(Path(f"/proc/{node['pid']}/statm").read_text().split()[1]) * resource.getpagesize()


async def retention(cluster: Cluster) -> None:
    """Finishes ten million jobs, and prints the disk and memory use of one node as CSV."""
    await cluster.up("--nodes", 3)
    node, begun = await cluster.leader(), time.monotonic()
    bulk = jobs.SubmitBulkRequest(jobs=[jobs.NewJob(handler="bench", payload=PAYLOAD)] * BULK)
    print("jobs,seconds,disk_mb,memory_mb")
    finished = 0
    while finished < 10_000_000:
        for _ in range(100):
            await cluster.call(bulk)
            finished += await cluster.complete()
        disk = sum(file.stat().st_size for file in (cluster.folder / node["name"]).rglob("*"))
        memory = resident(node)
        print(f"{finished},{time.monotonic() - begun:.0f},{disk // 10**6},{memory // 10**6}", flush=True)
    print(f"failures: {dict(cluster.failures)}")


async def waiting(cluster: Cluster) -> None:
    """Submits a million jobs that wait. Prints their memory, the latency of lists, and the time of a restart."""

    async def timed(what: str, *words: object) -> None:
        begun = time.monotonic()
        await cluster.run(*words)
        print(f"{what}: {1000 * (time.monotonic() - begun):.0f} ms")

    async def print_memory() -> None:
        nodes = (await cluster.run("status"))["nodes"]
        print("bytes per job:", [(resident(node) - empty) // count for node in nodes])

    await cluster.up("--nodes", 3)
    count, empty = 1_000_000, resident(await cluster.leader())
    await cluster.fill(count)
    await timed("list of the newest 50", "jobs")
    await timed("search without a match", "jobs", "--error", "timeout")
    await timed("count of all", "jobs", "--summary")
    await print_memory()
    await cluster.run("down")
    await timed("start of three nodes", "up", "--bg")
    await print_memory()


async def backlog(cluster: Cluster, count: int, size: int) -> None:
    """Fills a backlog under a budget of 2 GB, refills a node that has lost its disk, and drains it. No election may happen."""
    each = min(BULK, (2 << 20) // size)
    waits: list[float] = []
    # Payloads that do not compress.
    bulk = jobs.SubmitBulkRequest(jobs=[jobs.NewJob(handler="bench", payload=os.urandom(size)) for _ in range(each)])

    async def rate(what: str, total: int, step: Callable[[], Awaitable[int]]) -> float:
        left, begun = total, time.monotonic()

        async def repeat() -> None:
            nonlocal left
            while left > 0:
                left -= each
                missing = each - await step()
                left += missing

        await asyncio.gather(*(repeat() for _ in range(4)))
        seconds, nodes = time.monotonic() - begun, (await cluster.run("status"))["nodes"]
        memory = [resident(node) // 10**6 for node in nodes]
        print(f"{what}: {total} jobs in {seconds:.0f} s, {total / seconds:.0f} a second; {memory} MB", flush=True)
        return total / seconds

    async def submit() -> int:
        """Tries again as the libraries do: a node refuses jobs while its state database is far behind."""
        begun = time.monotonic()
        while True:
            try:
                reply = await cluster.call(bulk)
                waits.append(time.monotonic() - begun)
                return len(reply.jobs)
            except Failed as failed:
                if time.monotonic() > begun + 180:
                    raise
                cluster.failures[failed.code] += 1
                await asyncio.sleep(0.2)

    async def live() -> int:
        await submit()
        return await cluster.complete(each)

    async def is_refilled() -> bool:
        with contextlib.suppress(subprocess.CalledProcessError):  # `status` fails while a node is missing.
            return all((node.get("applied") or 0) >= applied for node in (await cluster.run("status"))["nodes"])
        return False

    os.environ["RAFTDECK_MEMORY_BUDGET_MB"] = "2000"
    await cluster.up("--nodes", 3)
    leader = await cluster.leader()
    life = await rate("life in an empty queue", count // 25, live)
    await rate("filled", count, submit)
    terms = (await cluster.leader())["term"] - leader["term"]
    print(f"the longest submit took {max(waits):.1f} s; {terms} new terms", flush=True)
    lost = next(node for node in (await cluster.run("status"))["nodes"] if node["name"] != leader["name"])
    os.kill(lost["pid"], signal.SIGKILL)
    await asyncio.sleep(2)
    shutil.rmtree(cluster.folder / lost["name"])
    begun, applied = time.monotonic(), (await cluster.leader())["applied"]
    await cluster.run("up", "--bg")
    while not await is_refilled():
        assert time.monotonic() - begun < 1200, "the node is not refilled"
        await asyncio.sleep(2)
    print(f"refilled in {time.monotonic() - begun:.0f} s", flush=True)
    drained = await rate("drained", count, lambda: cluster.complete(each))
    elections = (await cluster.leader())["term"] - leader["term"]
    print(f"draining is {drained / life:.2f} of job life; {elections} elections; failures: {dict(cluster.failures)}")
    assert elections == 0, "the leader was disturbed"


async def many(cluster: Cluster) -> None:
    await backlog(cluster, 10_000_000, 200)


async def large(cluster: Cluster) -> None:
    await backlog(cluster, 500_000, 16 << 10)


async def stops(cluster: Cluster) -> None:
    """Stops the leader with SIGTERM, and restarts five nodes in turn, under load."""
    await cluster.up("--nodes", 5)
    unknown = 0
    for _ in range(10):
        leader = await cluster.leader()
        with cluster.load(8) as latencies:
            await asyncio.sleep(0.5)
            os.kill(leader["pid"], signal.SIGTERM)
            await asyncio.sleep(1)
        print(f"SIGTERM: {cluster.summary(latencies)}")
        unknown += cluster.failures["UNKNOWN"]
        await cluster.up()
    assert unknown == 0, f"{unknown} submits have an unknown outcome"
    for _ in range(5):
        with cluster.load(8) as latencies:
            await cluster.run("restart", "--rolling")
            await asyncio.sleep(0.5)
        print(f"rolling restart: {cluster.summary(latencies)}")


async def undisturbed(cluster: Cluster, disturb: Callable[[], Awaitable[object]]) -> None:
    """Fails if `disturb` causes an election, or holds up submits in most of five rounds."""
    term, longest = (await cluster.leader())["term"], []
    for _ in range(5):
        with cluster.load(1) as latencies:
            await asyncio.sleep(1)
        print(f"before: {cluster.summary(latencies)}")
        with cluster.load(1) as latencies:
            await disturb()
            answered = len(latencies)
            async with asyncio.timeout(30):
                while len(latencies) == answered:  # The submit that still waits may be the slowest.
                    await asyncio.sleep(0.01)
        print(f"during: {cluster.summary(latencies)}", flush=True)
        longest.append(max(latencies))
    elections = (await cluster.leader())["term"] - term
    print(f"{elections} elections; median of the longest waits: {median(longest):.0f} ms")
    assert elections == 0 and median(longest) < WAIT_MAX_MS, "the leader was disturbed"


async def lists(cluster: Cluster) -> None:
    """Submits while four lists at a time look through 1.8 million jobs and find none."""
    await cluster.up("--nodes", 3)
    await cluster.fill(1_800_000)
    filters = [("--state", "running"), ("--handler", "echo")] * 2
    await undisturbed(cluster, lambda: asyncio.gather(*(cluster.run("jobs", *words) for words in filters)))


async def observers(cluster: Cluster) -> None:
    """Submits while 3,000 observers come at once."""

    def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
        return len(body).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + body

    # Plain HTTP/2, because decoding the events would hold up the submits of this process.
    fields = {b":method": b"POST", b":scheme": b"http", b":authority": b"node", b":path": b"/raftdeck.v1.Admin/Observe"}
    fields[b"content-type"] = b"application/grpc"
    headers = b"".join(b"\0%c%b%c%b" % (len(name), name, len(value), value) for name, value in fields.items())
    calls = HTTP2_PREFACE + frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))
    for stream in range(1, 1000, 2):
        calls += frame(HEADERS, END_HEADERS, stream, headers) + frame(DATA, END_STREAM, stream, bytes(5))

    async def observe() -> None:
        reader, writer = await asyncio.open_connection(*cluster.address.split(":"))
        writer.write(calls)
        with contextlib.closing(writer), contextlib.suppress(TimeoutError):
            async with asyncio.timeout(3):
                while True:
                    assert await reader.read(1 << 20), "the node has closed the connection"

    await cluster.up("--nodes", 3)
    await undisturbed(cluster, lambda: asyncio.gather(*(observe() for _ in range(6))))


async def crowd(cluster: Cluster) -> None:
    """Compares the latency of submits before and with many queues, jobs, watchers and idle connections."""

    async def measure(what: str) -> None:
        report = await cluster.run("bench", "--cluster", cluster.folder / "cluster.toml", "--rate", 500, "--seconds", 10)
        figures = {name: report[name] for name in ("p50_us", "p99_us", "max_us", "errors")}
        print(f"{what}: term {(await cluster.leader())['term']}, {figures}", flush=True)

    async def watch(api: Api) -> None:
        async for _ in api.admin.Observe(admin.ObserveRequest()):
            pass

    await cluster.up("--nodes", 3)
    await measure("empty")
    await cluster.fill(1_990_000, queues=200_000)  # A cluster takes 2,000,000, and the measurement needs some.
    await measure("200,000 queues and 1,990,000 jobs")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    host, port = cluster.address.split(":")
    idle = [socket.create_connection((host, int(port))) for _ in range(2500)]
    for _ in range(2500):
        idle.append(socket.create_connection((host, int(port))))
        idle[-1].sendall(HTTP2_PREFACE)
    await measure("and 5,000 idle connections")
    watchers = [asyncio.create_task(watch(cluster.apis[cluster.address])) for _ in range(3000)]
    await measure("and 3,000 watchers")
    print(f"{sum(task.done() and task.exception() is not None for task in watchers)} watchers were refused")


async def backup(cluster: Cluster) -> None:
    """Backs up a million jobs under load, restores them into another cluster, and compares them one by one."""
    count, file = 1_000_000, cluster.folder.with_name("jobs.backup")
    restored = Cluster(cluster.program, cluster.folder.with_name("restored"))
    await cluster.up("--nodes", 3)
    await cluster.fill(count)
    finished = sum([await cluster.complete() for _ in range(count // BULK // 2)])
    with cluster.load(4) as latencies:
        begun = time.monotonic()
        await cluster.run("backup", file)
    print(f"backup: {time.monotonic() - begun:.1f} s, {file.stat().st_size // 10**6} MB; {cluster.summary(latencies)}")
    begun = time.monotonic()
    await restored.run("restore", file)
    await restored.up()
    print(f"restore and start of three nodes: {time.monotonic() - begun:.1f} s")
    page, equal = jobs.ListRequest(queue="q0", limit=BULK, before_id=count + 1), 0
    while page.before_id > 1:
        one, other = [(await each.call(page)).jobs for each in (cluster, restored)]
        assert one == other, f"the jobs before {page.before_id} differ"
        page.before_id, equal = one[-1].id, equal + len(one)
    # A list has no payloads, results and histories.
    for request in (jobs.GetRequest(id=number) for number in range(1, count, 100)):
        assert (await cluster.call(request)).job == (await restored.call(request)).job, f"job {request.id} differs"
    print(f"{equal} jobs are equal, {finished} of them finished; every hundredth was compared with its payload and history")


async def memory(cluster: Cluster) -> None:
    """Fills nodes that have 1 GB of address space. They must take jobs of that size, or refuse them, and stay up."""
    up = [cluster.program, "--dir", cluster.folder, "up", "--bg", "--nodes", "3"]
    subprocess.run(["prlimit", "--as=1000000000", *up], capture_output=True, check=True)
    await cluster.up()
    try:
        for _ in range(1000):
            await cluster.call(jobs.SubmitRequest(job=jobs.NewJob(handler="bench", payload=bytes(10**6))))
    except Failed as failed:
        print(failed.text)
    assert all(node["up"] for node in (await cluster.run("status"))["nodes"]), "a node has ended"


def main() -> None:
    known = (retention, waiting, many, large, stops, lists, observers, crowd, backup, memory)
    runs = {run.__name__: run for run in known}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", choices=runs)
    parser.add_argument("--bin", type=Path, default=Path("target/release"), help="the folder with raftdeck")
    arguments = parser.parse_args()
    program, folder = arguments.bin / "raftdeck", Path(tempfile.mkdtemp(prefix="raftdeck-scale-"))
    try:
        asyncio.run(runs[arguments.run](Cluster(program, folder / "cluster")))
    finally:
        for file in folder.glob("*/cluster.toml"):
            subprocess.run([program, "--dir", file.parent, "down"], capture_output=True, check=False)
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()

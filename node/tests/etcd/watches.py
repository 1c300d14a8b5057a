#!/usr/bin/env python3
"""Checks the nine laws of watches on a real cluster under kills and cuts.

What really happened is taken from a read at every revision, which must agree with the writers' replies.
"""

import argparse
import asyncio
import itertools
import sys
import time
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

from laws import Event, Response, Value, Watch, violations
from local import Cluster, started
from stubs import grpc, pb, services

KVStub, WatchStub = services.KVStub, services.WatchStub

KEYS = [f"{prefix}/{number}".encode() for prefix in "abc" for number in range(4)]
SPANS = [(b"a", b"d"), (b"a/", b"a0"), (b"b/1", b"c/2"), (b"c/3", b"")]
OPTIONS = [
    ("grpc.enable_retries", 0),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
]

Changes = dict[bytes, bytes]  # the new value of each key; empty if it was deleted


def value(kv: pb.KeyValue) -> Value:
    return Value(kv.value, kv.create_revision, kv.mod_revision, kv.version)


def event(sent: pb.Event) -> Event:
    previous = value(sent.prev_kv) if sent.HasField("prev_kv") else None
    return Event(sent.kv.mod_revision, sent.kv.key, sent.type == pb.Event.PUT, value(sent.kv), previous)


async def write(store: KVStub, random: Random, data: bytes) -> tuple[int, Changes]:
    """Makes a random write. Returns its revision and what it changed, according to the reply."""
    first, second, third = random.sample(KEYS, 3)
    kind = random.random()
    if kind < 0.45:
        reply = await store.Put(pb.PutRequest(key=first, value=data), timeout=1)
        return reply.header.revision, {first: data}
    if kind < 0.6:
        key, end = random.choice([(first, b""), random.choice(SPANS)])
        reply = await store.DeleteRange(pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=True), timeout=1)
        return reply.header.revision, {kv.key: b"" for kv in reply.prev_kvs}
    puts = [{"request_put": {"key": key, "value": data}} for key in (second, third)]
    exists = pb.Compare(key=first, target="VERSION", result="GREATER", version=0)
    request = pb.TxnRequest(compare=[exists], success=[{"request_delete_range": {"key": first}}, puts[0]], failure=puts)
    reply = await store.Txn(request, timeout=1)
    return reply.header.revision, {first: b"", second: data} if reply.succeeded else {second: data, third: data}


class Run:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.channels = {node: grpc.aio.insecure_channel(at, OPTIONS) for node, at in cluster.addresses.items()}
        self.writes: list[tuple[int, Changes]] = []
        self.watches: list[Watch] = []
        self.problems: list[tuple[str, str]] = []
        self.counts: Counter[str] = Counter()
        self.is_writing = True
        self.last = sys.maxsize  # the revision that all watchers must reach

    async def writer(self, node: str, random: Random) -> None:
        store = KVStub(self.channels[node])
        while self.is_writing:
            try:
                revision, changes = await write(store, random, b"%x" % random.getrandbits(64))
                if changes:
                    self.writes.append((revision, changes))
            except grpc.aio.AioRpcError:
                self.counts["writes without a reply"] += 1
                await asyncio.sleep(0.2)
            await asyncio.sleep(random.uniform(0, 0.06))

    async def watcher(self, node: str, random: Random) -> None:
        """Keeps one watch for each span, on a stream that moves from node to node."""
        filters = ["", "", "NOPUT", "NODELETE"]
        watches = [Watch(key, end, 0, random.choice(filters), random.random() < 0.6) for key, end in SPANS]
        while not self.has_all(watches):
            watches = [replace(watch, start=watch.next(), node=node, responses=[]) for watch in watches]
            if self.is_writing and self.writes:  # One starts anew: from now on, in the past, or in the future.
                now = self.writes[-1][0]
                random.choice(watches[1:]).start = random.choice([0, max(1, now - random.randrange(2000)), now + 20])
            stream = WatchStub(self.channels[node]).Watch(timeout=random.uniform(0.5, 8))
            asking = asyncio.create_task(self.ask(stream, watches, random.choice([0.03, 0.3, 2])))
            with suppress(grpc.aio.AioRpcError):
                await self.receive(stream, watches)
            asking.cancel()
            stream.cancel()
            node = random.choice(list(self.channels))
            await asyncio.sleep(random.uniform(0, 0.3))

    def has_all(self, watches: list[Watch]) -> bool:
        return all(watch.next() > self.last for watch in watches)

    async def ask(self, stream: grpc.aio.StreamStreamCall, watches: list[Watch], interval: float) -> None:
        with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            for number, watch in enumerate(watches, 1):
                request = pb.WatchCreateRequest(
                    watch_id=number,
                    key=watch.key,
                    range_end=watch.end,
                    start_revision=watch.start,
                    filters=watch.filter.split(),
                    prev_kv=watch.with_previous,
                )
                await stream.write(pb.WatchRequest(create_request=request))
            while True:
                await stream.write(pb.WatchRequest(progress_request={}))
                await asyncio.sleep(interval)

    async def receive(self, stream: grpc.aio.StreamStreamCall, watches: list[Watch]) -> None:
        created: dict[int, Watch] = {}
        async for reply in stream:
            if reply.canceled or not (reply.created or reply.watch_id in (-1, *created)):
                self.problems.append(("unexpected response", str(reply)))
            elif reply.created:
                watch = created[reply.watch_id] = watches[reply.watch_id - 1]
                watch.start = watch.start or reply.header.revision + 1
                self.watches.append(watch)
            else:
                self.counts.update({"events": len(reply.events), "progress reports": int(not reply.events)})
                for number, watch in created.items():
                    if reply.watch_id in (-1, number):
                        watch.responses.append(Response(reply.header.revision, list(map(event, reply.events))))
            if self.has_all(watches):
                return

    def faults(self, seconds: float, random: Random) -> None:
        end = time.monotonic() + seconds
        for is_kill in itertools.cycle([True, False]):
            time.sleep(random.uniform(1, 3))
            if time.monotonic() > end:
                return
            node = random.choice([self.cluster.leader(), random.choice(list(self.channels))])
            fault, repair = (["kill", "--hard", node], ["restart", node]) if is_kill else (["cut", node], ["heal"])
            self.cluster.run(*fault)
            time.sleep(random.uniform(0.5, 3))
            self.cluster.run(*repair)
            self.counts[f"{fault[0]}s"] += 1

    async def finish(self) -> None:
        """Writes beyond the start of every watch, and so sets the last revision."""
        store = KVStub(self.channels[await asyncio.to_thread(self.cluster.leader)])
        for _ in range(25):
            reply = await store.Put(pb.PutRequest(key=KEYS[0], value=b"end"), timeout=10, wait_for_ready=True)
            self.writes.append((reply.header.revision, {KEYS[0]: b"end"}))
        self.last = reply.header.revision

    async def truth(self) -> list[Event]:
        """The differences between reads at successive revisions, from each node in turn."""
        stores = [KVStub(channel) for channel in self.channels.values()]
        newest = [await store.Range(pb.RangeRequest(key=b"a"), timeout=10) for store in stores]  # They catch up.
        events: list[Event] = []
        before: dict[bytes, Value] = {}
        for revision, store in zip(range(2, newest[0].header.revision + 1), itertools.cycle(stores)):
            request = pb.RangeRequest(key=b"a", range_end=b"d", revision=revision, serializable=True)
            after = {kv.key: value(kv) for kv in (await store.Range(request, timeout=10)).kvs}
            if after == before:
                self.problems.append(("reads", f"revision {revision} changes nothing"))
            for key in KEYS:
                old, new = before.get(key), after.get(key)
                if new != old:
                    created, version = (old.created, old.version + 1) if old else (revision, 1)
                    if new and new != Value(new.data, created, revision, version):
                        self.problems.append(("reads", f"{key!r} at {revision}: {new} after {old}"))
                    events.append(Event(revision, key, new is not None, new or Value(modified=revision), old))
            before = after
        return events

    def judge(self, truth: list[Event]) -> None:
        revisions = itertools.groupby(truth, lambda each: each.revision)
        read = {revision: {each.key: each.value.data for each in events} for revision, events in revisions}
        self.counts.update(revisions=len(read), watches=len(self.watches))
        for revision, changes in self.writes:
            if (found := read.pop(revision, None)) != changes:
                self.problems.append(("writes", f"revision {revision}: written {changes}, read {found}"))
        if len(read) > self.counts["writes without a reply"]:
            self.problems.append(("writes", f"{len(read)} revisions have no writer"))
        if len(self.writes) < 100 or not self.counts["events"] or not self.counts["progress reports"]:
            self.problems.append(("run", "too little happened"))
        for watch in self.watches:
            for law, text in violations(watch, truth):
                self.problems.append((law, f"{text}, in {replace(watch, responses=[])}"))


async def check(cluster: Cluster, seconds: float, seed: int) -> Run:
    run, nodes = Run(cluster), list(enumerate(2 * list(cluster.addresses)))
    writers = asyncio.gather(*(run.writer(node, Random(f"{seed} writer {number}")) for number, node in nodes))
    watchers = asyncio.gather(*(run.watcher(node, Random(f"{seed} watcher {number}")) for number, node in nodes))
    await asyncio.to_thread(run.faults, seconds, Random(seed))
    run.is_writing = False
    await writers
    await run.finish()
    try:
        await asyncio.wait_for(watchers, 30)
    except TimeoutError:
        run.problems.append(("reliable", f"not all watchers reached the last revision, {run.last}"))
    run.judge(await run.truth())
    return run


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="?", type=Path, default="target/release")
    parser.add_argument("--seconds", type=float, default=60, help="must end before the history is compacted")
    parser.add_argument("--seed", type=int, default=1, help="fixes the choices, but not their timing")
    parser.add_argument("--port", type=int, default=13379, help="of the first node")
    options = parser.parse_args()
    with started(options.binaries, options.port) as cluster:
        run = asyncio.run(check(cluster, options.seconds, options.seed))
        print(f"seed {options.seed}:", ", ".join(f"{count} {what}" for what, count in sorted(run.counts.items())))
        for law, text in run.problems[:20]:
            print(f"{law}: {text}")
        if run.problems:
            (cluster.folder / "history.txt").write_text("\n".join(map(repr, [*run.writes, *run.watches])))
            sys.exit(f"FAILED: {dict(Counter(law for law, _ in run.problems))}")
    print("passed")


if __name__ == "__main__":
    main()

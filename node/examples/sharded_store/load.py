#!/usr/bin/env python3
"""Runs the cases A1 to A4 against the sharded store, each on a new cluster."""

import argparse
import asyncio
import json
import os
import random
import signal
import subprocess
import tempfile
import time
from pathlib import Path

FIRST_NAMES, LAST_NAMES = 942, 995
IN_FLIGHT = 100

# Servers, shards and replicas.
CASES = {"A1": (6, 4, 3), "A2": (10, 4, 7), "A3": (10, 6, 8), "A4": (6, 4, 3)}


def student(number: int) -> dict:
    first, last = divmod(number, LAST_NAMES)
    return {"stud_id": number, "stud_name": f"First{first} Last{last}", "stud_marks": number * 7919 % 101}


async def per_second(work, items, in_flight=IN_FLIGHT) -> float:
    rest, started = iter(items), time.monotonic()

    async def client():
        for item in rest:
            await work(item)

    await asyncio.gather(*(client() for _ in range(in_flight)))
    return len(items) / (time.monotonic() - started)


class Store:
    def __init__(self, port: int, raftdeck: list) -> None:
        self.port, self.raftdeck = port, raftdeck

    async def call(self, line: str, body=None, expected=200) -> bytes:
        """Sends a request on a new connection, and returns the body of the reply."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, limit=1 << 20)
        text = json.dumps(body)
        writer.write(f"{line} HTTP/1.0\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
        head, _, reply = (await reader.read()).partition(b"\r\n\r\n")
        writer.close()
        assert int(head.split()[1]) == expected, (line, head, reply[:300])
        return reply

    async def init(self, case: str, size: int) -> None:
        servers, shards, replicas = CASES[case]
        table = [{"shard_id": f"sh{at + 1}", "stud_id_low": at * size, "shard_size": size} for at in range(shards)]
        copies = [shard["shard_id"] for shard in table for _ in range(replicas)]
        placed = {f"server{at}": copies[at::servers] for at in range(servers)}
        await self.call("POST /init", {"N": servers, "shards": table, "servers": placed})

    async def write(self, ids) -> None:
        await self.call("POST /write", {"data": [student(number) for number in ids]})

    async def read(self, ids: range) -> bytes:
        return await self.call("GET /read", {"stud_id": {"low": ids[0], "high": ids[-1]}})

    async def status(self) -> dict:
        return json.loads(await self.call("GET /status"))


async def measure(store: Store, case: str, reads: int) -> str:
    """A1 to A3: 10,000 writes with 16,384 rows, then reads of random ranges."""
    await store.init(case, 4096)
    rng = random.Random(1)
    ids = rng.sample(range(16384), 16384)
    write_rate = await per_second(store.write, [ids[at::10000] for at in range(10000)])

    async def read(ids: range) -> None:
        assert (await store.read(ids)).count(b"stud_id") == len(ids)

    lows = [rng.randint(0, 10000) for _ in range(reads)]
    read_rate = await per_second(read, [range(low, rng.randint(low, 10000) + 1) for low in lows])
    return f"{write_rate:.0f} writes/s, {read_rate:.0f} reads/s"


async def try_endpoints(store: Store, free: int) -> None:
    """Calls each endpoint with good and bad input. No shard has the id `free`."""
    row, shard = student(free) | {"stud_marks": 1}, {"shard_id": "sh5", "stud_id_low": free, "shard_size": 10}
    await store.call("POST /write", {"data": [row]}, 400)
    await store.call("POST /add", {"n": 2, "servers": {"spare": []}}, 400)
    await store.call("POST /add", {"n": 1, "new_shards": [shard], "servers": {"spare": ["sh5"]}})
    await store.call("PUT /update", {"stud_id": free, "data": row}, 400)
    await store.write([free])
    await store.call("PUT /update", {"stud_id": free, "data": row})
    assert json.loads(await store.read(range(free, free + 9)))["data"] == [row]
    await store.call("DELETE /del", {"stud_id": free})
    await store.call("DELETE /del", {"stud_id": free}, 400)
    await store.call("GET /read", {"stud_id": {"low": 2, "high": 1}}, 400)
    await store.call("DELETE /rm", {"n": 0, "servers": ["server1"]}, 400)
    await store.call("DELETE /rm", {"n": 1, "servers": ["server1"]})
    await store.call("POST /init", {"N": 0, "servers": {}}, 400)
    await store.call("GET /nothing", None, 404)


async def survive(store: Store, rows: int) -> str:
    """A4: tries all endpoints, loads all rows, kills a primary, waits for new replicas, and compares every row."""
    size = -(-rows // 4)
    await store.init("A4", size)
    await try_endpoints(store, 4 * size)
    parts = [range(at, min(at + 1000, rows)) for at in range(0, rows, 1000)]
    load_rate = await per_second(store.write, parts, in_flight=2) * 1000

    while not (victim := (status := await store.status())["shards"][0]["primary_server"]):
        await asyncio.sleep(0.1)
    nodes = json.loads(subprocess.run([*store.raftdeck, "status", "--json"], capture_output=True).stdout)["nodes"]
    os.kill(next(node["pid"] for node in nodes if node["name"] == status["nodes"][victim]), signal.SIGKILL)
    killed = time.monotonic()
    await store.write([0])
    stall = time.monotonic() - killed
    while (await store.status())["servers"][victim]:
        assert time.monotonic() < killed + 120, f"{victim} still has shards"
        await asyncio.sleep(0.2)
    repair = time.monotonic() - killed

    for ids in parts:
        assert json.loads(await store.read(ids))["data"] == [student(number) for number in ids]
    return f"{rows} rows at {load_rate:.0f}/s, all read back; next write after {stall:.2f} s, repaired after {repair:.1f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="?", type=Path, default=Path("target/release"))
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--reads", type=int, default=10000)
    parser.add_argument("--rows", type=int, default=FIRST_NAMES * LAST_NAMES)
    args = parser.parse_args()
    for case in args.cases:
        with tempfile.TemporaryDirectory() as folder:
            raftdeck = [args.binaries / "raftdeck", "--dir", f"{folder}/cluster"]
            command = [args.binaries / "examples/sharded_store", raftdeck[2], "--raftdeck", raftdeck[0], "--port", "0"]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as service:
                try:
                    store = Store(int(service.stdout.readline().split(b":")[-1]), raftdeck)
                    work = survive(store, args.rows) if case == "A4" else measure(store, case, args.reads)
                    print(f"{case}: {asyncio.run(work)}", flush=True)
                finally:
                    service.kill()
                    subprocess.run([*raftdeck, "down"], capture_output=True)


if __name__ == "__main__":
    main()

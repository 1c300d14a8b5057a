#!/usr/bin/env python3
"""Compares the CPU time that a worker with 8 slots spends on a no-op job with that of Dramatiq, in alternating rounds.

Needs `dramatiq[redis]`, and `redis-server` and `raftdeck-node` in PATH. Each worker drains a backlog, and
measures its own process from its first job to its last.
"""

import itertools
import socket
import statistics
import subprocess
import sys
import threading
import time
from importlib import import_module

from raftdeck import Client, Worker
from raftdeck.testing import TemporaryNode

JOBS = 3000
ROUNDS = 5
SLOTS = 8


class Meter:
    def __init__(self) -> None:
        self.done = threading.Event()
        self.ms_per_job = 0.0
        self._numbers = itertools.count(1)
        self._started = 0.0

    def count(self) -> None:
        number = next(self._numbers)
        if number == 1:
            self._started = time.process_time()
        elif number == JOBS:
            self.ms_per_job = 1000 * (time.process_time() - self._started) / JOBS
            self.done.set()


def of_raftdeck(address: str) -> float:
    meter = Meter()
    worker = Worker(Client(address), concurrency=SLOTS)

    @worker.task()
    def nothing() -> None:
        meter.count()

    for _ in range(JOBS // 1000):
        nothing.submit_bulk([nothing.bind()] * 1000)
    thread = threading.Thread(target=worker.run)
    thread.start()
    meter.done.wait()
    worker.stop()
    thread.join()
    return meter.ms_per_job


def of_dramatiq(port: int) -> float:
    dramatiq = import_module("dramatiq")
    meter = Meter()
    broker = import_module("dramatiq.brokers.redis").RedisBroker(host="127.0.0.1", port=port)
    nothing = dramatiq.actor(lambda: meter.count(), actor_name="nothing", broker=broker)
    for _ in range(JOBS):
        nothing.send()
    worker = dramatiq.Worker(broker, worker_threads=SLOTS)
    worker.start()
    meter.done.wait()
    worker.stop()
    return meter.ms_per_job


def main() -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    figures: dict[str, list[float]] = {"Raftdeck": [], "Dramatiq": []}
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as redis:
        try:
            with TemporaryNode() as node:
                for _ in range(ROUNDS):
                    figures["Raftdeck"].append(of_raftdeck(node.address))
                    figures["Dramatiq"].append(of_dramatiq(port))
        finally:
            redis.terminate()
    for name, rounds in figures.items():
        each = ", ".join(f"{figure:.3f}" for figure in rounds)
        sys.stdout.write(f"{name}: {statistics.median(rounds):.3f} ms of CPU for a job (rounds: {each})\n")


if __name__ == "__main__":
    main()

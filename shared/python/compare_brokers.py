"""Measures Celery's tasks per second on several brokers, in turns.

    compare_brokers.py raftdeck://127.0.0.1:7101 redis://127.0.0.1:6379 amqp://127.0.0.1:5672

The tasks do next to nothing, are acknowledged late, and store no result. RabbitMQ gets a quorum queue and publisher
confirms. A turn sends tasks without a worker, lets a worker run them, and then sends as many again while it runs.
At last, one producer sends a group of 1,000.
"""

# mypy: disable-error-code="import-untyped"

import argparse
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from celery import Celery, group

TURN_WITHIN = 600.0  # seconds
GROUP_TASKS = 1000

app = Celery("compare")
app.conf.update(task_acks_late=True, task_ignore_result=True, worker_enable_remote_control=False)
app.conf.task_default_queue = os.environ.get("COMPARE_QUEUE", "compare")
if os.environ.get("CELERY_BROKER_URL", "").startswith("amqp"):
    app.conf.update(task_default_queue_type="quorum", broker_transport_options={"confirm_publish": True})


def count(file: str) -> None:
    with open(file, "ab", buffering=0) as runs:
        runs.write(b".")


task = app.task(count, name="count")


def send(file: str, tasks: int) -> None:
    for _ in range(tasks):
        task.delay(file)


def send_group(file: str) -> float:
    started = time.monotonic()
    group(task.s(file) for _ in range(GROUP_TASKS)).delay()
    return GROUP_TASKS / (time.monotonic() - started)


def wait_for(file: str, tasks: int) -> float:
    deadline = time.monotonic() + TURN_WITHIN
    while (runs := os.path.getsize(file)) < tasks:
        if time.monotonic() > deadline:
            raise SystemExit(f"expected {tasks} tasks within {TURN_WITHIN:g} s, got {runs}")
        time.sleep(0.005)
    return time.monotonic()


def turn(url: str, options: argparse.Namespace) -> list[float]:
    """Returns the rates of sending, of running, of both at once, and of sending a group."""
    os.environ.update(CELERY_BROKER_URL=url, COMPARE_QUEUE=f"compare-{uuid.uuid4().hex[:8]}", PYTHONWARNINGS="ignore")
    senders, share = options.producers, options.tasks // options.producers
    tasks = senders * share
    command = [sys.executable, "-m", "celery", "-q", "-A", Path(__file__).stem, "worker", "-l", "error"]
    command += ["-c", str(options.concurrency), "--prefetch-multiplier", str(options.prefetch_multiplier)]
    command += ["--without-mingle", "--without-gossip", "--without-heartbeat"]
    with (
        tempfile.NamedTemporaryFile() as runs,
        ProcessPoolExecutor(senders, multiprocessing.get_context("spawn")) as producers,
    ):

        def produce(each: int) -> float:
            started = time.monotonic()
            list(producers.map(send, [runs.name] * senders, [each] * senders))
            return started

        # The start of the producers and that of the worker are not measured.
        produce(early := 200)
        early *= senders
        started = produce(share)
        rates = [tasks / (time.monotonic() - started)]
        with subprocess.Popen(command, cwd=Path(__file__).parent, stdout=subprocess.DEVNULL) as worker:
            try:
                started = wait_for(runs.name, early)
                rates.append(tasks / (wait_for(runs.name, early + tasks) - started))
                started = produce(share)
                rates.append(tasks / (wait_for(runs.name, early + 2 * tasks) - started))
            finally:
                worker.terminate()
        return [*rates, producers.submit(send_group, runs.name).result()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("urls", nargs="+", metavar="URL")
    defaults = {"tasks": 5000, "rounds": 3, "producers": 4, "concurrency": 4, "prefetch_multiplier": 4}
    for name, default in defaults.items():
        parser.add_argument(f"--{name.replace('_', '-')}", type=int, default=default, help=f"default: {default}")
    options = parser.parse_args()
    for name in defaults:
        if getattr(options, name) < (least := options.producers if name == "tasks" and options.producers > 0 else 1):
            parser.error(f"expected at least {least} for --{name.replace('_', '-')}, got {getattr(options, name)}")
    turns: dict[str, list[list[float]]] = {url: [] for url in options.urls}
    for _ in range(options.rounds):
        for url, rates in turns.items():
            rates.append(turn(url, options))
            print(url.partition(":")[0], *map(round, rates[-1]), file=sys.stderr)
    print(f"Tasks per second: the median of {options.rounds} turns, and their range.\n")
    print("| broker | send | run | both at once | send a group |\n|---|---|---|---|---|")
    for url, rates in turns.items():
        columns = zip(*rates, strict=True)
        cells = [f"{statistics.median(rate):,.0f} ({min(rate):,.0f} to {max(rate):,.0f})" for rate in columns]
        print("|", " | ".join([url.partition(":")[0], *cells]), "|")


if __name__ == "__main__":
    main()

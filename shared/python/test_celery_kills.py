"""A Celery application runs `TASKS` tasks while leaders and workers are killed: none is lost.

The cluster has `RAFT_GROUPS` groups. It prints how many tasks ran more than once.
It needs a process of its own, because the application keeps the connections to its first cluster.
"""

import os
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from celery import chain, chord, group
from local_cluster import TIMEOUT, until
from raftdeck import Client
from test_celery import Workers, add, app, children, flaky, total

TASKS = int(os.environ.get("TASKS", 600))
GROUPS = os.environ.get("RAFT_GROUPS", "1")
KILLS = max(TASKS // 800, 3)  # of leaders, and as many of workers
TASKS_OF_A_ROUND = 20


def send_round(n):
    """Returns the result of each workflow, with its right value."""
    return [
        (chain(add.s(n, 1), add.s(2), flaky.s(), add.s(3)).delay(), n + 6),
        (group(add.s(n, k) for k in range(6)).delay(), [n + k for k in range(6)]),
        (chord([flaky.s(n), *(add.s(n, k) for k in range(6))], total.s()).delay(), 7 * n + 15),
        (flaky.delay(n), n),
        (add.apply_async((n, n), countdown=1), 2 * n),
    ]


def test_no_task_is_lost(own_cluster, cleanup):
    nodes = own_cluster.up("--nodes", "3", "--groups", GROUPS)
    client = cleanup.enter_context(Client(nodes.addresses()))
    url = app.conf.broker_url = app.conf.result_backend = f"raftdeck://{nodes.addresses()}?lease=4"
    workers = cleanup.enter_context(Workers(url))
    running = [workers.start(), workers.start()]
    rounds, started, kills = TASKS // TASKS_OF_A_ROUND, time.monotonic(), []

    def send():
        results = []
        for n in range(rounds):
            # Each kill gets its share of the tasks.
            until(lambda n=n: n * (KILLS + 1) // rounds <= len(kills) + 1, 2 * TIMEOUT)
            results += send_round(n)
        return results

    sending = cleanup.enter_context(ThreadPoolExecutor()).submit(send)
    for turn in range(KILLS):
        until(lambda turn=turn: len(workers.runs()) >= (turn + 0.5) * TASKS / (KILLS + 1), 2 * TIMEOUT)
        kills.append(len(workers.runs()))
        if turn % 3 == 2:
            for pid in children(running[turn % 2], is_agent=False):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        else:
            workers.kill(running[turn % 2], with_agent=turn % 3 == 0)
            running[turn % 2] = workers.start()
        nodes.kill_leader(turn)
    for result, value in sending.result():
        assert result.get(timeout=2 * TIMEOUT) == value
    until(lambda: not client.count("available", "running", "retryable", "scheduled"), 3 * TIMEOUT)

    runs = Counter(workers.runs())
    print(
        f"{len(runs)} of {rounds * TASKS_OF_A_ROUND} tasks ran in {time.monotonic() - started:.0f} s,",
        f"{sum(count > 1 for count in runs.values())} more than once; leaders and workers killed at {kills}",
    )
    assert (len(runs), client.count("discarded", "cancelled")) == (rounds * TASKS_OF_A_ROUND, 0)

"""`TASKS` tasks in chains and chords pass kills of leaders and workers, a stall, an outage and a full queue.

Every workflow must finish, and a task may run twice only if a fault has hit its worker while it ran or was settled.
The cluster has `RAFT_GROUPS` groups. The test needs a process of its own, because the application keeps the connections
to its first cluster.
"""

import os
import signal
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from celery import chain, chord
from celery_app import add, app, flaky, total
from celery_workers import Workers, children
from local_cluster import TIMEOUT, until
from raftdeck import Client

TASKS = int(os.environ.get("TASKS", 600))
GROUPS = os.environ.get("RAFT_GROUPS", "1")
TASKS_OF_A_ROUND = 20

# In seconds.
STALL = 30
OUTAGE = 90
FULL_QUEUE = 15
LEASE = 10
PHASE_TIMEOUT = 10 * TIMEOUT


def send_round(n):
    """Returns the result of each workflow, with its right value."""
    return [
        (chain(add.s(n, 1), add.s(2), flaky.s(), add.s(3), add.s(4).set(countdown=1)).delay(), n + 10),
        (chord([flaky.s(n), *(add.s(n, k) for k in range(6))], total.s()).delay(), 7 * n + 15),
        ((add.s(n, 0) | chord([add.s(1) | add.s(2), add.s(3), add.s(4)], total.s()) | add.s(5)).delay(), 3 * n + 15),
    ]


class Faults:
    def __init__(self, nodes, client, workers):
        self.nodes, self.client, self.workers = nodes, client, workers
        self.running = [workers.start(), workers.start()]
        self.killed = set()  # the processes of pools

    def kill_leader(self):
        self.nodes.kill_leader(len(self.workers.processes))

    def kill_machine(self, with_keeper=True):
        worker = self.running.pop(0)
        self.killed.update(children(worker, is_keeper=False))
        self.workers.kill(worker, with_keeper)
        self.running.append(self.workers.start())

    def kill_worker(self):
        self.kill_machine(with_keeper=False)

    def kill_pool(self):
        for pid in children(self.running[0], is_keeper=False):
            self.killed.add(pid)
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def stall(self):
        pids = self._signal_nodes(signal.SIGSTOP)
        time.sleep(STALL)
        for pid in pids:
            os.kill(pid, signal.SIGCONT)

    def outage(self):
        self._signal_nodes(signal.SIGKILL)
        time.sleep(OUTAGE)
        self.nodes.up()

    def full_queue(self):
        self.client.set_limits("celery", waiting=1)
        time.sleep(FULL_QUEUE)
        self.client.set_limits("celery", replace=True)

    def _signal_nodes(self, number):
        pids = [int(file.read_text().split()[0]) for file in self.nodes.folder.glob("*/pid")]
        assert len(pids) == 3
        for pid in pids:
            os.kill(pid, number)
        return pids


def test_every_workflow_finishes_and_only_interrupted_tasks_run_twice(own_cluster, cleanup):
    nodes = own_cluster.up("--nodes", "3", "--groups", GROUPS)
    client = cleanup.enter_context(Client(nodes.addresses()))
    url = app.conf.broker_url = app.conf.result_backend = f"raftdeck://{nodes.addresses()}?lease={LEASE}"
    workers = cleanup.enter_context(Workers(url))
    faults = Faults(nodes, client, workers)
    kills = [faults.kill_leader, faults.kill_machine, faults.kill_pool, faults.kill_worker]
    plan = [*kills, faults.stall, faults.full_queue, faults.outage, *kills]
    rounds, started, results = TASKS // TASKS_OF_A_ROUND, time.monotonic(), []
    threads = cleanup.enter_context(ThreadPoolExecutor(4))

    for turn, fault in enumerate(plan):
        # Each fault finds the workers busy with its share of the tasks.
        client.pause("celery")
        share = range(turn, rounds, len(plan))
        results += [workflow for sent in threads.map(send_round, share) for workflow in sent]
        due = (len(results) // 3 - 0.6 * len(share)) * TASKS_OF_A_ROUND
        before = len(workers.runs())
        client.resume("celery")
        until(lambda due=due, before=before: len(workers.runs()) > max(due, before), PHASE_TIMEOUT)
        print(f"{time.monotonic() - started:4.0f} s, {len(workers.runs())} runs: {fault.__name__}", flush=True)
        fault()
    for result, value in results:
        assert result.get(timeout=PHASE_TIMEOUT) == value
    until(lambda: not client.count("unfinished"), PHASE_TIMEOUT)

    runs = defaultdict(list)
    for task_id, pid, job in workers.detailed_runs():
        runs[task_id].append((int(pid), int(job)))
    repeated = {task_id: own for task_id, own in runs.items() if len(own) > 1}
    print(f"{len(runs)} tasks ran in {time.monotonic() - started:.0f} s, {len(repeated)} more than once")
    assert (len(runs), client.count("discarded", "cancelled")) == (rounds * TASKS_OF_A_ROUND, 0)
    for task_id, own in repeated.items():
        (job,) = {job for _, job in own}  # It was not sent twice.
        ends = [event for event in client.get(job).history if "expired" in event.what or "WorkerLost" in event.note]
        assert len(own) - 1 <= len(ends), (task_id, own)
    # A worker that has lost its leases must not run its reserved tasks. Each of the four processes may be in a task,
    # and have one that is not yet settled, at the stall and at the outage.
    assert sum(own[0][0] not in faults.killed for own in repeated.values()) <= 16, repeated

"""One table of what may happen to a worker while it runs the first task of a chain.

By default a few rows run. With `ALL_SITUATIONS=1` all do, for each pool, with early and late acks. Each then
also runs on Redis, and Raftdeck must do no more harm than Redis.
"""

import itertools
import os
import signal
import time

import pytest
from celery_workers import Application, redis_socket
from local_cluster import TIMEOUT, until
from raftdeck import wire

ALL = bool(os.environ.get("ALL_SITUATIONS"))
POOLS = ["prefork", "threads", "gevent", "eventlet", "solo"]
LEASE = 3  # seconds

# Redis gives no sign that it has noticed a fault, or that nothing more will happen.
SETTLES_WITHIN = 3 * LEASE


class Trial(Application):
    """`client` is `None` on Redis."""

    def __init__(self, url, client, pool, is_late):
        # Redis gives the tasks of a lost worker to others only after its visibility timeout.
        options = {} if client else {"visibility_timeout": LEASE}
        super().__init__(url, task_acks_late=is_late, broker_transport_options=options)
        self.client, self.pool = client, pool
        self.log = self.file.with_suffix(".log")

    def worker(self):
        return self.start("--pool", self.pool, "--without-mingle", "--without-gossip", "--logfile", self.log)

    def job(self):
        return self.client.get(self.client.jobs(query=f"unique:{self.result.id}/*")[0].id)

    def wait(self, condition, otherwise=SETTLES_WITHIN):
        if self.client:
            until(condition)
        else:
            time.sleep(otherwise)

    def is_taken_over(self):
        return self.runs().count("hold") > 1 or any("silent" in line for line in self.job().progress.log)

    def replace(self):
        """Starts a second worker when the lease has expired."""
        self.wait(lambda: any("expired" in event.what for event in self.job().history))
        self.worker()
        self.wait(self.is_taken_over)

    def play(self, situation):
        """Returns how often the task has started, and which callbacks have run."""
        following = self.app.signature("größe:note", ["next"], immutable=True)
        self.result = (self.task("hold").on_error(self.task("errback")) | following).delay().parent
        first = self.worker()
        until(self.runs)
        self.wait(lambda: self.app.conf.task_acks_late or self.job().progress.steps, LEASE)
        situation(self, first)
        self.release()
        if self.client:
            until(lambda: not self.client.count("unfinished"), 2 * TIMEOUT)
        self.wait(self.result.ready)
        return self.runs().count("hold"), sorted(run for run in self.runs() if run != "hold")


def deployment(trial, first):
    first.terminate()
    trial.release()
    first.wait(TIMEOUT)
    trial.worker()


def container_kill(trial, first):
    trial.kill(first)
    trial.replace()


def cut_off(trial, first):
    """To the broker, a suspended worker is like one behind a partition."""
    os.killpg(first.pid, signal.SIGSTOP)
    trial.replace()
    os.killpg(first.pid, signal.SIGCONT)


def cancel(trial, _first, action="cancel"):
    if not trial.client:
        trial.result.revoke(terminate=True)
    elif jobs := trial.client.jobs("running"):
        getattr(trial.client, action)(jobs[0].id)
    trial.wait(lambda: "is cancelled" in trial.log.read_text())
    if trial.pool == "prefork" and trial.client:
        until(lambda: not os.path.exists(f"/proc/{trial.detailed_runs()[0][1]}"))


def terminate(trial, first):
    cancel(trial, first, "terminate")


def revoke(trial, _first):
    """Without `terminate=True`, Celery lets a running task go on."""
    trial.result.revoke()


STATES = {"SUCCESS": wire.JOB_STATE_COMPLETED, "FAILURE": wire.JOB_STATE_DISCARDED, "REVOKED": wire.JOB_STATE_CANCELLED}

# The starts of the task, its callbacks and its state: with early acknowledgements, and with late ones.
EXPECTED = {
    deployment: [(1, ["next"], "SUCCESS")] * 2,
    container_kill: [(1, [], "FAILURE"), (2, ["next"], "SUCCESS")],
    cut_off: [(1, ["next"], "SUCCESS"), (2, ["next"], "SUCCESS")],
    cancel: [(1, [], "REVOKED")] * 2,
    terminate: [(1, [], "REVOKED")] * 2,
    revoke: [(1, ["next"], "SUCCESS")] * 2,
}

ROWS = list(itertools.product(EXPECTED, POOLS, [False, True]))
QUICK_ROWS = [
    (cut_off, "prefork", False),
    (terminate, "prefork", True),
    (cancel, "threads", False),
    (cancel, "eventlet", True),
]


def harm(situation, is_late, starts, callbacks):
    """Counts wrong and missing callbacks, and repeats of a task that is to run at most once."""
    wanted = 0 if situation in (cancel, terminate) else 1
    wrong = len(callbacks) - callbacks.count("next") + abs(callbacks.count("next") - wanted)
    return wrong + (0 if is_late else starts - 1)


@pytest.mark.parametrize(("situation", "pool", "is_late"), ROWS if ALL else QUICK_ROWS)
def test_a_task_has_one_outcome_on_which_celery_and_its_job_agree(raftdeck_node, situation, pool, is_late):
    with Trial(f"{raftdeck_node.url}?lease={LEASE}", raftdeck_node.client, pool, is_late) as trial:
        seen = trial.play(situation)
        state = trial.app.AsyncResult(trial.result.id).state
        assert (*seen, state) == EXPECTED[situation][is_late]
        assert trial.job().state == STATES[state]


if ALL:

    @pytest.mark.parametrize(("situation", "pool", "is_late"), ROWS)
    def test_redis_does_no_better(tmp_path, situation, pool, is_late):
        with redis_socket(tmp_path) as socket, Trial(f"redis+socket://{socket}", None, pool, is_late) as trial:
            seen = trial.play(situation)
        print(f"\noutcome: {situation.__name__}, {pool}, {'late' if is_late else 'early'}, redis: {seen}")
        assert harm(situation, is_late, *EXPECTED[situation][is_late][:2]) <= harm(situation, is_late, *seen)

"""Tests what operators and Celery's commands do to tasks that have lost their leases."""

import os
import signal

import celery
import pytest
from celery import chord
from celery.app.task import Context
from celery_workers import Application
from local_cluster import TIMEOUT, until
from raftdeck import wire
from raftdeck.celery.store import DAY, NOTICE


class Site(Application):
    def __init__(self, node, is_late=False):
        super().__init__(f"{node.url}?lease=3", task_acks_late=is_late)
        self.client = node.client

    def running(self, result):
        """Returns the newest job of a task, when its start is known."""
        job = self.client.jobs(query=f"unique:{result.id}/*")[0].id
        until(lambda: self.processes_of(job))
        until(lambda: self.app.conf.task_acks_late or self.client.get(job).progress.steps)
        return job

    def processes_of(self, job):
        return [int(pid) for _, pid, own in self.detailed_runs() if own == str(job)]

    def is_first_run_alive(self, job):
        return os.path.exists(f"/proc/{self.processes_of(job)[0]}")

    def is_postponed(self, job):
        """Waits until a worker has decided that."""
        until(lambda: (own := self.client.get(job)).finished_at_ms or own.state == wire.JOB_STATE_SCHEDULED)
        return not self.client.get(job).finished_at_ms

    def retry_postponed(self, job):
        assert self.is_postponed(job)
        self.retry(job)

    def retry(self, job):
        """A retry has no effect in the moment in which a worker holds the job."""
        until(lambda: self.client.retry(job) and any(event.what == "retried" for event in self.client.get(job).history))

    def discard_one(self):
        claim = wire.ClaimRequest(worker="other", queues=["celery"], handlers=["*"], max_jobs=1, lease_ms=60_000)
        (job,) = until(lambda: self.client.call(claim).jobs)
        request = wire.FailRequest()
        request.failures.add(lease=wire.LeaseRef(job=job.id, token=job.token), error="unknown", non_retryable=True)
        self.client.call(request)
        return job.id


@pytest.mark.parametrize("is_late", [False, True])
def test_a_task_without_a_lease_survives_a_purge_a_revoke_and_the_deletion_of_its_job(raftdeck_node, is_late):
    with Site(raftdeck_node, is_late) as site:
        client = site.client
        worker = site.start("-c", "5")
        results = {site.running(result): result for result in (site.task("hold").delay() for _ in range(5))}
        os.killpg(worker.pid, signal.SIGSTOP)
        until(lambda: client.count("available") == 5)
        deleted = site.discard_one()
        assert not client.delete(deleted)
        purged, revoked, terminated, cancelled = (job for job in results if job != deleted)
        client.pause("celery")
        site.task("add", 1, 1).delay()
        for job in (revoked, terminated, cancelled):
            client.suspend(job)  # The purge leaves these.
        purge_count = site.app.control.purge()
        for job in (revoked, terminated, cancelled):
            client.unsuspend(job)
        results[revoked].revoke()
        os.killpg(worker.pid, signal.SIGCONT)
        until(lambda: results[revoked].id in str(site.app.control.inspect(["w0@test"]).revoked()))
        client.resume("celery")
        is_postponed = site.is_postponed(revoked)

        client.cancel(cancelled)  # When its task has stopped, the worker has looked at the earlier jobs, too.
        until(lambda: not site.is_first_run_alive(cancelled))
        assert [site.is_first_run_alive(job) for job in (deleted, purged, revoked)] == [True] * 3
        assert (purge_count, is_postponed) == (2 if is_late else 1, not is_late)
        if not is_late:
            site.retry_postponed(purged)
            until(lambda: client.get(purged).state == wire.JOB_STATE_SCHEDULED or site.processes_of(purged)[1:])
            assert len(site.processes_of(purged)) == 1
            assert site.is_postponed(terminated)  # Its worker has received it a second time.
        site.app.control.revoke(results[terminated].id, terminate=True, destination=["w0@test"])
        until(lambda: not site.is_first_run_alive(terminated))
        site.release()
        until(lambda: all(site.app.AsyncResult(results[job].id).successful() for job in (deleted, purged, revoked)))


def test_a_retry_runs_the_task_of_a_dead_worker_and_an_older_result_does_not_count(raftdeck_node):
    with Site(raftdeck_node) as site:
        client = site.client
        site.app.backend.mark_as_done("reused", "of an earlier job")
        worker = site.start("-c", "4")
        callback = chord([site.task("hold"), site.task("add", 1, 1)], site.task("text", 1, immutable=True)).delay()
        part = site.running(callback.parent[0])
        reused, done = (site.running(site.task("hold", task_id=name).delay()) for name in ("reused", "done"))
        reported = site.running(site.task("hold").delay())
        site.kill(worker)
        site.app.backend.mark_as_done("done", "of this job")
        site.release()
        site.start()
        assert client.wait(done, TIMEOUT).state == wire.JOB_STATE_COMPLETED
        site.retry_postponed(part)
        assert callback.get(TIMEOUT) == "x"
        assert site.is_postponed(reused)
        until(lambda: site.app.control.revoke("reused", terminate=True) or client.get(reused).finished_at_ms)
        assert client.get(reused).state == wire.JOB_STATE_CANCELLED

        assert site.is_postponed(reported)
        store = site.app.backend._store  # A worker that returns leaves this key.
        store.put(store.key(f"outcomes/{reported}-1/"), NOTICE + b'["DISCARD", "late"]', DAY)
        client.retry_all("state:scheduled")
        assert (client.wait(reported, TIMEOUT).error, len(site.processes_of(reported))) == ("late", 1)


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_retry_completes_a_job_whose_silent_worker_has_stored_its_success(raftdeck_node, is_given_up):
    with Site(raftdeck_node) as site:
        client = site.client
        worker = site.start("-c", "2")
        own, other = (site.running(site.task("hold", task_id=name).delay()) for name in ("own", "other"))
        site.kill(worker)
        site.release()
        worker = site.start("-c", "2")
        until(lambda: all(client.get(job).progress.log for job in (own, other)))  # They are postponed.
        client.pause("celery")
        until(lambda: not client.count("running"))
        if is_given_up:
            site.kill(worker)
            client.resume("celery")
            for _ in range(client.count("unfinished")):
                site.discard_one()
            site.start("-c", "2")
        for name in ("own", "other"):
            site.app.backend.mark_as_done(name, None, Context(properties={"raftdeck": {"job": own}}))
        client.retry(own)
        client.resume("celery")
        assert (client.wait(own, TIMEOUT).state, len(site.processes_of(own))) == (wire.JOB_STATE_COMPLETED, 1)

        assert client.retry(own, force=True).refused
        site.retry(other)
        until(lambda: site.processes_of(other)[1:])


def test_celery_decides_whether_a_stored_success_counts_for_a_lost_process(raftdeck_node):
    with Site(raftdeck_node) as site:
        site.app.backend.mark_as_done("reused", "of an earlier job")
        site.start()
        job = site.running(site.task("hold", task_id="reused").delay())
        os.kill(site.processes_of(job)[0], signal.SIGKILL)
        expected = wire.JOB_STATE_COMPLETED if celery.VERSION[:2] >= (5, 7) else wire.JOB_STATE_DISCARDED
        assert site.client.wait(job, TIMEOUT).state == expected


def test_a_terminated_run_leaves_its_chord_to_the_retry(raftdeck_node):
    with Site(raftdeck_node) as site:
        worker = site.start("-c", "2")
        callback = chord([site.task("hold"), site.task("add", 1, 1)], site.task("text", 1, immutable=True)).delay()
        part = site.running(callback.parent[0])
        callback.parent[1].get(TIMEOUT)
        worker.send_signal(signal.SIGSTOP)  # It must not see the job while that is cancelled.
        site.client.terminate(part)
        site.client.retry(part)
        worker.send_signal(signal.SIGCONT)
        until(lambda: not site.is_first_run_alive(part))
        site.release()
        assert callback.get(TIMEOUT) == "x"


def test_the_success_of_another_job_with_the_same_task_id_does_not_end_the_wait(raftdeck_node):
    with Site(raftdeck_node) as site:
        worker = site.start("-c", "2")
        job = site.running(site.task("hold", task_id="reused").delay())
        assert site.task("add", 1, 1, task_id="reused").delay().get(TIMEOUT) == 2
        site.kill(worker)
        site.start()
        assert site.is_postponed(job)


def test_a_process_that_dies_after_the_success_of_its_retry_does_not_repeat_the_chain(raftdeck_node):
    with Site(raftdeck_node, is_late=True) as site:
        site.start("-c", "2")
        last = (site.task("dies_after_its_retry") | site.task("add", 1, 1, immutable=True)).delay()
        until(lambda: not site.client.count("unfinished"))
        assert (site.runs(), site.client.count("completed")) == (["effect", last.id], 3)


def test_a_process_that_dies_after_its_success_completes_its_job(raftdeck_node):
    with Site(raftdeck_node) as site:
        site.start()
        site.task("dies_after_success").delay()
        (job,) = site.client.jobs()
        assert site.client.wait(job.id, TIMEOUT).state == wire.JOB_STATE_COMPLETED


@pytest.mark.parametrize("is_late", [False, True])
def test_a_purge_cancels_what_a_dead_worker_has_left_to_run(raftdeck_node, is_late):
    with Site(raftdeck_node, is_late) as site:
        client = site.client
        worker = site.start("-c", "2")
        started, retried = (site.running(site.task("hold").delay()) for _ in range(2))
        site.task("add", 1, 1).delay()
        until(lambda: client.count("running") == 3)
        site.kill(worker)
        until(lambda: client.count("available") == 3)
        client.cancel(retried)
        client.retry(retried)
        assert site.app.control.purge() == (3 if is_late else 2)
        assert [job.id for job in client.jobs("unfinished")] == ([] if is_late else [started])

"""Tests what tasks do when results have used up their quota."""

from contextlib import suppress

import pytest
from celery import chord
from celery_workers import Application
from kombu.exceptions import EncodeError
from local_cluster import TIMEOUT, until
from raftdeck import Refused, keys, keys_pb2, wire
from raftdeck.celery.store import NOTICE, OPEN
from raftdeck.testing import TemporaryNode

FILLERS = b"celery/fillers"


class Site(Application):
    def __init__(self, node):
        super().__init__(f"{node.url}?lease=8", task_track_started=True)
        self.client = node.client
        self.keys = keys.Keys(node.client)
        self.log = self.file.with_suffix(".log")
        self.log.touch()

    def start(self, *options):
        return super().start("--logfile", self.log, *options)

    def fill(self, mark):
        """Notices fill the reserve, too."""
        with suppress(Refused):
            for number in range(100):
                self.keys.call(keys_pb2.PutRequest(key=b"%s/%s%d" % (FILLERS, mark, number), value=mark * 200_000))

    def make_room(self):
        self.keys.call(keys_pb2.DeleteRangeRequest(**keys.below(FILLERS)))

    def guarded(self, *arguments, **options):
        return self.task(*arguments, **options).on_error(self.task("errback"))

    def until_waiting(self, task_id):
        until(lambda: f"the task {task_id} waits for room" in self.log.read_text())

    def job_of(self, result):
        return self.client.jobs(query=f"unique:{result.id}/*")[0].id

    def end_of(self, result):
        return self.client.wait(self.job_of(result), TIMEOUT).state


@pytest.fixture
def site():
    with TemporaryNode("[keys]\nstore_mb = 16\ncelery_percent = 25") as node, Site(node) as full:
        full.fill(OPEN)
        yield full


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_success_waits_for_room_also_in_a_warm_shutdown(site, pool):
    worker = site.start("--pool", pool)
    result = site.guarded("add", 1, 1).delay()
    site.until_waiting(result.id)
    with site.client.lock("other"):
        assert site.app.control.ping(["w0@test"], timeout=TIMEOUT)
    worker.terminate()
    site.make_room()
    assert result.get(TIMEOUT) == 2
    worker.wait(TIMEOUT)
    assert (site.end_of(result), site.runs()) == (wire.JOB_STATE_COMPLETED, [result.id])


def test_a_part_a_large_message_and_a_new_chord_wait_for_room(site):
    total = chord([site.guarded("add", 1, 1, task_id="part")], site.guarded("total")).delay()
    length = (site.guarded("text", 1_100_000, task_id="large") | site.task("length")).delay()
    replaced = site.guarded("replaced").delay()
    site.fill(NOTICE)
    site.start("-c", "3")
    for task_id in ("part", "large", replaced.id):
        site.until_waiting(task_id)
    site.make_room()
    assert [result.get(TIMEOUT) for result in (total, length, replaced)] == [2, 1_100_000, 6]
    assert site.client.count("discarded") == 0


@pytest.mark.parametrize(("options", "flags"), [({"soft_time_limit": 8}, []), ({}, ["--time-limit", "8"])])
def test_a_task_with_a_time_limit_uses_the_reserve_or_else_drops_its_result(site, options, flags):
    site.start(*flags)
    total = chord([site.guarded("add", 1, 1, task_id="part", **options)], site.guarded("total", **options)).delay()
    assert total.get(TIMEOUT) == 2
    site.fill(NOTICE)
    dropped = site.guarded("add", 1, 1, **options).delay()
    assert (site.end_of(dropped), dropped.state) == (wire.JOB_STATE_COMPLETED, "PENDING")
    assert site.runs() == ["part", total.id, dropped.id]


def test_failures_do_not_wait(site):
    site.start()
    with pytest.raises(KeyError):
        site.guarded("fails_once").delay().get(TIMEOUT)
    with pytest.raises(EncodeError, match="at most 1500000 bytes"):
        site.task("text", 2_000_000).delay().get(TIMEOUT)
    until(chord([site.task("fails_once")] * 2, site.task("total")).delay().failed)
    assert site.runs() == ["KeyError"]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_cancel_ends_the_wait(site, pool):
    site.start("--pool", pool)
    result = site.guarded("add", 1, 1).delay()
    site.until_waiting(result.id)
    site.client.cancel(site.job_of(result))
    until(lambda: result.state == "REVOKED")
    unread = site.task("add", 1, 1, ignore_result=True).delay()
    assert (site.end_of(unread), site.runs()) == (wire.JOB_STATE_COMPLETED, [result.id, unread.id])


def test_nothing_waits_outside_a_worker(site):
    @site.app.task(store_eager_result=True, shared=False)
    def eager():
        return 1

    assert eager.apply().successful()
    with pytest.raises(EncodeError, match="celery_percent"):
        site.app.backend.store_result("direct", 1, "SUCCESS")

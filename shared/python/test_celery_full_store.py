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

    def fill(self, mark):
        """Notices fill the reserve, too."""
        with suppress(Refused):
            for number in range(100):
                self.keys.call(keys_pb2.PutRequest(key=b"%s/%s%d" % (FILLERS, mark, number), value=mark * 200_000))

    def guarded(self, *arguments, **options):
        return self.task(*arguments, **options).on_error(self.task("errback"))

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
def test_a_success_is_acknowledged_without_an_error_callback_and_a_warm_shutdown_ends(site, pool):
    worker = site.start("--pool", pool)
    small = site.guarded("add", 1, 1).delay()
    assert small.get(TIMEOUT) == 2
    site.fill(NOTICE)
    dropped = site.guarded("add", 1, 1).delay()
    assert [site.end_of(result) for result in (small, dropped)] == [wire.JOB_STATE_COMPLETED] * 2
    worker.terminate()
    assert worker.wait(TIMEOUT) == 0
    assert (dropped.state, site.runs(), site.client.count()) == ("PENDING", [small.id, dropped.id], 2)


def test_a_large_result_is_a_success_that_cannot_be_read(site):
    site.start()
    large = site.guarded("text", 100_000).delay()
    with pytest.raises(EncodeError, match="has succeeded, but the result store had no room.*keys.celery_percent"):
        large.get(TIMEOUT)
    assert (large.state, site.end_of(large), site.client.count()) == ("SUCCESS", wire.JOB_STATE_COMPLETED, 1)


def test_chords_use_the_reserve(site):
    site.start()
    total = chord([site.guarded("add", 1, 1)] * 2, site.guarded("total")).delay()
    replaced = site.guarded("replaced").delay()
    assert [result.get(TIMEOUT) for result in (total, replaced)] == [4, 6]
    assert site.client.count("discarded") == 0


def test_failures_are_stored_in_the_reserve(site):
    site.start()
    with pytest.raises(KeyError):
        site.guarded("fails_once").delay().get(TIMEOUT)
    with pytest.raises(EncodeError, match="at most 1500000 bytes"):
        site.task("text", 2_000_000).delay().get(TIMEOUT)
    until(chord([site.task("fails_once")] * 2, site.task("total")).delay().failed)
    assert site.runs() == ["KeyError"]


def test_a_full_store_refuses_a_result_outside_a_worker(site):
    @site.app.task(store_eager_result=True, shared=False)
    def eager():
        return 1

    assert eager.apply().successful()
    with pytest.raises(EncodeError, match="celery_percent"):
        site.app.backend.store_result("direct", 1, "SUCCESS")

"""Tests the background work of a Celery worker without a cluster."""

from unittest.mock import MagicMock

from raftdeck import Refused, StatusCode
from raftdeck.celery import housekeeping


def test_a_forbidden_queue_warns_once_and_hides_no_earlier_tasks_of_another(caplog, monkeypatch):
    def jobs(*_states, queue, **_options):
        if queue == "forbidden":
            raise Refused(code=StatusCode.PERMISSION_DENIED, message="may not use the queue")
        return ["a job"]

    monkeypatch.setattr(housekeeping, "REVOKES_EVERY", 0)
    own = housekeeping.Housekeeping(MagicMock())
    own._client.jobs = jobs
    own._jobs.callbacks = dict.fromkeys(["forbidden", "mail"])
    own._jobs.unnamed_queues = set()
    for _ in range(2):
        own._find_unnamed()
        assert own._jobs.unnamed_queues == {"mail"}
    assert caplog.text.count("may not use the queue") == 1

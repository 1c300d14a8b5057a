"""Tests popular extensions of Celery. `.ci/run celery_suites` installs them."""

import pytest
from celery_progress.backend import Progress
from celery_workers import Application, redis_socket
from local_cluster import TIMEOUT, until


@pytest.fixture(params=[False, True], ids=["early", "late"])
def own(request, raftdeck_node, tmp_path):
    with redis_socket(tmp_path) as locks:
        settings = {"task_acks_late": request.param, "singleton_backend_url": f"unix://{locks}"}
        with Application(raftdeck_node.url, **settings) as application:
            application.start("-c", "2", "--include", "extended_app")
            yield application


def test_celery_batches_runs_more_tasks_than_it_prefetches_and_each_once(own, raftdeck_client):
    for number in range(30):
        own.task("click", number).delay()
    until(lambda: raftdeck_client.count("completed") == 30 <= len(own.runs()))
    assert sorted(map(int, own.runs())) == list(range(30))


def test_celery_singleton_sends_a_task_again_only_after_its_end(own):
    def send():
        return own.task("sends_single").delay().get(TIMEOUT)

    first = send()
    assert send() == first
    own.release()
    until(lambda: send() != first)


def test_celery_progress_reads_a_running_task(own):
    progress = Progress(own.task("reports").delay())
    until(lambda: progress.get_info()["progress"]["percent"] == 25)
    own.release()
    until(lambda: progress.get_info()["success"])

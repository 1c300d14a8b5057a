"""Failed jobs through the clients: what selects them, and what a retry does with them."""

import json

import pytest
from local_cluster import TIMEOUT, until
from raftdeck import Client, Refused, wire


@pytest.fixture(scope="module")
def client(cluster):
    with Client(cluster.addresses()) as shared:
        yield shared


@pytest.fixture
def queue(tmp_path):
    return tmp_path.name.replace("_", "-")


def finish(client, handler, payload="", **options):
    return client.wait(client.submit(handler, payload, max_attempts=1, **options).id, TIMEOUT)


def test_failed_is_one_set_of_jobs(cluster, client, queue):
    parent = finish(client, "fail", queue=queue)
    child = finish(client, "echo", queue=queue, after=parent)
    unwanted = client.submit("echo", queue=queue, suspended=True).id
    client.cancel(unwanted)
    assert [job.id for job in client.jobs("failed", queue=queue)] == [child.id, parent.id]
    assert [job.id for job in client.jobs(queue=queue, query="!state:failed")] == [unwanted]
    assert "1 dependent job will stay cancelled" in "".join(
        getattr(cluster.call("retry", str(parent.id), "--dry-run"), stream) for stream in ("stdout", "stderr")
    )
    cluster.run("purge", "--state", "failed", "--queue", queue)
    assert [job.id for job in client.jobs(queue=queue)] == [unwanted]


def test_a_bulk_retry_skips_expired_jobs_unless_it_is_forced(cluster, client, queue):
    expired = finish(client, "echo", queue=queue, suspended=True, expires=0.01)
    report = json.loads(cluster.run("retry", "--state", "failed", "--queue", queue, "--json"))
    assert (report["retried"], report["expired"]) == (0, 1)
    assert client.get(expired.id).state == wire.JOB_STATE_DISCARDED
    assert client.retry_all(f"queue:{queue}", force=True).done == 1
    assert client.wait(expired.id, TIMEOUT).state == wire.JOB_STATE_COMPLETED


def test_a_failed_job_keeps_the_result_of_a_purged_parent(cluster, client, queue):
    parents = [finish(client, "echo", "rows", queue=f"{queue}-{number}") for number in range(4)]
    child = finish(client, "fail", queue=queue, after=parents)
    cluster.run("purge", *(str(parent.id) for parent in parents))
    assert client.retry(child.id).refused == ""
    assert client.wait(child.id, TIMEOUT).attempt == 2


def test_a_batch_starts_afresh_once_all_its_failed_jobs_are_purged(cluster, client, queue):
    for batch, purged, expected in [("some", 1, wire.JOB_STATE_CANCELLED), ("all", 2, wire.JOB_STATE_COMPLETED)]:
        failed = [finish(client, "fail", queue=queue, batch=batch) for _ in range(2)]
        cluster.run("purge", *(str(job.id) for job in failed[-purged:]))
        member = client.submit("echo", queue=queue, batch=batch).id
        assert finish(client, "echo", queue=queue, after={"batch": batch}).state == expected
        until(lambda job=member: client.get(job).state == wire.JOB_STATE_COMPLETED)
        assert client.get(member).batch == batch


def test_a_parent_is_either_read_or_only_awaited(cluster, client, queue):
    parent = finish(client, "echo", bytes(70_000), queue=queue)
    with pytest.raises(Refused, match="in both forms"):
        client.submit("echo", after=[parent, {"job": parent.id, "wait_only": True}])
    assert "completed" in cluster.run("submit", "echo", "--wait-for", str(parent.id), "--wait")

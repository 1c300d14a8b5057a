"""Tests the features of Celery on real clusters. The application, `tests/celery_app.py`, does not name Raftdeck."""

import os
import signal
import time

import pytest
from celery import chain, chord, group
from celery.exceptions import ChordError
from celery_app import add, app, flaky, grow, length, note, reject, replaced, sleep, text, total
from celery_workers import Workers, children, other_app
from kombu.exceptions import EncodeError, OperationalError
from local_cluster import TIMEOUT, until
from raftdeck import Client, Refused, Unknown, wire
from test_worker import events


@pytest.fixture(scope="module", autouse=True)
def workers(cluster):
    url = app.conf.broker_url = app.conf.result_backend = f"{cluster.celery_url()}?lease=2"
    add.apply_async((1, 2), task_id="first")  # before any worker
    with Workers(url) as running:
        running.start("-E")
        until(lambda: "w0@test" in str(app.control.ping(limit=1)))
        yield running


@pytest.fixture
def jobs(client, name):
    """Lists the jobs in the queue of the test."""
    return lambda *states: client.jobs(*states, queue=name)


@pytest.fixture
def own_worker(workers, name, cleanup):
    """Starts a worker for the queue of the test."""

    def start(*options):
        worker = workers.start("-Q", name, *options)
        cleanup.callback(workers.kill, worker)
        return worker

    return start


def test_a_task_may_be_sent_before_any_worker_and_shows_under_its_name(client):
    assert app.AsyncResult("first").get(TIMEOUT) == 3
    until(lambda: client.count("completed", handler="celery_app.add", queue="celery"))
    assert "celery-" in " ".join(worker.name for worker in client.workers())


def test_names_that_the_cluster_does_not_take_are_mapped(client):
    assert note.apply_async(["a"], queue="mail:urgent").get(TIMEOUT) == "a"
    assert sleep.apply_async([0], queue="parts@3").get(TIMEOUT) == 0
    names = {(job.queue[:12], job.handler) for job in client.jobs(limit=None)}
    assert {("mail_urgent-", "gr__e_note"), ("parts@3", "celery.sleep")} <= names


def test_workflows():
    for workflow, result in [
        (chain(add.s(1, 2), add.s(3), flaky.s()), 6),
        (group(add.s(n, n) for n in range(140)), [2 * n for n in range(140)]),
        (chord([flaky.s("a"), note.s("b"), add.s("c", "d").set(ignore_result=True)], note.s()), ["a", "b", "cd"]),
        (chord((add.s(n, n) for n in range(3)), note.s()), [0, 2, 4]),
        (chord([add.s(1, 1) | add.s(1), chord([add.s(2, 2)] * 1, total.s())], note.s()), [3, 4]),
        (chord([add.s(1, 1) | group(add.s(1), add.s(2)), add.s(4, 4)], note.s()), [[3, 4], 8]),
        (chord([grow.s(), replaced.s()], total.s()), 27),
    ]:
        assert workflow.delay().get(timeout=TIMEOUT) == result, workflow


def test_a_chord_waits_for_a_slow_part_beside_a_nested_group():
    header = [add.s(1, 1) | group(add.s(1), add.s(2)), add.s(4, 4).set(countdown=3)]
    assert chord(header, note.s()).delay().get(timeout=TIMEOUT) == [[3, 4], 8]


def test_a_chord_fails_with_its_part():
    with pytest.raises((ChordError, TypeError), match="unsupported operand"):
        (result := chord([add.s(1, 1), add.s(1, "a")], total.s()).delay()).get(TIMEOUT)
    until(result.failed)
    assert isinstance(result.result, ChordError)


def test_a_part_of_a_chord_that_runs_twice_counts_once(client, name, workers):
    parts = [add.s(1, 1), add.s(2, 2).set(queue=name)]
    parts[0].freeze()
    result = chord(parts, total.s()).delay()
    until(lambda: parts[0].id in workers.runs())
    jobs = map(client.get, (job.id for job in client.jobs(handler=add.name, queue="celery", limit=5)))
    payload = next(job.payload for job in jobs if parts[0].id.encode() in job.payload)
    client.wait(client.submit(add.name, payload, queue="celery", allow_unknown_handler=True).id, TIMEOUT)
    assert (workers.runs().count(parts[0].id), result.state) == (2, "PENDING")
    app.control.add_consumer(name, destination=["w0@test"])
    assert result.get(TIMEOUT) == 6


def test_a_countdown_is_a_delay_in_the_cluster_and_purge_cancels_it(name, jobs):
    sent_after = time.time()
    add.apply_async((1, 1), countdown=3600, queue=name)
    (job,) = jobs("scheduled")
    assert sent_after - 0.001 <= job.run_at_ms / 1000 - 3600 <= time.time() + 0.001
    with app.connection_for_write() as connection:
        assert connection.default_channel.queue_declare(name, passive=True).message_count == 1
        assert connection.default_channel.queue_purge(name) == 1
    assert len(jobs("cancelled")) == 1


def test_priorities_have_the_order_of_redis_or_that_of_rabbitmq(name, workers, jobs, own_worker):
    reverse = other_app(workers.url, broker_transport_options={"highest_priority": 10})
    for sender, priority in [(app, 7), (app, 2), (reverse, None), (reverse, 10)]:
        sender.send_task(note.name, [f"priority {priority}"], queue=name, priority=priority)
    own_worker("-c", "1", "--prefetch-multiplier", "1")
    until(lambda: len(jobs("completed")) == 4)
    order = [run.removeprefix("priority ") for run in workers.runs() if run.startswith("priority")]
    assert order == ["10", "2", "7", "None"]


def test_a_lease_lasts_while_a_task_holds_the_gil_and_while_the_worker_stops(client, name, workers, jobs, own_worker):
    results = [sleep.apply_async((seconds, True), queue=name) for seconds in (5, 600)]
    worker = own_worker("--pool", "solo")
    until(lambda: "sleep 5" in workers.runs())
    worker.terminate()
    assert (worker.wait(TIMEOUT), results[0].get(TIMEOUT)) == (0, 5)
    waiting, done = (client.get(job.id) for job in jobs())
    assert events(done) == ["submitted", "claimed", "completed"]
    assert (waiting.state, waiting.attempt) == (wire.JOB_STATE_AVAILABLE, 0)


def test_a_worker_replaces_its_keeper(workers):
    (keeper,) = children(workers.processes[0], is_keeper=True)
    os.kill(keeper, signal.SIGKILL)
    assert add.delay(2, 3).get(TIMEOUT) == 5
    until(lambda: set(children(workers.processes[0], is_keeper=True)) - {keeper})


def test_a_group_shares_requests_and_a_generator_is_not_held_back(name, jobs):
    def parts():
        yield from (add.s(n, n).set(queue=name) for n in range(60))
        until(jobs)

    chord(parts(), total.s())()
    assert len({job.submit_index for job in jobs()}) < len(jobs()) == 60


def test_a_message_that_kombu_repeats_is_one_job_but_a_task_id_can_be_used_again(name, jobs, monkeypatch):
    send, errors = Client._send, [Unknown("lost")]

    def lose_a_reply(client, address, request, *times):
        reply = send(client, address, request, *times)
        if isinstance(request, wire.SubmitRequest) and errors:
            raise errors.pop()
        return reply

    monkeypatch.setattr(Client, "_send", lose_a_reply)
    for count in (1, 2):
        add.apply_async((1, 1), task_id=name, queue=name)
        assert (len(jobs()), errors) == (count, [])


def test_what_is_rejected_or_is_no_message_is_discarded(client):
    reject.delay()
    job = client.submit("other", "no message", queue="celery", allow_unknown_handler=True)
    assert "expected a message of Celery" in client.wait(job.id, TIMEOUT).error
    until(lambda: client.count("discarded", handler=reject.name))


def test_remote_control_events_and_exchanges():
    assert add.name in app.control.inspect(["w0@test"], timeout=TIMEOUT).registered()["w0@test"]
    revoked = add.apply_async((1, 1), countdown=1.5)
    revoked.revoke()
    until(lambda: revoked.state == "REVOKED")
    assert add.apply_async((1, 1), exchange="media", routing_key="video.hd").get(TIMEOUT) == 2
    assert note.apply_async(["all"], queue="everyone").get(TIMEOUT) == "all"
    with app.connection_for_read() as connection:
        seen = []
        receiver = app.events.Receiver(connection, {"task-succeeded": seen.append}, routing_key="task.#")
        receiver.on_consume_ready = lambda *_, **__: note.delay("event")
        for _ in receiver.itercapture(timeout=TIMEOUT):
            if any(event["result"] == "'event'" for event in seen):
                break


def test_results_expire_and_a_success_stays(name, workers):
    backend = other_app(workers.url, result_expires=2).backend
    for state in ("STARTED", "SUCCESS", "STARTED"):
        backend.store_result(name, 7, state)
    assert backend.get_task_meta(name, cache=False)["status"] == "SUCCESS"
    until(lambda: backend.get_task_meta(name, cache=False)["status"] == "PENDING")


def test_large_values():
    assert list(map(len, group([text.s(1400000) for _ in range(4)])().get(TIMEOUT))) == [1400000] * 4
    assert chord([text.s(400_000) for _ in range(4)], length.s())().get(TIMEOUT) == 1_600_000
    with pytest.raises(EncodeError, match=r"at most 1500000 bytes, got 2000\d+"):
        text.delay(2_000_000).get(TIMEOUT)
    with pytest.raises(Refused, match="payload.*1048576"):
        note.delay("x" * 2_000_000)


def test_mistakes_are_named(workers):
    for url, error in [
        ("raftdeck://127.0.0.1", "HOST:PORT.*'127.0.0.1'"),
        ("raftdeck://127.0.0.1:1/a;raftdeck://127.0.0.1:1/b", "same name .* a and b"),
        ("raftdeck://guest:secret@127.0.0.1:1", "no user or password"),
        (f"{workers.url}&lease=0", "1 to 86400 for lease, got '0'"),
        (f"{workers.url}&leese=5", "got 'leese'"),
        (f"{workers.url}&ca={workers.file}.absent", "cannot read the ca file.*absent"),
    ]:
        with pytest.raises((ValueError, OSError), match=error):
            other_app(url).send_task(add.name)
    with pytest.raises(ValueError, match="0 to 9, got 10"):
        add.apply_async((1, 1), priority=10)
    with pytest.raises(ValueError, match="no queue"):
        add.apply_async((1, 1), exchange="media", routing_key="audio")


def test_tls_with_a_certificate_and_with_a_token(own_cluster):
    with own_cluster.up("--nodes", "1", "--tls") as secure:
        certs, url = secure.folder / "certs", f"raftdeck://{secure.addresses()}"
        url += f"?ca={certs}/ca.crt"
        with Workers(f"{url}&cert={certs}/client.admin.crt&key={certs}/client.admin.key") as workers:
            workers.start("--max-tasks-per-child", "1")
            secure.run("user", "add", "shop", "--role", "submitter")
            sender = other_app(url, broker_transport_options={"token": secure.run("token", "create", "shop")})
            assert [sender.send_task(add.name, (n, 1)).get(TIMEOUT) for n in range(4)] == [1, 2, 3, 4]
    with pytest.raises(OperationalError, match="no leader replied"):
        app.connection_for_write(url.partition("?")[0], connect_timeout=0.2).ensure_connection(max_retries=0)

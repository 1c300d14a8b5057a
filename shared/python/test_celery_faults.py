"""Tests what becomes of tasks and their jobs when something fails. Each test has an application of its own."""

import json
import os
import random
import signal
import subprocess
import time

import pytest
from celery import chord, group
from celery.exceptions import ChordError, TaskRevokedError, WorkerLostError
from celery_workers import Application, children, other_app
from kombu import Exchange, Queue
from local_cluster import BIN, TIMEOUT, until
from raftdeck import Client, Refused, Unknown, keys_pb2, wire
from raftdeck.celery import framing, housekeeping, messages, repeats
from raftdeck.celery.publisher import Publisher
from raftdeck.celery.settings import Settings
from raftdeck.keys import Keys
from raftdeck.testing import TemporaryNode


@pytest.fixture(scope="module")
def node():
    with TemporaryNode() as shared:
        yield shared


@pytest.fixture
def application(node, name, cleanup):
    return lambda query="", **settings: cleanup.enter_context(Application(f"{node.url}/{name}?{query}", **settings))


def job_of(client, result):
    (job,) = client.jobs(query=f"unique:{result.id}/*")
    return job


def has_started(client, result):
    return any(step.name == "started" for step in client.get(job_of(client, result).id).progress.steps)


@pytest.mark.parametrize(("pool", "is_late"), [("prefork", False), ("gevent", True), ("eventlet", False)])
def test_a_task_that_raises_is_a_failed_job_and_can_be_retried(node, application, pool, is_late):
    own = application(task_acks_late=is_late)
    own.start("--pool", pool)
    result = own.task("fails_once").delay()
    job = node.client.wait(job_of(node.client, result).id, TIMEOUT)
    assert (job.state, own.app.AsyncResult(result.id).state) == (wire.JOB_STATE_DISCARDED, "FAILURE")
    assert job.error.startswith("KeyError: 'first run'") and "in fails_once" in job.error
    node.client.retry(job.id)
    assert node.client.wait(job.id, TIMEOUT).state == wire.JOB_STATE_COMPLETED
    assert result.get(TIMEOUT) == "second run"


def test_a_retry_runs_a_delayed_task_early(node, application):
    own = application()
    own.start()
    result = own.task("add", 1, 1, countdown=3600).delay()
    node.client.retry(job_of(node.client, result).id)
    assert result.get(TIMEOUT) == 2


def test_a_revoke_cancels_the_job_and_a_cancel_revokes_the_task(node, application):
    own = application()
    revoked = own.task("add", 1, 1, countdown=3600).delay()
    revoked.revoke()
    assert job_of(node.client, revoked).state == wire.JOB_STATE_CANCELLED
    unsent = (own.task("add", 1, 1) | own.task("add", 1)).delay()
    unsent.revoke()
    total = chord([own.task("add", 1, 1), own.task("add", 1, 1, countdown=3600)], own.task("total")).delay()
    own.start()
    (scheduled,) = until(lambda: own.app.control.inspect(["w0@test"], timeout=2).scheduled())["w0@test"]
    assert scheduled["request"]["id"] == total.parent[1].id
    node.client.cancel(job_of(node.client, total.parent[1]).id)
    for result in (revoked, unsent):
        with pytest.raises(TaskRevokedError):
            result.get(TIMEOUT)
    until(total.failed)
    assert node.client.wait(job_of(node.client, unsent).id, TIMEOUT).state == wire.JOB_STATE_CANCELLED


@pytest.mark.parametrize("step", ["celery.worker.pidbox:Pidbox", "raftdeck.celery.housekeeping:Step"])
def test_a_worker_that_is_asked_while_it_starts_lists_the_scheduled_tasks(application, step):
    own = application(pause_after=step)
    later = own.task("add", 1, 1, countdown=3600).delay()
    own.start("--without-gossip", "--without-mingle")
    until(own.runs)
    scheduled = own.app.control.inspect(["w0@test"], timeout=TIMEOUT).scheduled()["w0@test"]
    later.revoke()  # Both cases use one queue.
    assert [task["request"]["id"] for task in scheduled] == [later.id]


@pytest.mark.parametrize(("is_late", "crashes"), [(True, 2), (False, 1)])
def test_a_task_that_kills_its_machine_fails_alone(node, application, is_late, crashes):
    own = application("max_attempts=2&lease=2&isolate=true", task_acks_late=is_late)
    guilty = own.task("hold").on_error(own.task("errback")).delay()
    others = group(own.task("add", n, n) for n in range(3)).delay()
    queue = job_of(node.client, guilty).queue
    for crash in range(crashes):
        worker = own.start()
        until(lambda crash=crash: own.runs().count("hold") > crash)
        until(lambda crash=crash: crash + 1 < crashes or has_started(node.client, guilty))
        node.client.pause(queue)
        if crash:  # The worker gives the other suspects back.
            until(lambda: node.client.count("running", queue=queue) == 1)
        own.kill(worker)
        node.client.resume(queue)
    own.start()
    assert others.get(TIMEOUT) == [0, 2, 4]
    with pytest.raises(WorkerLostError, match="outcome is unknown"):
        guilty.get(2 * TIMEOUT)
    assert node.client.wait(job_of(node.client, guilty).id, TIMEOUT).state == wire.JOB_STATE_DISCARDED
    assert own.runs().count("hold") == crashes and "WorkerLostError" not in own.runs()


def test_a_crash_that_the_keeper_saw_runs_the_error_callback(node, application):
    own = application(task_acks_late=False)
    result = own.task("hold").on_error(own.task("errback")).delay()
    worker = own.start()
    until(lambda: own.runs() and has_started(node.client, result))
    own.kill(worker, with_keeper=False)
    own.start()
    job = node.client.wait(job_of(node.client, result).id, TIMEOUT)
    assert "crashed" in job.error and own.runs() == ["hold", "WorkerLostError"]


def test_a_started_task_does_not_expire_and_a_terminated_one_can_be_retried(node, application):
    own = application("lease=3", task_acks_late=False)
    worker = own.start()
    own.task("add", 1, 1).delay().get(TIMEOUT)
    result = own.task("hold", expires=8).delay()
    until(lambda: "hold" in own.runs() and has_started(node.client, result))
    own.kill(worker)
    own.start()
    job = job_of(node.client, result).id
    until(lambda: len(node.client.get(job).progress.log) >= 3)  # It has waited for three leases.
    assert result.state == "PENDING"
    unlimited = own.task("hold").delay()
    until(lambda: has_started(node.client, unlimited))
    node.client.terminate(job_of(node.client, unlimited).id)
    node.client.retry(job_of(node.client, unlimited).id)
    until(lambda: own.runs().count("hold") == 3)
    job = job_of(node.client, unlimited).id
    until(lambda: [step.value for step in node.client.get(job).progress.steps] == [b"2"])
    own.kill(own.processes[-1])
    own.start()
    until(lambda: node.client.get(job).progress.log)  # The retry, too, runs at most once.
    assert own.runs().count("hold") == 3


def test_a_cancel_stops_a_task_during_a_warm_shutdown(node, application):
    own = application("lease=4")
    result = own.task("hold").delay()
    worker = own.start()
    until(own.runs)
    worker.terminate()
    node.client.terminate(job_of(node.client, result).id)
    worker.wait(TIMEOUT)
    assert result.state == "REVOKED"


def shut_down_before_start(client, own, task):
    """Passes a task to a stopped process, and ends the worker's loop. Returns the worker, that process, and the job."""
    worker = own.start()
    client.wait(job_of(client, own.task("add", 1, 2).delay()).id, TIMEOUT)
    (process,) = children(worker, is_keeper=False)
    os.kill(process, signal.SIGSTOP)
    job = job_of(client, task.delay())

    def is_passed(stats):
        writes = stats["pool"]["writes"]
        return writes["total"] + writes["inqueues"]["active"] == 2

    until(lambda: any(map(is_passed, (own.app.control.inspect(limit=1).stats() or {}).values())))
    worker.terminate()
    until(lambda: "loop ended" in own.runs())
    return worker, process, job


@pytest.mark.parametrize("size", [0, 700_000], ids=["small", "larger than a pipe"])
def test_a_task_that_starts_in_a_warm_shutdown_completes_its_job(node, application, size):
    own = application(note_shutdown=True)
    own.release()
    worker, process, job = shut_down_before_start(node.client, own, own.task("hold", "x" * size))
    os.kill(process, signal.SIGCONT)
    worker.wait(TIMEOUT)
    assert node.client.get(job.id).state == wire.JOB_STATE_COMPLETED


def test_a_task_that_starts_late_in_a_warm_shutdown_can_be_terminated(node, application):
    own = application("lease=4", note_shutdown=True)
    worker, process, job = shut_down_before_start(node.client, own, own.task("hold"))
    time.sleep(2 * housekeeping.LOST_EVERY)  # The worker looks for running tasks, and finds none.
    os.kill(process, signal.SIGCONT)
    until(lambda: "hold" in own.runs())
    node.client.terminate(job.id)
    assert worker.wait(TIMEOUT) == 0


def test_a_cold_shutdown_gives_the_task_of_a_greenlet_back(application):
    own = application()
    own.task("hold").delay()
    worker = own.start("--pool", "gevent")
    until(own.runs)
    worker.send_signal(signal.SIGQUIT)
    own.start()
    until(lambda: own.runs() == ["hold", "hold"])


def test_a_strategy_that_answers_messages_itself_settles_their_jobs(node, application):
    own = application()
    own.start()
    results = [own.task("answered", method).delay() for method in ("ack", "reject")] + [own.task("absent").delay()]
    jobs = [node.client.wait(job_of(node.client, result).id, TIMEOUT) for result in results]
    assert [job.state for job in jobs] == [wire.JOB_STATE_COMPLETED, *[wire.JOB_STATE_DISCARDED] * 2]
    assert jobs[2].error == "NotRegistered: this worker has no task 'celery_app.absent'"


def test_a_finished_task_keeps_no_key_and_is_not_sent_again(node, application, monkeypatch):
    submit = Publisher._submit

    def finish_before_the_reply(publisher, job, timeout):
        monkeypatch.undo()
        submit(publisher, job, timeout)
        node.client.cancel_all(f"unique:{job.unique.key}")
        raise Unknown("the reply is lost")

    monkeypatch.setattr(Publisher, "_submit", finish_before_the_reply)
    job = job_of(node.client, application().task("add", 1, 1).delay())
    assert not node.client.submit(
        job.handler, queue=job.queue, unique=job.unique_key, allow_unknown_handler=True
    ).duplicate


@pytest.mark.parametrize("query", ["", "deduplicate=5"])
def test_a_second_run_keeps_its_keys_for_an_hour(application, monkeypatch, query):
    submitted = []
    monkeypatch.setattr(repeats, "current_sender", lambda: repeats.Sender("task", is_repeat=True))
    monkeypatch.setattr(Publisher, "_submit", lambda _, job, timeout: submitted.append(job))
    application(query).task("add", 1, 1).delay()
    assert [job.unique.period_ms for job in submitted] == [3_600_000]


def test_an_unbound_queue_gets_no_broadcasts(application):
    exchange = Exchange("news", "fanout")
    received = []
    with application().app.connection() as connection:
        queue = Queue("reader", exchange).bind(connection.default_channel)
        with connection.Consumer(queue, callbacks=[lambda body, _: received.append(body)], no_ack=True):
            connection.Producer().publish("first", exchange=exchange)
            connection.drain_events(timeout=TIMEOUT)
            queue.queue_unbind()
            connection.Producer().publish("second", exchange=exchange)
            with pytest.raises(TimeoutError):
                connection.drain_events(timeout=1)
    assert received == ["first"]


def test_the_search_for_a_repeated_message_needs_only_the_groups_of_its_queue(node, name, monkeypatch):
    list_jobs = Client.jobs

    def list_while_a_group_is_down(client, queue="", **options):
        if not queue:
            raise Unknown("a group has no leader")
        return list_jobs(client, queue=queue, **options)

    monkeypatch.setattr(Client, "jobs", list_while_a_group_is_down)
    jobs = [wire.NewJob(queue=name + suffix, unique=wire.Unique(key="id//1")) for suffix in ("-a", "-b@3", "-c")]
    for job in jobs[:2]:
        node.client.submit("echo", queue=job.queue, unique=job.unique.key)
    assert Publisher(Settings.parse([node.url], {}))._missing(jobs) == jobs[2:]


def test_a_second_run_does_not_repeat_a_task_that_has_finished(node, application):
    own = application()
    own.start("-c", "2")
    sent = own.task("sends_and_requeues", True).delay().get(TIMEOUT)
    assert node.client.count(query=f"unique:{sent}/*") == 1


def test_a_second_run_sends_other_arguments_under_the_same_task_id(node, application):
    own = application()
    own.start()
    for sender, sent in [("sender", "account"), ("same", "same")]:
        own.task("sends_another_each_run", sent, task_id=sender).delay()
        (job,) = node.client.jobs(handler="celery_app.sends_another_each_run", query=f"unique:{sender}/*")
        node.client.wait(job.id, TIMEOUT)
        assert len(node.client.jobs(handler="celery_app.text", query=f"unique:{sent}/*")) == 2


def test_a_retry_counts_as_a_failed_attempt(node, application):
    own = application()
    own.start()
    result = own.task("flaky", 1).delay()
    result.get(TIMEOUT)
    retry, first = node.client.jobs(query=f"unique:{result.id}/*")
    for job in (first, retry):
        node.client.wait(job.id, TIMEOUT)
    listed = json.loads(subprocess.check_output([BIN / "raftdeck", "--connect", node.address, "queues", "--json"]))
    (figures,) = next(queue["handlers"] for queue in listed["queues"] if queue["name"] == first.queue)
    assert (figures["completed"], figures["failed"]) == (1, 1)


def test_a_second_run_does_not_repeat_its_retry(node, application):
    own = application()
    first = (own.task("retries_and_requeues") | own.task("text", 1, immutable=True)).delay().parent
    job = job_of(node.client, first)
    own.start()
    assert node.client.wait(job.id, TIMEOUT).attempt > 1
    assert node.client.count(query=f"unique:{first.id}/*") == 2


def test_a_second_run_does_not_repeat_what_an_eager_call_has_sent(node, application):
    own = application()
    own.start()
    own.task("sends_in_eager_call").delay().get(TIMEOUT)
    assert node.client.count(query="unique:of-eager-call/*") == 1


def test_a_prefixed_worker_obeys_no_other_application(raftdeck_node, cleanup):
    own = cleanup.enter_context(Application(raftdeck_node.url, broker_transport_options={"global_keyprefix": "shop:"}))
    own.start()
    until(lambda: own.app.control.ping(["w0@test"]))
    other_app(raftdeck_node.url).control.revoke("foreign")
    own.app.control.revoke("own")
    assert own.app.control.inspect(["w0@test"], timeout=TIMEOUT).revoked() == {"w0@test": ["own"]}


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_reserved_task_does_not_start_without_its_lease(node, application, pool):
    own = application("lease=2")
    own.task("hold").delay()
    reserved = own.task("add", 1, 1).delay()
    worker = own.start("--pool", pool)
    until(lambda: own.runs() and job_of(node.client, reserved).state == wire.JOB_STATE_RUNNING)
    queue = job_of(node.client, reserved).queue
    node.client.pause(queue)  # A claim of the worker may still wait.
    os.killpg(worker.pid, signal.SIGSTOP)
    until(lambda: job_of(node.client, reserved).state == wire.JOB_STATE_AVAILABLE)
    node.client.suspend(job_of(node.client, reserved).id)
    node.client.resume(queue)
    own.release()
    os.killpg(worker.pid, signal.SIGCONT)
    assert own.task("add", 2, 2).delay().get(TIMEOUT) == 4
    assert reserved.id not in own.runs()


def test_a_task_that_exits_its_thread_is_a_failed_job(node, application):
    own = application(task_acks_late=False)
    own.start("--pool", "threads")
    assert "WorkerLostError" in node.client.wait(job_of(node.client, own.task("exits").delay()).id, TIMEOUT).error


def test_chains_pass_a_full_queue_and_a_second_run_sends_nothing_twice(node, application):
    own = application()
    chained = (own.task("hold") | own.task("add", 1, 2, immutable=True)).delay()
    own.start("--prefetch-multiplier", "1")
    until(own.runs)
    filler = own.task("add", 0, 0).delay()
    node.client.set_limits(job_of(node.client, filler).queue, waiting=1)
    own.release()
    assert chained.get(TIMEOUT) == 3
    requeued = own.task("sends_and_requeues").delay()
    assert own.app.AsyncResult(requeued.get(TIMEOUT)).get(TIMEOUT) == 2
    assert node.client.count(query=f"unique:{requeued.result}/*") == 1


def test_a_time_limit_holds_while_the_cluster_stalls(own_cluster, cleanup):
    own = cleanup.enter_context(Application(own_cluster.up("--nodes", "1").celery_url()))
    pid = own_cluster.status()["nodes"][0]["pid"]
    result = own.task("hold", time_limit=2).delay()
    worker = own.start("-E")
    until(own.runs)
    (child,) = children(worker, is_keeper=False)
    os.kill(pid, signal.SIGSTOP)
    try:
        until(lambda: child not in children(worker, is_keeper=False))
    finally:
        os.kill(pid, signal.SIGCONT)
    until(result.failed)


def test_a_chord_outlasts_results_or_fails_with_an_error(application):
    own = application(result_expires=1)
    limited = other_app(own.url, result_chord_expires=1)
    for sender, label in [(own.app, "lasts"), (limited, "expires")]:
        parts = [sender.signature("celery_app.add", (1, 1), countdown=delay) for delay in (0, 5)]
        callback = sender.signature("celery_app.total", task_id=label).on_error(own.task("errback"))
        chord(parts, callback, app=sender).delay()
    own.start()
    until(lambda: {"lasts", ChordError.__name__} <= set(own.runs()))


@pytest.mark.parametrize(("strategy", "order"), [("round_robin", "ababaa"), ("priority", "bbaaaa")])
def test_a_worker_serves_its_queues_as_on_redis(application, strategy, order):
    own = application(f"queue_order_strategy={strategy}")
    taken = []
    with own.app.connection_for_read() as connection:
        for queue in "aaaabb":
            connection.Producer().publish(queue, routing_key=queue)
        queues = [own.app.amqp.queues[queue] for queue in "ba"]
        with connection.Consumer(queues, callbacks=[lambda body, _: taken.append(body)], no_ack=True):
            for _ in order:
                connection.drain_events(timeout=TIMEOUT)
    assert "".join(taken) == order


def test_a_prefixed_worker_runs_the_stored_tasks_of_release_0_3_and_nothing_else(raftdeck_node, cleanup):
    client = raftdeck_node.client
    unnamed = other_app(raftdeck_node.url)
    foreign, old = (unnamed.send_task("celery_app.add", (n, n)) for n in (1, 2))
    unnamed.backend.store_result("stored", 7, "SUCCESS")
    message = messages.decode(client.get(job_of(client, old).id).payload)
    del message["properties"][messages.SENT]
    client.suspend(job_of(client, old).id)
    client.submit("celery_app.add", messages.encode(message), queue="celery", allow_unknown_handler=True)
    own = cleanup.enter_context(Application(raftdeck_node.url, broker_transport_options={"global_keyprefix": "shop:"}))
    own.start()
    assert [own.app.AsyncResult(task_id).get(TIMEOUT) for task_id in ("stored", old.id)] == [7, 4]
    assert foreign.id not in own.runs()


@pytest.mark.parametrize(
    ("path", "rights"),
    [("/shop", ["--queue", "shop.celery", "--key-prefix", "celery/apps/shop/"]), ("", ["--queue", "celery"])],
)
def test_a_limited_user_runs_a_worker_that_reports_no_secret(own_cluster, cleanup, caplog, path, rights):
    secure = own_cluster.up("--nodes", "1", "--tls")
    secure.run("user", "add", "shop", "--role", "worker", "--role", "submitter", *rights)
    token, ca = secure.run("token", "create", "shop").strip(), secure.credentials()["ca"]
    options = {"token": token, f"foreign{path}": {"password": "marked"}}
    own = Application(f"raftdeck://{secure.addresses()}{path}?ca={ca}", broker_transport_options=options)
    cleanup.enter_context(own).start()
    assert chord([own.task("add", 1, 1), own.task("add", 2, 2)], own.task("total")).delay().get(TIMEOUT) == 6
    reported = str(own.app.control.inspect(["w0@test"], timeout=TIMEOUT).stats()["w0@test"])
    assert token not in reported and "marked" not in reported
    assert f"ignores the transport option foreign{path}" in caplog.text
    with Client(secure.addresses(), ca=ca, token=token) as client, pytest.raises(Refused):
        Keys(client).call(keys_pb2.RangeRequest(key=b"celery/queues/celery2/tasks/a"))


def test_urls_and_broadcasts_are_read_or_refused_whatever_they_hold(monkeypatch):
    monkeypatch.setattr(framing, "VALUE_BYTES_MAX", 40)
    words = ["n1:7101", "[::1]:1", ",", "/", "?", "&", "=", "lease", "5", "0", "%2F", "ü", "{a}", "@", "x" * 50]
    for seed in range(1000):
        draw = random.Random(seed)
        try:
            name = Settings.parse(["raftdeck://n1:1" + "".join(draw.choices(words, k=draw.randrange(6)))], {}).name
            assert messages.queue_name(name, "q") == f"{name}.q".removeprefix("" if name else "."), seed
        except ValueError as error:
            assert str(error).startswith("expected"), seed
        bodies = [draw.randbytes(draw.randrange(20)) for _ in range(draw.randint(1, 4))]
        encoded = [messages.encode({"body": body, "properties": {"delivery_info": {}}}) for body in bodies]
        pieces = [piece for value in encoded for piece in framing.pieces(value) for _ in range(draw.randint(1, 2))]
        reader = framing.Reader()
        assert [message["body"] for piece in pieces for message in reader.read(piece)] == bodies, seed
        assert len(reader.read(pieces[0][: draw.randrange(len(pieces[0]))])) <= len(bodies), seed


def test_a_backlog_of_events_is_merged_into_lists_that_any_monitor_reads():
    def event(key, body):
        properties = {"delivery_info": {"routing_key": key}}
        return messages.encode({"body": json.dumps(body), "content-type": "application/json", "properties": properties})

    values = [event("task.started", {"n": n}) for n in range(30)] + [event("task.multi", [{"n": 30}, {"n": 31}])]
    merged = framing.merged_events([*values, event("worker.heartbeat", {})])
    assert [json.loads(messages.decode(value)["body"]) for value in merged] == [[{"n": n} for n in range(32)], {}]

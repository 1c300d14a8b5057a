"""An ordinary Celery application. Its URLs come from `CELERY_BROKER_URL` and `CELERY_RESULT_BACKEND`."""

import ctypes
import json
import os
import time

from celery import Celery, Task, current_task, group, signals
from celery.exceptions import Reject
from celery.worker.request import Request
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.utils.imports import symbol_by_name

app = Celery("shop")
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    task_queues=[
        Queue("celery"),
        Queue("mail:urgent"),
        Queue("parts@3"),
        Queue("video", Exchange("media", "topic"), "video.#"),
        Broadcast("everyone"),
    ],
)
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


def pause_after(step):
    """Stops the worker's start after a boot step, until it has received a command."""
    start = step.start

    def start_and_pause(self, worker):
        start(self, worker)
        received = worker.connection.transport.inbox.work
        before = len(received)
        with open(os.environ["RUNS"], "a") as runs:
            runs.write("paused\n")
        while len(received) == before:
            time.sleep(0.05)

    step.start = start_and_pause


if boot_step := app.conf.get("pause_after"):
    pause_after(symbol_by_name(boot_step))


def note_shutdown():
    with open(os.environ["RUNS"], "a") as runs:
        runs.write("loop ended\n")


if app.conf.get("note_shutdown"):
    app.loader.on_worker_shutdown = note_shutdown

if lacking := app.conf.get("request_lacks"):
    delattr(Request, lacking)
    app.backend.as_uri()  # as the banner of a worker that is not quiet


def record(name):
    """Notes a run in the file `RUNS`, with its process and its job."""
    job = (current_task.request.properties or {}).get("raftdeck", {}).get("job")
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(f"{name}\t{os.getpid()}\t{job}\n")


@app.task(bind=True)
def add(self, a, b):
    record(self.request.id)
    return a + b


@app.task(bind=True)
def total(self, numbers):
    record(self.request.id)
    return sum(numbers)


@app.task(bind=True, max_retries=5)
def flaky(self, value):
    if not self.request.retries:
        raise self.retry(countdown=0.2)
    record(self.request.id)
    return value


@app.task(name="sleep")
def sleep(seconds, holds_gil=False):
    record(f"sleep {seconds}")
    (ctypes.PyDLL(None) if holds_gil else time).sleep(seconds)
    return seconds


@app.task(name="größe:note")
def note(text):
    record(text)
    return text


@app.task
def text(size):
    return "x" * size


@app.task
def reject():
    raise Reject("never", requeue=False)


@app.task(bind=True)
def grow(self):
    self.add_to_chord(add.s(10, 10))
    return 1


@app.task(bind=True)
def replaced(self):
    return self.replace(group(add.s(1, 1), add.s(2, 2)) | total.s())


@app.task
def length(texts):
    return sum(map(len, texts))


@app.task
def hold(padding=""):
    record("hold")
    while not os.path.exists(os.environ["RUNS"] + ".released"):
        time.sleep(0.05)


@app.task
def errback(request, error, traceback):
    record(type(error).__name__)


@app.task(bind=True)
def fails_once(self):
    if not self.request.delivery_info["redelivered"]:
        time.sleep(0.1)
        raise KeyError("first run")
    return "second run"


@app.task(bind=True)
def sends_and_requeues(self, waits=False):
    sent = add.apply_async((1, 1), task_id=f"of-{self.request.id}")
    if not self.request.delivery_info["redelivered"]:
        while waits and app.connection().transport.cluster.count("unfinished", query=f"unique:{sent.id}/*"):
            time.sleep(0.05)
        raise Reject("again", requeue=True)
    return sent.id


@app.task(bind=True)
def sends_another_each_run(self, task_id):
    is_second = self.request.delivery_info["redelivered"]
    text.apply_async((int(is_second),), task_id=task_id, argsrepr="hidden")
    if not is_second:
        raise Reject("again", requeue=True)


@app.task(bind=True)
def sends_in_eager_call(self, is_inner=False):
    # Celery 5.3 does not set `request.is_eager` when a task applies itself.
    if is_inner:
        add.apply_async((1, 1), task_id="of-eager-call")
        return
    self.apply((True,), throw=True)
    if not self.request.delivery_info["redelivered"]:
        raise Reject("again", requeue=True)


@app.task(bind=True)
def retries_and_requeues(self):
    if not self.request.retries:
        retry = self.retry(countdown=3600, throw=False)
        raise retry if self.request.delivery_info["redelivered"] else Reject("again", requeue=True)


@app.task
def exits():
    raise SystemExit(3)


@app.task(after_return=lambda *_: os._exit(1))
def dies_after_success():
    pass


@app.task(bind=True)
def dies_after_its_retry(self):
    if not (self.request.retries or self.request.delivery_info["redelivered"]):
        self.retry(countdown=0, throw=False)
        while not self.AsyncResult(self.request.id).successful():
            time.sleep(0.05)
        os._exit(1)
    record("effect")


class Answering(Task):
    """Answers its messages without the pool, as extensions do that collect tasks."""

    def Strategy(self, task, app, consumer):
        def receive(message, *_, **__):
            request = Request(message, app=app, task=task)
            signals.task_received.send(sender=consumer, request=request)
            getattr(message, request.args[0])()

        return receive


@app.task(base=Answering)
def answered(method):
    raise AssertionError("it never runs")

"""Further tasks of `celery_app`, which use extensions of Celery."""

import os

from celery_app import app, hold
from celery_batches import Batches
from celery_progress.backend import ProgressRecorder
from celery_singleton import Singleton


@app.task(base=Batches, flush_every=4, flush_interval=0.5, name="celery_app.click")
def click(requests):
    with open(os.environ["RUNS"], "a") as runs:
        runs.writelines(f"{request.args[0]}\n" for request in requests)


@app.task(base=Singleton)
def single():
    hold.run()


@app.task(name="celery_app.sends_single")
def sends_single():
    return single.delay().id


@app.task(bind=True, name="celery_app.reports")
def reports(self):
    ProgressRecorder(self).set_progress(1, 4)
    hold.run()

"""Starts and kills workers of `celery_app`."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

from celery import Celery
from local_cluster import until

HERE = Path(__file__).resolve().parent


class Workers:
    """Starts workers of the application, and reads which tasks they have run."""

    def __init__(self, url, settings=None):
        self.settings = json.dumps(settings or {})
        self.url, self.processes = url, []
        self.environment = {}
        self.folder = tempfile.TemporaryDirectory(prefix="raftdeck-celery-")
        self.file = Path(self.folder.name, "runs")
        self.file.touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            self.kill(process)
        self.folder.cleanup()

    def start(self, *options):
        environment = {
            "CELERY_BROKER_URL": self.url,
            "CELERY_RESULT_BACKEND": backend_of(self.url),
            "RUNS": str(self.file),
        }
        command = [sys.executable, "-m", "celery", "-q", "-A", "celery_app", "worker", "-l", "warning", "-c", "2"]
        command += ["-n", f"w{len(self.processes)}@test", *options]
        environment |= {**os.environ, "PYTHONWARNINGS": "ignore", "SETTINGS": self.settings, **self.environment}
        self.processes.append(subprocess.Popen(command, cwd=HERE, env=environment, start_new_session=True))
        return self.processes[-1]

    def kill(self, process, with_keeper=True):
        """With its keeper, that is like the end of its machine."""
        if process.poll() is None:
            for pid in [*(children(process, True) if with_keeper else []), -process.pid]:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            process.wait()

    def runs(self):
        return [run[0] for run in self.detailed_runs()]

    def detailed_runs(self):
        """Returns the name, the process and the job of each run."""
        return [line.split("\t") for line in self.file.read_text().splitlines()]

    def release(self):
        """Lets the task `hold` return."""
        self.file.with_suffix(".released").touch()


class Application(Workers):
    """Sends the tasks of `celery_app` by their names."""

    def __init__(self, url, **settings):
        super().__init__(url, settings)
        self.app = other_app(url, **settings)

    def task(self, name, *arguments, **options):
        return self.app.signature(f"celery_app.{name}", arguments, **options)

    def start(self, *options):
        return super().start("-Q", "celery", "-c", "1", *options)


def children(process, is_keeper):
    """Returns the ids of the keeper of a worker, or those of its pool."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parent, own_group = map(int, (folder / "stat").read_text().rpartition(")")[2].split()[1:3])
            if parent == process.pid and (own_group != parent) == is_keeper:
                found.append(int(folder.name))
    return found


def other_app(url, **settings):
    own = Celery(broker=url, backend=backend_of(url), set_as_current=False)
    own.conf.update(settings)
    return own


def backend_of(url):
    return "raftdeck://" if url.startswith("raftdeck:") else url


@contextmanager
def redis_socket(folder):
    path = folder / "redis"
    with subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", path, "--save", ""], cwd=folder) as server:
        try:
            until(path.exists)
            yield path
        finally:
            server.kill()

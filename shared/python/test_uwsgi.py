"""uWSGI forks without telling Python, and `sys.executable` is not an interpreter there."""

import json
import os
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection

from celery_workers import Workers
from local_cluster import TIMEOUT

APPLICATION = """
import json, os
from celery import Celery
from raftdeck import Client, keeper

app = Celery(broker="raftdeck://" + os.environ["NODE"], backend="raftdeck://")
client = Client(os.environ["NODE"])
client.submit("echo", "before the fork")

def application(environ, start_response):
    total = app.send_task("celery_app.add", (1, 2)).get(50)
    pongs = app.control.ping(["w0@test"], timeout=50)
    start_response("200 OK", [])
    return [json.dumps([client.submit("echo").id, total, len(pongs), keeper._interpreter()]).encode()]
"""


def test_the_client_tasks_and_remote_control_work(raftdeck_node, cleanup, tmp_path):
    cleanup.enter_context(Workers(raftdeck_node.url)).start()
    (tmp_path / "web.py").write_text(APPLICATION)
    listener = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    command = ["uwsgi", "--http-socket", f"fd://{listener.fileno()}", "--wsgi-file", tmp_path / "web.py"]
    command += ["--master", "--processes", "2", "--die-on-term", "--need-app"]
    variables = {**os.environ, "NODE": raftdeck_node.address}
    server = cleanup.enter_context(subprocess.Popen(command, env=variables, pass_fds=[listener.fileno()]))
    cleanup.callback(server.terminate)
    jobs = set()
    for _ in range(6):
        with closing(HTTPConnection(*listener.getsockname(), timeout=2 * TIMEOUT)) as connection:
            connection.request("GET", "/")
            job, total, pongs, interpreter = json.load(connection.getresponse())
        assert (total, pongs, os.path.basename(interpreter)[:6]) == (3, 1, "python")
        jobs.add(job)
    assert len(jobs) == 6

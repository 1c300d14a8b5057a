"""A worker's end of the socket to its agent."""

import os
import select
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

from .settings import Settings

# It finds this package where the worker has found it.
PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; import raftdeck.celery.agent as agent; agent.main()"

STOP_WITHIN = 15.0  # seconds


class AgentEnded(ConnectionError):
    """Celery then connects again, which starts another agent."""

    def __init__(self) -> None:
        super().__init__("the process that talks to the cluster for this worker has ended")


class Link:
    def __init__(self, settings: Settings) -> None:
        own, other = socket.socketpair()
        with other:
            for end in (own, other):
                os.set_blocking(end.fileno(), True)  # gevent makes sockets that are not
            # In a session of its own, it does not get the Ctrl-C of the worker.
            command = [sys.executable, "-c", PROGRAM, *sys.path]
            self._process = subprocess.Popen(command, stdin=other.fileno(), start_new_session=True)
        self.descriptor = own.detach()
        self._agent = Connection(self.descriptor)
        self._poll = select.poll()
        self._poll.register(self.descriptor, select.POLLIN)
        self._sending = threading.Lock()
        self._pid = os.getpid()
        self.send(self._pid, settings)
        self.receive(None)  # Its start must not count against a caller's wait for replies.

    def send(self, *command: Any) -> None:
        """If the agent has ended, `receive` says so. A child of `fork()` sends nothing."""
        if self._pid == os.getpid():
            with self._sending, suppress(OSError):
                self._agent.send(command)

    def receive(self, timeout: float | None) -> tuple[Any, ...] | None:
        if not self._poll.poll(None if timeout is None else max(timeout, 0) * 1000):
            return None
        try:
            return tuple(self._agent.recv())
        except (EOFError, OSError):
            raise AgentEnded from None

    def close(self) -> None:
        """Waits until the agent has recorded the acknowledgements, and has given the other jobs back."""
        self.send("stop")
        self._agent.close()
        if self._pid == os.getpid():
            try:
                self._process.wait(STOP_WITHIN)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()

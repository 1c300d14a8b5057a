"""`python -m raftdeck worker MODULE:NAME --processes N`: runs a worker in several processes.

The supervisor restarts processes that exit. This also deals with stuck handlers, since a process can be stopped and a
thread cannot: a worker with a stuck handler finishes its other jobs and exits. If the handler has timed out, the
process *retires*: it takes no more jobs, and its replacement starts at once.

A setup error, such as refused credentials or an application that cannot be loaded, stops all processes, and the
command exits with 2. Loading means importing the module and running its startup hooks. Once a process has loaded the
application, a failure to do so no longer counts as a setup error, because its cause may be a brief outage.
"""

import argparse
import importlib
import itertools
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from typing import NoReturn

from .errors import Error
from .forks import on_signals
from .worker import Worker, checked_concurrency, logger

# In seconds.
LOOK_EVERY = 0.2
RESTART_AFTER = 1.0

# The exit code for a setup error, which a restart would not fix.
MISTAKE = 2

# A worker process reports these errors with rarer codes, because native code in a handler may also exit with 2.
MISTAKE_OF_PROCESS = 78  # EX_CONFIG
NOT_LOADED = 75  # EX_TEMPFAIL

# These signals come from outside, so a process that they kill is restarted even if it had not finished loading.
KILLED = (-signal.SIGTERM, -signal.SIGKILL)

# What a process tells its supervisor, in this order.
LOADED = b"."
RETIRING = b"!"

LOG_LEVELS = ("debug", "info", "warning", "error", "critical")


class WrongPath(Exception):
    """`MODULE:NAME` does not name a worker."""


class Process(subprocess.Popen[bytes]):
    """One worker process. Its standard input is a socket, on which it reports to the supervisor."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.channel, other_end = socket.socketpair()
        self.channel.setblocking(False)
        command = [sys.executable, "-m", "raftdeck", *sys.argv[1:], "--number", str(number)]
        with other_end:
            # Use a new session, so that the process gets each signal only once, from us.
            super().__init__(command, stdin=other_end.fileno(), start_new_session=True)

    def has_said(self, word: bytes) -> bool:
        with suppress(BlockingIOError):
            return word in self.channel.recv(len(LOADED + RETIRING), socket.MSG_PEEK)
        return False


def load(path: str) -> Worker:
    module, _, name = path.partition(":")
    try:
        worker = getattr(importlib.import_module(module), name or "worker", None)
    except ModuleNotFoundError as error:
        if error.name != module:
            raise
        raise WrongPath(f"there is no module {module}; expected MODULE:NAME, such as app:worker") from None
    if not isinstance(worker, Worker):
        raise WrongPath(f"{module} has no Worker named {name or 'worker'}")
    return worker


def exit_now(code: int) -> NoReturn:
    """Exits without waiting for the application's threads."""
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


def exit_unloaded(error: BaseException) -> NoReturn:
    sys.excepthook(type(error), error, error.__traceback__)
    exit_now(NOT_LOADED)


def configure(worker: Worker, arguments: argparse.Namespace) -> None:
    worker.name += f"-{arguments.number}"
    worker._stops_if_stuck = True
    worker._queues = arguments.queues or worker._queues
    worker._concurrency = arguments.concurrency or worker._concurrency
    logging.basicConfig(format=f"%(asctime)s {worker.name} %(levelname)s %(message)s")
    if arguments.log_level:
        logging.root.setLevel(arguments.log_level.upper())
        logger.setLevel(arguments.log_level.upper())
    elif not logger.level:
        logger.setLevel(logging.INFO)


def work(arguments: argparse.Namespace) -> None:
    """Runs one worker process. Its standard input closes when the supervisor exits."""
    supervisor = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    try:
        worker = load(arguments.path)
    except WrongPath as error:
        print(f"error: {error}", file=sys.stderr)
        exit_now(NOT_LOADED)
    except BaseException as error:
        exit_unloaded(error)
    in_hooks = threading.Event()

    def tell(word: bytes) -> None:
        with suppress(OSError):  # The supervisor may have ended.
            os.write(supervisor, word)

    worker._startups = [in_hooks.set, *worker._startups, in_hooks.clear, partial(tell, LOADED)]
    worker._on_retiring = partial(tell, RETIRING)
    try:
        configure(worker, arguments)

        def stop_with_supervisor() -> None:
            with suppress(ConnectionResetError):
                os.read(supervisor, 1)
            worker.stop()

        threading.Thread(target=stop_with_supervisor, daemon=True).start()
        worker.run()
    except Exception as error:
        if in_hooks.is_set():
            exit_unloaded(error)
        if not isinstance(error, ValueError | Error):
            raise
        print(f"error: {error}", file=sys.stderr)
        sys.exit(MISTAKE_OF_PROCESS)
    if worker._jobs():
        exit_now(0)


def reap(process: Process) -> None:
    """Waits for a process, and kills anything that its handlers left running."""
    process.channel.close()
    process.wait()
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


def replace_retiring(processes: list[Process], retired: list[Process]) -> None:
    """Starts a successor beside each process that retires. At most as many as `processes` are retired at a time."""
    for process in [process for process in retired if process.poll() is not None]:
        retired.remove(process)
        reap(process)
    for place, process in enumerate(processes):
        if process.has_said(RETIRING) and len(retired) < len(processes):
            retired.append(process)
            # The number is part of the worker's name, which must be unique.
            taken = {other.number for other in processes + retired}
            processes[place] = Process(next(number for number in itertools.count(1) if number not in taken))


def supervise(path: str, count: int) -> int:
    def stop() -> None:
        stops.append(0)
        for process in processes + retired:
            process.send_signal(signal.SIGTERM)

    stops: list[int] = []
    processes: list[Process] = []
    retired: list[Process] = []
    has_ever_loaded = False
    with on_signals(stop):
        processes += [Process(place + 1) for place in range(count)]
        while not stops:
            has_ever_loaded = has_ever_loaded or any(each.has_said(LOADED) for each in processes)
            replace_retiring(processes, retired)
            time.sleep(LOOK_EVERY)
            for place, process in enumerate(processes):
                code = process.poll()
                if code is None or stops:
                    continue
                has_ever_loaded = has_ever_loaded or any(each.has_said(LOADED) for each in processes)
                if code == MISTAKE_OF_PROCESS or (code == NOT_LOADED and not has_ever_loaded):
                    stops.append(MISTAKE)
                elif code not in KILLED and not has_ever_loaded:  # For example, native code has crashed.
                    print(f"error: process {process.number} ended with {code} while it loaded {path}", file=sys.stderr)
                    stops.append(MISTAKE)
                else:
                    logger.warning("process %d has ended with %d; it is started again", process.number, code)
                    reap(process)
                    time.sleep(RESTART_AFTER)
                    processes[place] = Process(process.number)
        for process in processes + retired:
            process.channel.close()  # This also stops a process that started after the signal.
        for process in processes + retired:
            reap(process)
    return stops[0]


def queue_names(text: str) -> list[str]:
    names = [name.strip() for name in text.split(",")]
    if not all(names):
        raise argparse.ArgumentTypeError(f"expected names separated by commas, got {text!r}")
    return names


def main() -> None:
    parser = argparse.ArgumentParser("python -m raftdeck")
    command = parser.add_subparsers(required=True).add_parser("worker", help="run a worker")
    command.add_argument("path", metavar="MODULE:NAME", help="the worker, such as app:worker")
    command.add_argument("--processes", type=int, default=1, metavar="N", help="default: 1")
    command.add_argument("--concurrency", type=int, metavar="N", help="jobs at once in each process")
    command.add_argument(
        "--queues", type=queue_names, action="extend", metavar="A,B", help="default: those that the tasks declare"
    )
    command.add_argument(
        "--log-level", type=str.lower, choices=LOG_LEVELS, help="default: info for the worker's own log"
    )
    command.add_argument("--number", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not 1 <= arguments.processes <= 1000:
        parser.error(f"expected 1 to 1000 processes, got {arguments.processes}")
    if arguments.concurrency is not None:
        try:
            checked_concurrency(arguments.concurrency)
        except ValueError as error:
            parser.error(str(error))
    if arguments.number:
        work(arguments)
    else:
        sys.exit(supervise(arguments.path, arguments.processes))


if __name__ == "__main__":
    main()

"""`python -m raftdeck worker MODULE:NAME --processes N`: runs a worker in several processes.

It replaces those that end. A thread cannot be stopped, but a process can: a worker with a handler that does not stop
finishes its other jobs and ends.
"""

import argparse
import importlib
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress

from .client import Error
from .forks import on_signals
from .worker import Worker, logger

# In seconds.
LOOK_EVERY = 0.2
RESTART_AFTER = 1.0

# The exit code for a mistake that another start does not mend.
MISTAKE = 2

# A process tells that to the supervisor with a rarer code: native code in a handler may also exit with 2.
MISTAKE_OF_PROCESS = 78  # EX_CONFIG


def load(path: str) -> Worker:
    module, _, name = path.partition(":")
    try:
        worker = getattr(importlib.import_module(module), name or "worker", None)
    except ModuleNotFoundError as error:
        if error.name != module:
            raise
        raise ValueError(f"there is no module {module}; expected MODULE:NAME, such as app:worker") from None
    if not isinstance(worker, Worker):
        raise ValueError(f"{module} has no Worker named {name or 'worker'}")
    return worker


def work(path: str, number: int) -> None:
    """Runs one of the processes. Its standard input ends when the supervisor does."""
    supervisor = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    try:
        worker = load(path)
        worker.name += f"-{number}"
        worker._stops_if_stuck = True
        logging.basicConfig(format=f"%(asctime)s {worker.name} %(levelname)s %(message)s")

        def stop_with_supervisor() -> None:
            os.read(supervisor, 1)
            worker.stop()

        threading.Thread(target=stop_with_supervisor, daemon=True).start()
        worker.run()
    except (ValueError, Error) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(MISTAKE_OF_PROCESS)
    except SystemExit as end:  # For example, the module has refused its arguments.
        sys.exit(MISTAKE_OF_PROCESS if end.code == MISTAKE else end.code)
    if worker._jobs():  # An ordinary end would wait for the thread pools of their handlers.
        sys.stdout.flush()
        os._exit(0)


def reap(process: subprocess.Popen[bytes]) -> None:
    """Waits for a process, and ends what its handlers have left running."""
    process.wait()
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


def supervise(path: str, count: int) -> int:
    def start(number: int) -> subprocess.Popen[bytes]:
        # In sessions of their own, they get each signal once.
        command = [sys.executable, "-m", "raftdeck", "worker", path, "--number", str(number)]
        return subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)

    def stop() -> None:
        stops.append(0)
        for process in processes:
            process.send_signal(signal.SIGTERM)

    stops: list[int] = []
    processes: list[subprocess.Popen[bytes]] = []
    with on_signals(stop):
        processes += [start(place + 1) for place in range(count)]
        while not stops:
            time.sleep(LOOK_EVERY)
            for place, process in enumerate(processes):
                if process.poll() == MISTAKE_OF_PROCESS and not stops:
                    stops.append(MISTAKE)
                elif process.returncode is not None and not stops:
                    logger.warning("process %d has ended with %d; it is started again", place + 1, process.returncode)
                    reap(process)
                    time.sleep(RESTART_AFTER)
                    processes[place] = start(place + 1)
        for process in processes:
            assert process.stdin
            process.stdin.close()  # also for one that has started after the signal
        for process in processes:
            reap(process)
    return stops[0]


def main() -> None:
    parser = argparse.ArgumentParser("python -m raftdeck")
    command = parser.add_subparsers(required=True).add_parser("worker", help="run a worker")
    command.add_argument("path", metavar="MODULE:NAME", help="the worker, such as app:worker")
    command.add_argument("--processes", type=int, default=1, metavar="N", help="default: 1")
    command.add_argument("--number", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not 1 <= arguments.processes <= 1000:
        parser.error(f"expected 1 to 1000 processes, got {arguments.processes}")
    if arguments.number:
        work(arguments.path, arguments.number)
    else:
        sys.exit(supervise(arguments.path, arguments.processes))


if __name__ == "__main__":
    main()

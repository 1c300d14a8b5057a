"""Runs the commands of each page of the manual, in their order, in a folder of their own.

In a `console` block, a line with `$ ` is a command that must succeed, and any other is a text that the page's commands
must print. `<!-- not run: WHY -->` in the line before exempts a block, and `<!-- run: COMMAND -->` is a hidden command.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pages
import repository
from programs import Programs, free_etcd_ports

PART = re.compile(r"^<!-- run: ([^\n]*) -->$|^(<!-- not run: [^\n]+ -->\n)?```console\n(.*?)^```$", re.M | re.DOTALL)
PAGES_AT_A_TIME = 2
PAGE_WITHIN_S = 120

# The pages have the usual ports of etcd, which may be in use.
ETCD_PORTS = ("2379", "2389", "2399")

# The folders of the repository whose files the commands may read.
COPIED = ("config", "docs/pictures")


def lines(page: str) -> Iterator[str]:
    for hidden, exemption, block in PART.findall(repository.read(page)):
        if hidden:
            yield f"$ {hidden}"
        elif "$ etcdctl " in block and not shutil.which("etcdctl"):
            print(f"{page}: a block is not run, because etcdctl is not installed")
        elif not exemption:
            yield from filter(None, block.replace("\\\n", "").splitlines())


def script(commands: list[str]) -> str:
    steps = [f"echo {shlex.quote('$ ' + command)}\n{{ {command}\n}} || exit" for command in commands]
    text = "\n".join(["set -o pipefail", *steps])
    for usual, free in zip(ETCD_PORTS, free_etcd_ports(len(ETCD_PORTS)), strict=True):
        text = re.sub(rf"\b{usual}\b", str(free), text)
    return text


def run(programs: Programs, home: Path, commands: list[str]) -> tuple[str | None, str]:
    """Returns how the commands have failed, if they have, and their transcript."""
    with (home / "transcript").open("w+") as transcript:
        shell = subprocess.Popen(
            ["bash", "-c", script(commands)],
            cwd=home,
            env=programs.environment(home),
            stdin=subprocess.DEVNULL,
            stdout=transcript,
            stderr=transcript,
            start_new_session=True,
        )
        try:
            status = shell.wait(PAGE_WITHIN_S)
            failure = f"exits with {status}" if status else None
        except subprocess.TimeoutExpired:
            failure = f"has not ended after {PAGE_WITHIN_S} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
        transcript.seek(0)
        return failure, transcript.read()


def mistakes(programs: Programs, page: str) -> list[str]:
    written = list(lines(page))
    commands = [line.removeprefix("$ ") for line in written if line.startswith("$ ")]
    if not commands:
        return []
    with programs.home() as home:
        for folder in COPIED:
            shutil.copytree(repository.ROOT / folder, home / folder)
        failure, transcript = run(programs, home, commands)
    if failure:
        last = transcript[transcript.rfind("\n$ ") + 1 :]
        return [f"{page}: this command {failure}:\n{last}"]
    outputs = [line for line in written if not line.startswith("$ ")]
    return [f"{page}: no command prints `{line}`" for line in outputs if line not in transcript.splitlines()]


def check(programs: Programs) -> Iterator[str]:
    manual = [page for page in pages.all_pages() if page.startswith("docs/")]
    with ThreadPoolExecutor(PAGES_AT_A_TIME) as pool:
        for found in pool.map(lambda page: mistakes(programs, page), manual):
            yield from found

"""Runs the commands of each page of the manual, in their order, in a folder of their own, and checks their output.

With RAFTDECK_WRITE_DOCS=1, writes the output into the blocks that ask for it. RAFTDECK_PAGES selects pages by a
regular expression.
"""

import importlib.util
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

import blocks
import pages
import repository
from blocks import Block, Step
from programs import Failure, Programs, free_etcd_ports

# Each page runs a cluster, and spends some of its time waiting.
PAGES_AT_A_TIME = int(os.environ.get("RAFTDECK_TEST_CLUSTERS", min(os.cpu_count() or 1, 7) + 1))
PAGE_WITHIN_S = 600

# The pages have the usual ports of etcd, which may be in use.
ETCD_PORTS = ("2379", "2389", "2399")

# The folders of the repository whose files the commands may read.
COPIED = ("config", "docs/pictures")

# These lines enclose each command in a transcript, and so separate it from the outputs.
BEFORE_COMMAND = "--- command"
BEFORE_OUTPUT = "--- output"

# Repeats a command for up to two minutes, until its output matches. Prints only the last output.
REPEAT = """deadline=$((SECONDS + 120))
until output=$({{ {command}
}} 2>&1); grep -qE {pattern} <<<"$output"; do
    ((SECONDS < deadline)) || {{ echo "$output"; exit 1; }}
    sleep 0.2
done
echo "$output"
"""


def runnable(page: str) -> Iterator[Block]:
    text = repository.read(page)
    has_python_packages = all(importlib.util.find_spec(name) for name in ("raftdeck", "pytest"))
    if re.search(r"<!-- file: \w+\.py -->", text) and not has_python_packages:
        print(f"skipped: {page}, because this Python lacks the package raftdeck or pytest")
        return
    for block in blocks.parse(text):
        if any(step.command.startswith("etcdctl ") for step in block.steps) and not shutil.which("etcdctl"):
            print(f"skipped: a block of {page}, because etcdctl is not installed")
        elif "not run" not in block.options:
            yield block


def shell_command(block: Block, step: Step) -> str:
    """Returns a command that succeeds if the step does what its block expects."""
    command = step.command.replace("\\\n", "")
    if "until" in block.options:
        return REPEAT.format(command=command, pattern=shlex.quote(block.options["until"]))
    if command.endswith(" &"):
        # Its output would otherwise appear among that of later commands.
        return f"{command.removesuffix('&')}>>background.log 2>&1 &"
    return command


def lines(page: str) -> Iterator[str]:
    """Yields each command after `$ `, and the lines of its output that are the same in every run."""
    for block in runnable(page):
        for step in block.steps:
            yield f"$ {shell_command(block, step)}"
            if block.pattern is None:
                yield from filter(None, step.shown)


def script(commands: list[str]) -> str:
    steps = ["set -o pipefail"]
    for command in commands:
        steps.append("echo " + shlex.quote(f"\n{BEFORE_COMMAND}\n$ {command}\n{BEFORE_OUTPUT}"))
        steps.append(f"{{ {command}\n}} || exit")
    text = "\n".join(steps)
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


def differences(block: Block, outputs: list[str]) -> Iterator[str]:
    """Compares a block with the output of each of its steps. Of a sample, only the pattern is compared."""
    if block.pattern is not None:
        shown = "\n".join(line for step in block.steps for line in step.shown)
        for source, text in (("output", "\n".join(outputs)), ("sample", shown)):
            if not re.search(block.pattern, text, re.MULTILINE):
                yield f"the {source} of `{block.steps[-1].command}` lacks `{block.pattern}`:\n{text}"
        return
    for step, output in zip(block.steps, outputs, strict=True):
        printed = block.trim(output)
        agrees = step.shown == printed if block.is_generated else set(step.shown) <= {"", *printed}
        if not agrees:
            yield f"`{step.command}` does not print what the page shows, but:\n{output}"


def mistakes(programs: Programs, page: str) -> list[str]:
    written = list(runnable(page))
    if unknown := {option for block in written for option in block.options} - blocks.OPTIONS:
        return [f"{page}: expected one of {sorted(blocks.OPTIONS)} before a block, got {sorted(unknown)}"]
    commands = [shell_command(block, step) for block in written for step in block.steps]
    if not commands:
        return []
    try:
        with programs.home() as home:
            if found := mistakes_in(home, programs, page, written, commands):
                raise Failure("\n".join(found))
    except Failure as failure:
        return [str(failure)]
    return []


def mistakes_in(home: Path, programs: Programs, page: str, written: list[Block], commands: list[str]) -> list[str]:
    for folder in COPIED:
        shutil.copytree(repository.ROOT / folder, home / folder)
    failure, transcript = run(programs, home, commands)
    parts = transcript.replace(str(home), "~").split(f"\n{BEFORE_COMMAND}\n")
    if failure:
        return [f"{page}: this command {failure}:\n{parts[-1]}"]

    writes = "RAFTDECK_WRITE_DOCS" in os.environ
    remaining = (part.partition(f"\n{BEFORE_OUTPUT}\n")[2] for part in parts[1:])
    found: list[str] = []
    for block in written:
        outputs = [next(remaining) for _ in block.steps]
        if writes and block.is_generated:
            for step, output in zip(block.steps, outputs, strict=True):
                step.shown = block.trim(output)
        found.extend(f"{page}: {difference}" for difference in differences(block, outputs))
    if writes:
        (repository.ROOT / page).write_text(blocks.rewrite(repository.read(page), written))
    return found


def check(programs: Programs) -> Iterator[str]:
    selected = os.environ.get("RAFTDECK_PAGES", "")
    manual = [page for page in pages.all_pages() if page.startswith("docs/") and re.search(selected, page)]
    with ThreadPoolExecutor(PAGES_AT_A_TIME) as pool:
        for found in pool.map(lambda page: mistakes(programs, page), manual):
            yield from found

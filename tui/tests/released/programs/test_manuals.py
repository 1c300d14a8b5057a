"""The commands in the manual of each release work with today's programs, and its example files pass today's check."""

import re
import shutil
from dataclasses import dataclass

import examples
import pytest
from local_cluster import BIN
from programs import Programs
from raftdeck import groups as routing
from releases import SELECTED, each_number_of_groups, run, source


@dataclass
class OldPage:
    """A page from before 0.3.0. Later ones say themselves what they need, and which blocks cannot run."""

    setup: str = "true"
    # Commands that need a terminal, other machines or other programs, or take minutes.
    left_out: str = "^$"


OLD_PAGES = {
    "0.1.0": {"README.md": OldPage(left_out=r"^raftdeck +#|^export PATH|raftdeck bench|--seeds")},
    "0.2.0": {
        "README.md": OldPage(left_out=r"^raftdeck +#|^export PATH|etcdctl (watch|elect)"),
        "node/jobs/README.md": OldPage("raftdeck up --nodes 1", r"^cargo run|quiet example"),
        "tui/README.md": OldPage(left_out=r"^raftdeck (down|chaos|recover|up &&)|split-brain +(#|--sim)|new\.toml"),
        "config/README.md": OldPage("raftdeck up --nodes 1 --tls", r"^(?!raftdeck (cert|user|token) )"),
    },
}

# The programs of their own that these pages let users run.
OWN_PROGRAMS = ("report.sh", "scheduler.sh", "server")

JOB_ID = re.compile(
    r"(raftdeck (?:--dir \S+ )?(?:job|retry|cancel|suspend|unsuspend|terminate) |--after |/v1/jobs/|\^job )(\d+)\b"
)

# What a reader does without a command for it in the page: a pattern, and its replacement.
BY_HAND = {
    # An election may have chosen that node, and every release refuses a transfer to the leader.
    r"^raftdeck transfer \w+(?= *(#|$))": r"\g<0> 2>refusal || grep 'is already the leader' refusal || ! cat refusal",
    # Nodes take seconds to read the certificates that the commands before have changed.
    r"^raftdeck user set ": r"until raftdeck status; do sleep 0.2; done; \g<0>",
}


def pages(release):
    if release in OLD_PAGES:
        return list(OLD_PAGES[release])
    found = sorted(str(page.relative_to(source(release))) for page in source(release).glob("docs/**/*.md"))
    return [page for page in found if commands_of(release, page)]


def commands_of(release, page):
    commands = [line[2:] for line in examples.lines(str(source(release) / page)) if line.startswith("$ ")]
    if old := OLD_PAGES.get(release, {}).get(page):
        return [old.setup, *(command for command in commands if not re.search(old.left_out, command))]
    return commands


def with_groups(commands, count):
    """Gives new clusters several groups. The id of a job then begins with the group of the page's queue."""
    of_program = re.search(r'queue="(\w+)"', "\n".join(commands))
    first_id = routing.of_queues([of_program[1] if of_program else "default"], count).pop() * routing.IDS_PER_GROUP
    if any("raftdeck up" in command and "--groups" in command for command in commands):
        return commands
    commands = [re.sub(r"raftdeck up (?=--nodes|--http)", rf"\g<0>--groups {count} ", line) for line in commands]
    every_group = ",".join(str(group) for group in range(1, count + 1))
    commands = [line.replace("recover --group 1 ", f"recover --group {every_group} ") for line in commands]
    return [JOB_ID.sub(lambda found: f"{found[1]}{first_id + int(found[2])}", line) for line in commands]


@each_number_of_groups
@pytest.mark.parametrize(("release", "page"), [(release, page) for release in SELECTED for page in pages(release)])
def test_the_commands_of_a_page(release, page, groups):
    written = commands_of(release, page)
    commands = written if groups == "1" else with_groups(written, int(groups))
    if groups != "1" and commands == written:
        pytest.skip("does not apply: the page starts no cluster with one group")
    for pattern, replacement in BY_HAND.items():
        commands = [re.sub(pattern, replacement, command) for command in commands]
    programs = Programs(BIN)
    with programs.home() as home:
        for folder in (*examples.COPIED, "node/sim/scenarios"):
            if (source(release) / folder).exists():
                shutil.copytree(source(release) / folder, home / folder)
        for name in OWN_PROGRAMS if release in OLD_PAGES else ():
            (home / name).write_text("#!/bin/sh\n")
            (home / name).chmod(0o755)
        failure, transcript = examples.run(programs, home, commands)
    assert failure is None, transcript[-2000:]
    if groups == "1" and release not in OLD_PAGES:
        outputs = {line for line in examples.lines(str(source(release) / page)) if not line.startswith("$ ")}
        assert outputs <= set(transcript.splitlines())


@pytest.mark.parametrize("release", SELECTED)
def test_the_cluster_files(release):
    files = list(source(release).glob("config/**/cluster.toml"))
    assert files
    for file in files:
        assert run(BIN / "raftdeck-node", "check", file) == f"{file}: no mistakes\n"

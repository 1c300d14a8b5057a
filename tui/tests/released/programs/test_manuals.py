"""The commands in the manual of the last release work with today's programs, and its example files pass the check."""

import re
import shutil

import examples
import pytest
from local_cluster import BIN
from programs import Programs
from raftdeck import groups as routing
from releases import each_number_of_groups, run, source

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

# The upgrade steps of the changelog, in the same form.
UPGRADE_STEPS = {}


def pages():
    found = sorted(str(page.relative_to(source())) for page in source().glob("docs/**/*.md"))
    return [page for page in found if commands_of(page)]


def commands_of(page):
    return [line[2:] for line in examples.lines(str(source() / page)) if line.startswith("$ ")]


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
@pytest.mark.parametrize("page", pages())
def test_the_commands_of_a_page(page, groups):
    written = commands_of(page)
    commands = written if groups == "1" else with_groups(written, int(groups))
    if groups != "1" and commands == written:
        pytest.skip("does not apply: the page starts no cluster with one group")
    for pattern, replacement in (BY_HAND | UPGRADE_STEPS).items():
        commands = [re.sub(pattern, replacement, command) for command in commands]
    programs = Programs(BIN)
    with programs.home() as home:
        for folder in examples.COPIED:
            shutil.copytree(source() / folder, home / folder)
        failure, transcript = examples.run(programs, home, commands)
    assert failure is None, transcript[-2000:]
    if groups == "1":
        outputs = {line for line in examples.lines(str(source() / page)) if not line.startswith("$ ")}
        assert outputs <= set(transcript.splitlines())


def test_the_cluster_files():
    files = list(source().glob("config/**/cluster.toml"))
    assert files
    for file in files:
        assert run(BIN / "raftdeck-node", "check", file) == f"{file}: no mistakes\n"

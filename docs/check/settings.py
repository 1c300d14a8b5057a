"""Checks that the reference names exactly the settings that the programs accept, with the defaults that `up` writes."""

import json
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pages
from programs import Programs

PAGE = "docs/reference/configuration.md"


def accepted(programs: Programs, home: Path, header: str, *command: str) -> list[str]:
    """Returns the settings of a table: a program lists them when it refuses an unknown one."""
    (home / "probe.toml").write_text(f"{header}\nunknown = 1\n")
    refusal = re.search("unknown field `unknown`, expected (.*)", programs.run(home, *command, may_fail=True))
    return pages.CODE.findall(refusal[1]) if refusal else []


def of_cluster_file(programs: Programs, home: Path, table: str, header: str) -> Iterator[str]:
    """Yields the settings in a table and below it, with dots; nothing if it is no table."""
    for name in accepted(programs, home, header, "raftdeck-node", "check", "--file-only", "probe.toml"):
        path = f"{table}.{name}".removeprefix(".")
        shapes = [(path, f"[{path}]"), (path, f"[[{path}]]"), (f"{path}.NAME", f"[{path}.NAME]")]
        below = (list(of_cluster_file(programs, home, *shape)) for shape in shapes)
        yield from next(filter(None, below), [path])


def wrong_defaults(programs: Programs, home: Path, text: str) -> Iterator[str]:
    programs.run(home, "raftdeck", "up", "--nodes", "1")
    written = tomllib.loads((home / ".raftdeck/cluster.toml").read_text())
    for setting, default, *_ in pages.rows(text):
        table, _, name = setting.strip("`").partition(".")
        if isinstance(written.get(table), dict) and name in written[table]:
            value = f"`{json.dumps(written[table][name])}`"
            if default != value:
                yield f"{PAGE}: the default of {setting} is {value}, not {default}"


def check(programs: Programs) -> Iterator[str]:
    with programs.home() as home:
        text = pages.section(PAGE, "The cluster file")
        yield from pages.differences(PAGE, "setting", pages.names(text), of_cluster_file(programs, home, "", ""))
        yield from wrong_defaults(programs, home, text)
        console = accepted(programs, home, "", "raftdeck", "--config", "probe.toml", "bindings")
        yield from pages.differences(PAGE, "setting", pages.names(pages.section(PAGE, "The console")), console)

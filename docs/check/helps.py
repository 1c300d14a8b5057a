"""Reads the help of a program and of all its commands."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from programs import Programs

# The start of an item. More deeply indented lines continue it.
ITEM = re.compile(r"(?: {2}| {6}(?=-))(\S.*?)(?: {2,}(.*))?")


@dataclass
class Help:
    words: tuple[str, ...]
    about: str
    usages: list[str]
    # Arguments and options with their texts, by heading.
    items: dict[str, dict[str, str]]
    # The commands below this one, by heading.
    commands: dict[str, list["Help"]]

    def children(self) -> list["Help"]:
        return [command for commands in self.commands.values() for command in commands]

    def with_descendants(self) -> Iterator["Help"]:
        yield self
        for child in self.children():
            yield from child.with_descendants()


def sections(text: str) -> dict[str, dict[str, str]]:
    """Returns the items below each heading, with their texts on one line."""
    found: dict[str, dict[str, str]] = {}
    for heading, body in re.findall(r"^(\S.*):\n((?:(?: .*)?\n)+)", text, re.MULTILINE):
        items = found[heading] = {}
        name = ""
        for line in body.splitlines():
            if item := ITEM.fullmatch(line):
                name = item[1]
                items[name] = item[2] or ""
            elif line.strip():
                items[name] = " ".join([*items[name].split(), *line.split()])
        for name in items:
            items[name] = items[name].replace(" Possible values: - ", ". Possible values: ").replace(" - ", "; ")
    return found


@cache
def of(programs: Programs, *words: str) -> Help:
    text = programs.run(Path("/"), *words, "--help")
    about, _, rest = text.partition("\nUsage: ")
    usages = [line.strip() for line in rest.partition("\n\n")[0].splitlines()]
    parsed = Help(words, " ".join(about.replace("\n\n", ". ").split()), usages, {}, {})
    for heading, items in sections(rest).items():
        if all(name[0].isalpha() for name in items):
            parsed.commands[heading] = [of(programs, *words, name) for name in items if name != "help"]
        else:
            parsed.items[heading] = items
    return parsed

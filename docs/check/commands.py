"""Generates the reference of commands from their help."""

import re
from collections.abc import Iterator

import helps
import pages
from helps import Help
from programs import Programs

PAGE = "docs/reference/commands.md"

# Each command repeats these sections of the program's help.
INHERITED = ("Global options", "Console", "Changes")


def escaped(text: str) -> str:
    """Keeps Markdown from taking the characters outside of backticks for markup."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"([*<])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def options(command: Help) -> list[str]:
    items = [item for heading, items in command.items.items() if heading not in INHERITED for item in items.items()]
    lines = [f"- `{name}`: {escaped(text)}".removesuffix(": ") for name, text in items if name != "-h, --help"]
    return [*lines, ""] if lines else []


def described(command: Help) -> list[str]:
    usages = " or ".join(f"`{usage.replace(' [OPTIONS]', '')}`" for usage in command.usages)
    return [f"{usages}: {escaped(command.about)}", "", *options(command)]


def reference(cli: Help, node: Help) -> str:
    lines = ["", "| topic | commands |", "|---|---|"]
    for topic, commands in cli.commands.items():
        names = [command.words[-1] for command in commands]
        lines.append(f"| {topic} | {', '.join(f'[{name}](#{name})' for name in names)} |")
    lines += ["| The server | [raftdeck-node](#raftdeck-node) |", "", "## Options of all commands", "", *options(cli)]
    for command in [*cli.children(), node]:
        lines += [f"## {command.words[-1]}", ""]
        for part in command.with_descendants():
            lines += described(part)
    return "\n".join(lines)


def check(programs: Programs) -> Iterator[str]:
    return pages.generated(PAGE, reference(helps.of(programs, "raftdeck"), helps.of(programs, "raftdeck-node")))

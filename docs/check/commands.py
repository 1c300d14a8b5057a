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

# Sets of options that are printed once. Each has the options that these two commands have in common.
SHARED = {
    "Job filters": ("jobs", "cancel"),
    "Job options": ("submit", "schedule add"),
    "Group option": ("keys get", "transfer"),
}


def escaped(text: str) -> str:
    """Keeps Markdown from taking the characters outside of backticks for markup."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"([*<])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def options(command: Help) -> list[str]:
    items = [item for heading, items in command.items.items() if heading not in INHERITED for item in items.items()]
    return [f"- `{name}`: {escaped(text)}".removesuffix(": ") for name, text in items if name != "-h, --help"]


def shared_options(cli: Help) -> dict[str, list[str]]:
    """Returns the lines of each set in `SHARED`, by its heading."""
    lines = {" ".join(command.words[1:]): options(command) for command in cli.with_descendants()}
    return {
        heading: [line for line in lines[first] if line.startswith("- `--") and line in lines[second]]
        for heading, (first, second) in SHARED.items()
    }


def described(command: Help, shared: dict[str, list[str]]) -> list[str]:
    """Describes a command. A link replaces a shared set only if the command has all of it, word for word."""
    usages = " or ".join(f"`{usage.replace(' [OPTIONS]', '')}`" for usage in command.usages)
    lines = options(command)
    for heading, common in shared.items():
        if common and set(common) <= set(lines):
            lines = [line for line in lines if line not in common]
            lines.append(f"- [{heading}](#{heading.lower().replace(' ', '-')})")
    introduction = [f"{usages}: {escaped(command.about)}", ""]
    return [*introduction, *lines, ""] if lines else introduction


def reference(cli: Help, node: Help) -> str:
    lines = ["", "| topic | commands |", "|---|---|"]
    for topic, commands in cli.commands.items():
        names = [command.words[-1] for command in commands]
        lines.append(f"| {topic} | {', '.join(f'[{name}](#{name})' for name in names)} |")
    lines += ["| The server | [raftdeck-node](#raftdeck-node) |", ""]
    shared = shared_options(cli)
    for heading, common in {"Options of all commands": options(cli), **shared}.items():
        lines += [f"## {heading}", "", *common, ""]
    for command in [*cli.children(), node]:
        lines += [f"## {command.words[-1]}", ""]
        for part in command.with_descendants():
            lines += described(part, shared)
    return "\n".join(lines)


def check(programs: Programs) -> Iterator[str]:
    return pages.generated(PAGE, reference(helps.of(programs, "raftdeck"), helps.of(programs, "raftdeck-node")))

"""Reads the Markdown pages, and compares what they say with what exists."""

import difflib
import os
import re
from collections.abc import Iterable, Iterator

from repository import ROOT, files, read

FENCED = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"`([^`\n]+)`")
GENERATED = "<!-- generated -->\n"


def all_pages() -> list[str]:
    return [path for path in files() if path.endswith(".md")]


def prose(page: str) -> str:
    """Returns the text of a page without its blocks of code."""
    return FENCED.sub("", read(page))


def code(page: str) -> list[str]:
    """Returns everything in backticks, and each line of a block of code."""
    lines = [line for block in FENCED.findall(read(page)) for line in block.splitlines()]
    return CODE.findall(prose(page)) + lines


def section(page: str, heading: str) -> str:
    """Returns the text below a heading of the second level; nothing if there is no such heading."""
    return read(page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def rows(text: str) -> list[list[str]]:
    """Returns the cells of each row of all tables, without their heads."""
    bodies = re.findall(r"^\|[-:| ]+\|\n((?:\|.*\n)+)", text, re.MULTILINE)
    return [[cell.strip() for cell in line.split("|")[1:-1]] for body in bodies for line in body.splitlines()]


def names(text: str) -> list[str]:
    """Returns what the first columns of all tables have in backticks."""
    return [name for row in rows(text) for name in CODE.findall(row[0])]


def differences(page: str, what: str, documented: Iterable[str], existing: Iterable[str]) -> Iterator[str]:
    documented, existing = set(documented), set(existing)
    for name in sorted(existing - documented):
        yield f"{page}: the {what} {name} is missing"
    for name in sorted(documented - existing):
        yield f"{page}: there is no {what} {name}"


def generated(page: str, wanted: str) -> Iterator[str]:
    """Compares the generated end of a page with a text, or writes it if RAFTDECK_WRITE_DOCS is set."""
    head, mark, found = read(page).partition(GENERATED)
    if not mark:
        yield f"{page}: expected the line {GENERATED.strip()}"
    elif "RAFTDECK_WRITE_DOCS" in os.environ:
        (ROOT / page).write_text(head + mark + wanted)
    elif found != wanted:
        changes = difflib.unified_diff(found.splitlines(), wanted.splitlines(), "page", "program", n=0, lineterm="")
        yield "\n".join([f"{page} is out of date: run this check with RAFTDECK_WRITE_DOCS=1", *changes])

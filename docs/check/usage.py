"""Checks that the command lines in all pages name commands and options that exist, also where they are not run."""

import re
from collections.abc import Iterator

import commands
import helps
import pages
from helps import Help
from programs import Programs

# A program with its words, up to a comment, the next command, or the command that it runs.
CALL = re.compile(r"(?:^|\$ |&& |; |-- |[(']|debug/|release/)(raftdeck(?:-node)?) ((?:(?!-- )[^#&|;)])*)")


def options(command: Help) -> dict[str, bool]:
    """Returns the long options, and whether each takes a value."""
    items = [name for items in command.items.values() for name in items]
    return {option: " <" in item for item in items for option in re.findall(r"--[\w-]+", item)}


def mistakes(command: Help, words: list[str]) -> Iterator[str]:
    rest = iter(words)
    for word in rest:
        children = {child.words[-1]: child for child in command.children()}
        if word.startswith("--"):
            known = options(command)
            if word not in known:
                yield f"`{' '.join(command.words)}` has no option {word}"
            elif known[word]:
                next(rest, None)
        elif word in children:
            command = children[word]
        elif children and word != "help" and re.fullmatch("[a-z-]+", word):
            yield f"`{' '.join(command.words)}` has no command {word}"


def check(programs: Programs) -> Iterator[str]:
    for page in pages.all_pages():
        if page != commands.PAGE:
            for program, words in (call for line in pages.code(page) for call in CALL.findall(line)):
                yield from (f"{page}: {mistake}" for mistake in mistakes(helps.of(programs, program), words.split()))

"""Reads the steps that a page asks the check to run, and writes their output back into the page.

Comments on the lines before a block say how it is treated. docs/design/development.md lists them.
"""

import re
import shlex
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass

PART = re.compile(
    r"^ *<!-- run: (?P<hidden>[^\n]*) -->$"
    r"|(?P<comments>(?:^ *<!-- (?!run: )[^\n]* -->\n\n?)*)"
    r"^(?P<indent> *)```(?P<language>[^\n]*)\n(?P<body>.*?)^(?P=indent)```$",
    re.MULTILINE | re.DOTALL,
)
COMMENT = re.compile(r"<!-- ([^:\n]+?)(?:: (.*))? -->")

# A command with its continuation lines, and the lines up to the next command.
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)

OPTIONS = {"not run", "file", "output", "sample", "until", "keep"}


@dataclass
class Step:
    command: str
    # The lines that the page shows below the command.
    shown: list[str]


@dataclass
class Block:
    steps: list[Step]
    options: dict[str, str]
    # The position of the block's content in the page.
    span: tuple[int, int] = (0, 0)
    indent: str = ""

    @property
    def pattern(self) -> str | None:
        """Returns what the output must contain, if the rest of it varies between runs."""
        return self.options.get("sample") or self.options.get("until")

    @property
    def is_generated(self) -> bool:
        return "output" in self.options or self.pattern is not None

    def trim(self, output: str) -> list[str]:
        """Returns the lines of an output that belong in the page."""
        lines = [line.rstrip() for line in output.strip("\n").splitlines()]
        return [line for line in lines if re.search(self.options.get("keep", ""), line)]


def parse(text: str) -> Iterator[Block]:
    for part in PART.finditer(text):
        if part["hidden"]:
            yield Block([Step(part["hidden"], [])], {})
            continue
        options = dict(COMMENT.findall(part["comments"]))
        body = textwrap.dedent(part["body"])
        if "file" in options:
            yield Block([Step(f"printf %s {shlex.quote(body)} >{shlex.quote(options['file'])}", [])], options)
        elif part["language"] == "console":
            steps = [Step(command, shown.rstrip().splitlines()) for command, shown in COMMAND.findall(body)]
            yield Block(steps, options, part.span("body"), part["indent"])


def rewrite(text: str, blocks: list[Block]) -> str:
    """Returns the page with the present steps of its generated blocks."""
    for block in reversed(blocks):
        if block.is_generated:
            lines = [line for step in block.steps for line in (f"$ {step.command}", *step.shown)]
            start, end = block.span
            text = text[:start] + textwrap.indent("\n".join(lines) + "\n", block.indent) + text[end:]
    return text

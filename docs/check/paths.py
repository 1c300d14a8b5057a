"""Checks that the paths of the repository exist which pages have in backticks or in blocks of code."""

import re
from collections.abc import Iterator

import pages
import repository


def expanded(path: str) -> list[str]:
    """Expands braces, as a shell does."""
    braces = re.fullmatch(r"(.*)\{([^{}]*)\}(.*)", path)
    if not braces:
        return [path]
    return [whole for choice in braces[2].split(",") for whole in expanded(braces[1] + choice + braces[3])]


def exists(path: str) -> bool:
    """`*` and `NAME` stand for any name."""
    return any(repository.ROOT.glob(path.replace("NAME", "*")))


def check() -> Iterator[str]:
    folders = {re.escape(path.partition("/")[0]) for path in repository.files() if "/" in path}
    pattern = re.compile(rf"(?<![\w./-])(?:\./)?((?:{'|'.join(folders)})/[\w./{{}},*@-]*)")
    for page in pages.all_pages():
        named = {path.rstrip(".,") for text in pages.code(page) for path in pattern.findall(text)}
        for path in sorted(whole for text in named for whole in expanded(text)):
            if not exists(path):
                yield f"{page}: there is no {path}"

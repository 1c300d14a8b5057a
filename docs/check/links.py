"""Checks the relative links of all pages, the pages that other files name, and that the index is complete."""

import posixpath
import re
from collections import Counter
from collections.abc import Iterator
from functools import cache

import pages
import repository

INDEX = "docs/README.md"
LINK = re.compile(r'\]\(([^ )]+)(?: "[^"]*")?\)')
MENTION = re.compile(r"\bdocs/[\w/-]+\.md(?:#[\w-]+)?")


@cache
def anchors(page: str) -> set[str]:
    """Returns the anchors of the headings, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)", pages.prose(page), re.MULTILINE)
    counts = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    return {f"{anchor}-{repeat}" if repeat else anchor for anchor, count in counts.items() for repeat in range(count)}


def targets(page: str) -> Iterator[str]:
    """Yields the targets of the relative links of a page, from the root."""
    for link in LINK.findall(pages.CODE.sub("", pages.prose(page))):
        if link.startswith("#"):
            yield page + link
        elif "://" not in link:
            yield posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def exists(target: str) -> bool:
    path, _, anchor = target.partition("#")
    return (repository.ROOT / path).exists() and (not anchor or (path.endswith(".md") and anchor in anchors(path)))


def check() -> Iterator[str]:
    linked = {page: set(targets(page)) for page in pages.all_pages()}
    for path in repository.files():
        named = linked.get(path, set()) | set(MENTION.findall(repository.read(path)))
        yield from (f"{path}: there is no {target}" for target in sorted(named) if not exists(target))

    manual = [path for path in repository.files() if path.startswith("docs/")]
    lacking = [path for path in manual if path.endswith(".md") and path not in {INDEX, *linked[INDEX]}]
    yield from (f"{INDEX}: has no link to {path}" for path in lacking)
    shown = set().union(*linked.values())
    yield from (f"{path}: no page shows it" for path in manual if path.endswith(".svg") and path not in shown)

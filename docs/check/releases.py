"""Checks that only the changelog, the upgrade steps and the formats mention earlier releases."""

import re
from collections.abc import Iterator

import pages
import repository

CHANGELOG = "CHANGELOG.md"
EXEMPT_PAGES = (CHANGELOG, "docs/operations/upgrades.md")
EXEMPT_SECTION = ("docs/design/storage.md", "## Formats")


def mention(changelog: str) -> re.Pattern[str]:
    """Matches the number of an earlier release, and phrases such as "before" with the number of the current one."""
    current, *earlier = (re.escape(number) for number in re.findall(r"^## (\d+\.\d+\.\d+)", changelog, re.MULTILINE))
    comparison = rf"(?:before|since|until|older than|needs?|runs?) (?:release |version )?{current}"
    choices = "|".join([*earlier, comparison, "(?:earlier|previous) (?:release|node)s?"])
    # The lookarounds keep a number from matching within an IP address.
    return re.compile(rf"(?<![\d.])(?:{choices})(?!\.?\d)", re.IGNORECASE)


def check() -> Iterator[str]:
    pattern = mention(repository.read(CHANGELOG))
    for page in pages.all_pages():
        if page in EXEMPT_PAGES:
            continue
        heading = ""
        for number, line in enumerate(repository.read(page).splitlines(), start=1):
            if line.startswith("## "):
                heading = line
            found = pattern.search(line)
            if found and (page, heading) != EXEMPT_SECTION:
                yield f'{page}:{number}: "{found[0]}" belongs in {" or ".join(EXEMPT_PAGES)}'

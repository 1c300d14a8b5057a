"""Checks that the manual says what to do for exactly the alerts that have a rule."""

import re
from collections.abc import Iterator

import pages
import repository

PAGE = "docs/operations/troubleshooting.md"


def check() -> Iterator[str]:
    rules = re.findall(r"- alert: (\w+)", repository.read("config/monitoring/alerts.yaml"))
    return pages.differences(PAGE, "alert", pages.names(pages.section(PAGE, "By alert")), rules)

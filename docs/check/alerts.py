"""Checks that the manual lists exactly the alerts that have a rule, with the delay and the causes of that rule."""

import re
from collections.abc import Iterator

import pages
import repository

PAGE = "docs/operations/troubleshooting.md"


def read_rules() -> dict[str, str]:
    """Returns the text of each alert's rule, by its name."""
    text = repository.read("config/monitoring/alerts.yaml")
    return dict(re.findall(r"- alert: (\w+)\n(.*?)(?=- alert: |- record: |\Z)", text, re.DOTALL))


def delay(rule: str) -> str:
    found = re.search(r"^ +for: (\w+)$", rule, re.MULTILINE)
    return found[1] if found else "0s"


def causes(rule: str) -> list[str]:
    """Returns the causes that a rule selects by name."""
    return [cause for pattern in re.findall(r'cause=~?"([\w|]+)"', rule) for cause in pattern.split("|")]


def check() -> Iterator[str]:
    rules = read_rules()
    section = pages.section(PAGE, "By alert")
    yield from pages.differences(PAGE, "alert", pages.names(section), rules)
    for alert, its_causes, its_delay, _ in pages.rows(section):
        name = alert.strip("`")
        if name not in rules:
            continue
        yield from pages.differences(PAGE, f"cause of {name}", pages.CODE.findall(its_causes), causes(rules[name]))
        if its_delay != delay(rules[name]):
            yield f"{PAGE}: expected the delay {delay(rules[name])} for {name}, got: {its_delay}"

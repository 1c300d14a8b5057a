"""Collects figures, and writes them as tables between the markers of docs/performance.md."""

import json
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from .tools import ROOT, Failure

PAGE = ROOT / "docs/performance.md"

# The key is the heading of a column.
Figures = dict[str, float]
Cells = dict[str, str]

# Rounds often differ by a fifth, so ratios in this range show no difference.
TIE = (0.9, 1.1)


@dataclass
class Results:
    """The figures of each round, by case and system."""

    cases: dict[str, dict[str, list[Figures]]] = field(default_factory=dict)

    def add(self, case: str, system: str, figures: Figures) -> None:
        self.cases.setdefault(case, {}).setdefault(system, []).append(figures)

    def systems(self) -> list[str]:
        return list(dict.fromkeys(system for systems in self.cases.values() for system in systems))

    def without(self, system: str) -> "Results":
        return Results({case: {name: by[name] for name in by if name != system} for case, by in self.cases.items()})

    def rounds(self, case: str, system: str, column: str) -> list[float]:
        return [figures.get(column, math.nan) for figures in self.cases[case][system]]

    def median(self, case: str, system: str, column: str) -> float:
        return median(self.rounds(case, system, column))

    def save(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(self.cases, indent=1, ensure_ascii=False))


@dataclass(frozen=True)
class Report:
    text: str
    chart: str | None = None


def ratios(ours: Sequence[Figures], theirs: Sequence[Figures], column: str) -> list[float]:
    """Divides within each round, because the speed of a machine drifts. A round with a divisor of 0 has no ratio."""
    return [our[column] / their[column] for our, their in zip(ours, theirs, strict=True) if their.get(column)]


def number(value: float) -> str:
    if math.isnan(value):
        return ""
    decimals = 0 if value >= 100 else 1 if value >= 10 else 2
    return f"{value:,.{decimals}f}"


def with_range(rounds: Sequence[float]) -> str:
    """Returns the median of the rounds, and shows how far they disagree."""
    lowest = number(min(rounds))
    highest = number(max(rounds))
    if lowest == highest:
        return lowest
    return f"{number(median(rounds))} ({lowest} to {highest})"


def ratio_cell(heading: str, ratios: Sequence[float]) -> Cells:
    """Returns the cell for the ratios of the rounds, if there are any."""
    if not ratios:
        return {}
    is_tie = TIE[0] <= median(ratios) <= TIE[1]
    return {heading: with_range(ratios) + (", a tie" if is_tie else "")}


def table(labels: Sequence[str], rows: Iterable[tuple[Sequence[str], Cells]]) -> str:
    rows = list(rows)
    columns = list(dict.fromkeys(column for _, cells in rows for column in cells))
    lines = [[*labels, *columns], ["---"] * len(labels) + ["---:"] * len(columns)]
    lines += [[*names, *(cells.get(column, "") for column in columns)] for names, cells in rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def medians(results: Results, columns: Sequence[str] = ()) -> str:
    """Returns a table of these columns, or of all. It names the systems only if there are several."""
    width = 2 if len(results.systems()) > 1 else 1
    rows = []
    for case, systems in results.cases.items():
        for system, rounds in systems.items():
            cells = {column: with_range(results.rounds(case, system, column)) for column in columns or rounds[0]}
            rows.append(([case, system][:width], cells))
    return table(["", "system"][:width], rows)


def plain_report(results: Results) -> Report:
    return Report(medians(results))


def has(part: str) -> bool:
    """A part without markers on the page is only printed."""
    return f"<!-- compare: {part} -->" in PAGE.read_text()


def split(text: str, part: str) -> tuple[str, str]:
    """Returns the text before and after the figures of a part, with the markers."""
    begin = f"<!-- compare: {part} -->"
    end = f"<!-- end: {part} -->"
    before, _, rest = text.partition(begin)
    if end not in rest:
        raise Failure(f"expected {begin} and {end} in {PAGE.name}; --print needs no markers")
    return before + begin, end + rest.partition(end)[2]


def caption(basis: str, versions: Iterable[str], machine: str, page: Path = PAGE) -> str:
    """Returns a caption. It leaves out the build and the machine if the page's introduction names them."""
    introduction = page.read_text().partition("\n## ")[0]
    facts = [fact for fact in (*versions, machine) if f" {fact}." not in introduction]
    return f"{basis}: {'; '.join(facts)}." if facts else f"{basis}."


def write(part: str, report: Report, caption: str, page: Path = PAGE) -> None:
    before, after = split(page.read_text(), part)
    blocks = [report.text, caption]
    if report.chart:
        picture = f"pictures/performance-{part}.svg"
        (page.parent / picture).write_text(report.chart)
        blocks.insert(0, f"![A chart of the table of {part}]({picture})")
    page.write_text("\n\n".join([before, *blocks, after]))

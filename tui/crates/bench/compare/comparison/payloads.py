"""The part that varies the size and the content of payloads."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import median

from . import charts, loads, page
from .loads import P99, RATE, WRITTEN
from .page import Cells, Figures, Report, Results
from .plan import BEFORE, CONTENTS, NATS, RABBITMQ, RAFTDECK, Plan

KIB = 1024
PAYLOADS = ((200, "random"), (2 * KIB, "json"), (16 * KIB, "json"), (16 * KIB, "random"))
QUICK_PAYLOADS = PAYLOADS[-2:]
LOADS = (loads.SUBMITS["submits-64"], loads.JOBS)
# It stands between the load and the payload in the name of a case.
SEPARATOR = ": "

RoundsBySystem = Mapping[str, Sequence[Figures]]


def describe(size: int, content: str) -> str:
    amount = f"{size:,} B" if size % KIB else f"{size // KIB:,} KiB"
    return f"{amount}, {CONTENTS[content].title}"


def chosen(plan: Plan) -> list[tuple[int, str]]:
    """Returns the usual payloads, with the size or the content that the options give."""
    usual = QUICK_PAYLOADS if plan.is_quick else PAYLOADS
    return list(dict.fromkeys((plan.payload_bytes or size, plan.content or content) for size, content in usual))


def measure(plan: Plan, results: Results) -> None:
    """All systems take a payload before the next one begins, so that the figures of a ratio are close in time."""
    for size, content in chosen(plan):
        # Jobs come first, because submits leave a backlog in the cluster that both share.
        cases = [replace(load, title=load.title + SEPARATOR + describe(size, content)) for load in reversed(LOADS)]
        loads.side_by_side(replace(plan, payload_bytes=size, content=content), results, cases, RABBITMQ, NATS)


def medians(rounds: RoundsBySystem, column: str) -> Figures:
    return {system: median(figures[column] for figures in rounds[system]) for system in rounds}


def ratios(rounds: RoundsBySystem, other: str, column: str) -> list[float]:
    return page.ratios(rounds[RAFTDECK], rounds[other], column)


def speed(rounds: RoundsBySystem) -> Cells:
    cells = {system: page.with_range([figures[RATE] for figures in rounds[system]]) for system in rounds}
    if peers := [peer for peer in (RABBITMQ, NATS) if peer in rounds]:
        # The medians choose the peer. A choice in each round would count noise in favour of the peers.
        rates = medians(rounds, RATE)
        faster = max(peers, key=lambda peer: rates[peer])
        cells |= page.ratio_cell("÷ faster peer", ratios(rounds, faster, RATE))
    if BEFORE in rounds:
        cells |= page.ratio_cell(f"÷ {BEFORE}", ratios(rounds, BEFORE, RATE))
    cells[P99] = page.number(medians(rounds, P99)[RAFTDECK])
    for other in (RABBITMQ, BEFORE):
        if other in rounds:
            cells[f"p99 ÷ {other}"] = page.number(median(ratios(rounds, other, P99)))
    return cells


def report(results: Results) -> Report:
    """Returns a table of speed for each load, and one of the bytes written for both."""
    tables = []
    written: dict[str, Cells] = {}
    for load in LOADS:
        rows = []
        for case, rounds in results.cases.items():
            title, _, payload = case.partition(SEPARATOR)
            if title == load.title:
                rows.append(([payload], speed(rounds)))
                for system, kib in medians(rounds, WRITTEN).items():
                    written.setdefault(payload, {})[f"{load.workload}: {system}"] = page.number(kib)
        tables.append(page.table([f"{load.title}: {RATE}"], rows))
    tables.append(page.table([WRITTEN], (([payload], cells) for payload, cells in written.items())))
    rates = {case: medians(rounds, RATE) for case, rounds in results.cases.items() if case.startswith(loads.JOBS.title)}
    return Report("\n\n".join(tables), charts.bars("Jobs a second; each payload has its own scale", rates))

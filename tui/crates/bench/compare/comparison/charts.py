"""Draws charts as SVG. They have a white background, so that a dark page shows them too."""

import math
from collections.abc import Mapping, Sequence
from html import escape

from .plan import BEFORE, ETCD, NATS, RABBITMQ, RAFTDECK

# The palette of Okabe and Ito, which people with colour blindness can tell apart.
COLOURS = {RAFTDECK: "#0072b2", BEFORE: "#56b4e9", RABBITMQ: "#e69f00", NATS: "#009e73", ETCD: "#cc79a7"}
WIDTH = 720
LEFT = 100
PLOT_WIDTH = 500
TOP = 50
PLOT_HEIGHT = 260
ROW_HEIGHT = 22


def text(x: float, y: float, words: str, anchor: str = "start", colour: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{escape(words)}</text>'


def svg(title: str, height: int, shapes: Sequence[str]) -> str:
    size = f'width="{WIDTH}" height="{height}"'
    font = 'font-family="sans-serif" font-size="13"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}" {font}>'
    heading = f'<g font-weight="bold">{text(LEFT, 24, title)}</g>'
    return "\n".join([head, f'<rect {size} fill="#fff"/>', heading, *shapes, "</svg>\n"])


def bars(title: str, cases: Mapping[str, Mapping[str, float]]) -> str:
    """Draws a bar for each system. Each case has its own scale, from zero."""
    shapes = []
    y = TOP
    for case, values in cases.items():
        shapes.append(text(LEFT, y, case))
        for system, value in values.items():
            y += ROW_HEIGHT
            length = PLOT_WIDTH * value / max(values.values())
            shapes.append(f'<rect x="{LEFT}" y="{y - 13}" width="{length:.0f}" height="17" fill="{COLOURS[system]}"/>')
            shapes += [text(LEFT - 8, y, system, "end"), text(LEFT + length + 8, y, f"{value:,.0f}")]
        y += ROW_HEIGHT * 3 // 2
    return svg(title, y, shapes)


def lines(title: str, x_title: str, series: Mapping[str, Mapping[int, float]]) -> str:
    """Draws a line for each system. The vertical axis is logarithmic."""
    xs = sorted({x for points in series.values() for x in points})
    powers = [math.log10(y) for points in series.values() for y in points.values()]
    lowest = math.floor(min(powers))
    highest = math.floor(max(powers)) + 1
    bottom = TOP + PLOT_HEIGHT

    def across(x: float) -> int:
        return round(LEFT + PLOT_WIDTH * x / xs[-1])

    def down(y: float) -> int:
        return round(bottom - PLOT_HEIGHT * (math.log10(y) - lowest) / (highest - lowest))

    shapes = [text(across(x), bottom + ROW_HEIGHT, f"{x:,}", "middle") for x in xs]
    shapes.append(text(LEFT + PLOT_WIDTH / 2, bottom + 2 * ROW_HEIGHT, x_title, "middle"))
    for y in (10**power for power in range(lowest, highest + 1)):
        shapes.append(f'<path d="M{LEFT} {down(y)}h{PLOT_WIDTH}" stroke="#ddd"/>')
        shapes.append(text(LEFT - 8, down(y) + 4, f"{y:,}", "end"))
    for row, (system, points) in enumerate(series.items(), 1):
        colour = COLOURS[system]
        corners = " ".join(f"{across(x)},{down(y)}" for x, y in points.items())
        shapes.append(f'<polyline points="{corners}" fill="none" stroke="{colour}" stroke-width="2"/>')
        shapes += [f'<circle cx="{across(x)}" cy="{down(y)}" r="4" fill="{colour}"/>' for x, y in points.items()]
        shapes.append(text(LEFT + PLOT_WIDTH + 20, TOP + row * ROW_HEIGHT, system, colour=colour))
    return svg(title, bottom + 3 * ROW_HEIGHT, shapes)

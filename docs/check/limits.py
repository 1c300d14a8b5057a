"""Compares each limit of the reference with the constant that the comment in its row names.

Constants are found by name, wherever they are. If several have the name, one of them must have the value.
"""

import ast
import operator
import re
from collections.abc import Callable, Iterator
from functools import cache

import pages
import repository

PAGE = "docs/reference/limits.md"
CELL = re.compile(r"([\d,.]+) ?(\w*) <!-- (.+) -->")

# In bytes and milliseconds, as the constants are.
UNITS = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "s": 1000, "h": 3_600_000, "d": 86_400_000}

OPERATORS: dict[type[ast.operator], Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Mult: operator.mul,
    ast.Div: operator.floordiv,
    ast.LShift: operator.lshift,
}


@cache
def sources() -> str:
    return repository.rust("node/", "shared/")


def values(expression: ast.expr) -> set[int]:
    match expression:
        case ast.Constant(int(number)):
            return {number}
        case ast.Constant(str(name)):  # A quota: a pair of a value and a name.
            return evaluated(re.findall(rf'\(([^(),]+), "{re.escape(name)}"\)', sources()))
        case ast.Name(name):
            return evaluated(re.findall(rf"const {name}: \w+ = ([^;]+);", sources()))
        case ast.BinOp(left, sign, right) if type(sign) in OPERATORS:
            return {OPERATORS[type(sign)](first, second) for first in values(left) for second in values(right)}
    return set()


def evaluated(expressions: list[str]) -> set[int]:
    """Returns the values of those Rust expressions that are arithmetic on numbers and constants."""
    found: set[int] = set()
    for expression in expressions:
        expression = re.sub(r"Duration::from_secs\((.*)\)", r"(\1) * 1000", expression)
        expression = re.sub(r"\bMillis\(", "(", expression).replace(".times(", " * (")
        expression = re.sub(r"\w+::| as \w+", "", expression)
        if re.fullmatch(r'[\w +*/<()"]+', expression):
            found |= values(ast.parse(expression, mode="eval").body)
    return found


def check() -> Iterator[str]:
    for what, cell in pages.rows(repository.read(PAGE)):
        limit = CELL.fullmatch(cell)
        if not limit or limit[2] not in UNITS:
            yield f"{PAGE}: {what}: expected a value such as `1 MiB <!-- CONSTANT -->`, got `{cell}`"
            continue
        documented = float(limit[1].replace(",", "")) * UNITS[limit[2]]
        found = evaluated([limit[3]])
        if documented not in found:
            actual = " or ".join(map(str, sorted(found))) or "not in the sources"
            yield f"{PAGE}: {what}: the page says {documented:.0f}, but {limit[3]} is {actual}"

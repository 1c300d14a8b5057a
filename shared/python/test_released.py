"""Each public name and parameter of a release still exists.

With `--print`, lists those of the installed package, for `tui/tests/released/VERSION/python.txt`.
"""

import importlib
import inspect
import pkgutil
import re
import sys
import unittest
from pathlib import Path

import raftdeck

RELEASES = Path(__file__).resolve().parents[2] / "tui/tests/released"


def parameters(path, function):
    """The ways in which a caller can give or leave out each parameter."""
    for place, each in enumerate(inspect.signature(function).parameters.values()):
        if each.name == "self":
            continue
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"{path} takes any {'keywords' if each.kind is each.VAR_KEYWORD else 'arguments'}"
            continue
        if each.kind is not each.KEYWORD_ONLY:
            yield f"{path} takes {each.name} at {place}"
        if each.kind is not each.POSITIONAL_ONLY:
            yield f"{path} takes {each.name}="
        if each.default is not each.empty:
            yield f"{path} works without {each.name}"


def members(path, cls):
    yield from (f"{path} is a {base.__name__}" for base in cls.__mro__[1:-1])
    for name, member in inspect.getmembers(cls):
        if inspect.isfunction(member) and (name.endswith("__") or not name.startswith("_")):
            yield f"{path}.{name}"
            yield from parameters(f"{path}.{name}", member)
        elif isinstance(member, property) and not name.startswith("_"):
            yield f"{path}.{name}"
    for base in cls.__mro__:
        if base.__module__.startswith("raftdeck"):
            yield from (f"{path}.{name}" for name in re.findall(r"self\.([a-z]\w*) = ", inspect.getsource(base)))


def offers():
    found = set()
    for name in raftdeck.__all__:
        found.add(f"raftdeck.{name}")
        if inspect.isclass(cls := getattr(raftdeck, name)):
            found.update(members(f"raftdeck.{name}", cls))
    for module in pkgutil.iter_modules(raftdeck.__path__, "raftdeck."):
        names = vars(importlib.import_module(module.name))
        found.add(module.name)
        found.update(f"{module.name}.{name}" for name in raftdeck.__all__ if name in names)
    found.update(f"raftdeck.wire.{name}" for name in vars(raftdeck.wire) if not name.startswith("_"))
    return found


class Released(unittest.TestCase):
    def test_no_public_name_or_parameter_disappears(self):
        lists = sorted(RELEASES.glob("*/python.txt"))
        self.assertTrue(lists)
        for released in lists:
            lost = sorted(set(released.read_text().splitlines()) - offers())
            self.assertEqual(lost, [], f"programs written for {released.parent.name} use these")


if __name__ == "__main__":
    if sys.argv[1:] == ["--print"]:
        print(*sorted(offers()), sep="\n")
    else:
        unittest.main()

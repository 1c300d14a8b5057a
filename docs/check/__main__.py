"""Compares the manual with the programs and the sources. With RAFTDECK_WRITE_DOCS=1, writes the generated pages."""

import argparse
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import alerts
import commands
import errors
import examples
import limits
import links
import metrics
import paths
import releases
import settings
import tutorial
import usage
from programs import Failure, Programs

# Each check yields a line for each mistake. The quick ones come first.
CHECKS: dict[str, Callable[[Programs], Iterable[str]]] = {
    "links": lambda _: links.check(),
    "paths": lambda _: paths.check(),
    "releases": lambda _: releases.check(),
    "limits": lambda _: limits.check(),
    "errors": lambda _: errors.check(),
    "alerts": lambda _: alerts.check(),
    "commands": commands.check,
    "usage": usage.check,
    "settings": settings.check,
    "metrics": metrics.check,
    "tutorial": tutorial.check,
    "examples": examples.check,
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="docs/check", description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder with raftdeck and raftdeck-node")
    parser.add_argument("checks", nargs="*", metavar="CHECK", help=f"some of {', '.join(CHECKS)}; by default all")
    arguments = parser.parse_args()
    if unknown := set(arguments.checks) - set(CHECKS):
        parser.error(f"expected some of {', '.join(CHECKS)}, got {', '.join(unknown)}")
    for name in ("raftdeck", "raftdeck-node"):
        if not (arguments.programs / name).is_file():
            parser.error(f"{arguments.programs} has no {name}")

    programs = Programs(arguments.programs.resolve())
    has_failed = False
    for name in arguments.checks or CHECKS:
        started = time.monotonic()
        try:
            mistakes = list(CHECKS[name](programs))
        except Failure as failure:
            mistakes = [str(failure)]
        print(f"{name}: {'FAILED' if mistakes else 'ok'} in {time.monotonic() - started:.1f} s", flush=True)
        for mistake in mistakes:
            print(f"  {mistake}")
        has_failed |= bool(mistakes)
    sys.exit(has_failed)


if __name__ == "__main__":
    main()

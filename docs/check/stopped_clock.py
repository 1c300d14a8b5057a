"""Follows the README's "Stop the clock", and takes its picture. The argument is the programs' folder."""

import re
import sys
from pathlib import Path

import repository
from programs import Programs, wait_for
from screenshots import draw
from terminal import SESSION, Terminal, opened

# The arrow keys that lead from n1 to each node.
ARROWS = {
    "n1": [],
    "n2": ["Right", "Right"],
    "n3": ["Right", "Right", "Down"],
    "n4": ["Left", "Left", "Down"],
    "n5": ["Left", "Left"],
}


def step_to(terminal: Terminal, pattern: str) -> re.Match[str]:
    def step() -> re.Match[str] | None:
        found = re.search(pattern, terminal.expect("STOPPED").string)
        if not found:
            terminal.press("]")
        return found

    return wait_for(f"`{pattern}`", step)


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True)) as terminal:
        terminal.enter("raftdeck --theme dark demo --slow; echo ended $?")
        terminal.expect(r"(?s)(members\].*){5}")
        terminal.press("p")
        leader = step_to(terminal, r"(n\d) LEADER")[1]
        terminal.press("g", *ARROWS[leader], "x")
        terminal.expect(f"{leader} STALE")
        terminal.press("s")
        terminal.expect("stored on 1 of 5")
        step_to(terminal, "wins T2")
        screen = terminal.tmux("capture-pane", "-p", "-e", "-N", "-t", f"{SESSION}:")
        (repository.ROOT / "docs/pictures/stopped-clock.svg").write_text(draw(screen))
        print(terminal.screen())
        terminal.press("p", "q")
        terminal.expect("ended 0")


if __name__ == "__main__":
    main()

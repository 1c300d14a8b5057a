"""Follows the README's "Stop the clock", and takes its picture. The argument is the programs' folder."""

import re
import sys
import time
from pathlib import Path

from programs import Programs, wait_for
from screenshots import READING_TIME_S, draw, shot
from terminal import COLUMNS, ROWS, SESSION, Terminal, opened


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
        terminal.expect(r"(?s)(no-op +t1 +2.*){5}")
        terminal.press("p")
        leader = int(step_to(terminal, r"n(\d) LEADER")[1])
        terminal.press("v", "g", *["Down"] * (leader - 1), "v", "x")
        terminal.expect(f"n{leader} stale leader")
        terminal.press("s")
        terminal.expect("stored on 1 of 5")
        step_to(terminal, "wins term 2")
        time.sleep(READING_TIME_S)
        draw([shot(terminal, SESSION)], COLUMNS, ROWS, "stopped-clock")
        print(terminal.screen())
        terminal.press("p", "q")
        terminal.expect("ended 0")


if __name__ == "__main__":
    main()

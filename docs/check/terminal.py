"""A tmux server of its own, in which a check presses keys and reads the screen."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from programs import Failure, Programs, wait_for

COLUMNS = 100
ROWS = 30
SESSION = "tutorial"

# A history file would be written while the folder is being deleted.
SHELL = "env HISTFILE= COLORTERM=truecolor bash --norc"


@dataclass(frozen=True)
class Terminal:
    programs: Programs
    home: Path

    @property
    def socket(self) -> Path:
        return self.home / "tmux"

    def tmux(self, *arguments: str) -> str:
        return self.programs.run(self.home, "tmux", "-f", "/dev/null", "-S", str(self.socket), *arguments)

    def press(self, *keys: str) -> None:
        self.tmux("send-keys", "-t", f"{SESSION}:", *keys)

    def enter(self, line: str) -> None:
        self.press("-l", line)
        self.press("Enter")

    def select_tab(self, number: int) -> None:
        self.tmux("select-window", "-t", f"{SESSION}:{number}")

    def screen(self) -> str:
        return self.tmux("capture-pane", "-p", "-t", f"{SESSION}:")

    def expect(self, pattern: str) -> re.Match[str]:
        """Waits until the screen matches a regular expression."""
        try:
            return wait_for(f"`{pattern}`", lambda: re.search(pattern, self.screen()))
        except Failure as failure:
            raise Failure(f"{failure} on this screen:\n{self.screen()}") from failure


@contextmanager
def opened(programs: Programs, columns: int = COLUMNS, rows: int = ROWS) -> Iterator[Terminal]:
    """Opens a shell in an empty folder."""
    with programs.home() as home:
        terminal = Terminal(programs, home)
        terminal.tmux("new-session", "-d", "-s", SESSION, "-x", str(columns), "-y", str(rows), SHELL)
        terminal.tmux("set-environment", "-g", "COLORTERM", "truecolor")
        try:
            yield terminal
        finally:
            terminal.tmux("kill-server")

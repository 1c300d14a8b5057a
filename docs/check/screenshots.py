"""Takes the pictures of the console's tutorial, for docs/pictures/make.sh. The argument is the programs' folder.

The console can draw only its own screen, without a node's tab or the bar of tmux. So these pictures are captured.
"""

import shlex
import subprocess
import sys
import time
from pathlib import Path

import repository
import tutorial
from programs import Programs
from terminal import COLUMNS, ROWS, SESSION, Terminal, opened

# A reader looks at a screen for a moment. By then, problems have appeared or ended.
READING_TIME_S = 4


def capture(terminal: Terminal, session: str, rows: int, picture: str) -> None:
    """Draws the screen of a session as a picture of the manual, with the console's own renderer."""
    screen = terminal.tmux("capture-pane", "-p", "-e", "-N", "-t", f"{session}:")
    renderer = [str(Path(sys.argv[1]) / "examples/capture_to_svg"), str(COLUMNS), str(rows)]
    drawn = subprocess.run(renderer, input=screen, capture_output=True, text=True, check=True)
    (repository.ROOT / f"docs/pictures/{picture}.svg").write_text(drawn.stdout)


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True)) as terminal:
        # A capture lacks the bar with the tabs, unless it is of a second session that shows the first.
        attach = shlex.join(["env", "-u", "TMUX", "tmux", "-S", str(terminal.socket), "attach", "-t", SESSION])
        terminal.tmux("set-option", "-g", "terminal-features", "*:RGB")
        terminal.tmux("new-session", "-d", "-s", "camera", "-x", str(COLUMNS), "-y", str(ROWS + 1), attach)
        terminal.tmux("set-option", "-g", "status-left", "")
        terminal.tmux("set-option", "-g", "status-right", "")
        for name in tutorial.follow(terminal):
            time.sleep(READING_TIME_S)
            capture(terminal, "camera", ROWS + 1, f"tutorial-{name}")


if __name__ == "__main__":
    main()

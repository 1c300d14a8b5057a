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

CAMERA = "camera"


def point_camera(terminal: Terminal, columns: int, rows: int) -> None:
    """Opens a second session that shows the first. Only its captures have all panes, and the bar with the tabs."""
    attach = shlex.join(["env", "-u", "TMUX", "tmux", "-S", str(terminal.socket), "attach", "-t", SESSION])
    terminal.tmux("set-option", "-g", "terminal-features", "*:RGB")
    terminal.tmux("new-session", "-d", "-s", CAMERA, "-x", str(columns), "-y", str(rows), attach)
    terminal.tmux("set-option", "-g", "status-left", "")
    terminal.tmux("set-option", "-g", "status-right", "")


def shot(terminal: Terminal, session: str) -> str:
    return terminal.tmux("capture-pane", "-p", "-e", "-N", "-t", f"{session}:")


def draw(shots: list[str], columns: int, rows: int, picture: str, frame_s: float = 0) -> None:
    """Draws a picture of the manual with the console's own renderer. Several shots give a film."""
    renderer = Path(sys.argv[1]) / "examples/capture_to_svg"
    command = [str(renderer), str(columns), str(rows), str(round(1000 * frame_s))]
    drawn = subprocess.run(command, input="\f".join(shots), capture_output=True, text=True, check=True)
    (repository.ROOT / f"docs/pictures/{picture}.svg").write_text(drawn.stdout)


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True)) as terminal:
        point_camera(terminal, COLUMNS, ROWS + 1)
        for name in tutorial.follow(terminal):
            time.sleep(READING_TIME_S)
            draw([shot(terminal, CAMERA)], COLUMNS, ROWS + 1, f"tutorial-{name}")


if __name__ == "__main__":
    main()

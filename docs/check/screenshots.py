"""Takes the pictures of the console's tutorial, for docs/pictures/make.sh. The argument is the programs' folder.

The console can draw only its own screen, without a node's tab or the bar of tmux. So these pictures are captured.
"""

import io
import shlex
import sys
import time
from pathlib import Path

import repository
import tutorial
from programs import Programs
from rich.console import Console
from rich.terminal_theme import TerminalTheme
from rich.text import Text
from terminal import COLUMNS, ROWS, SESSION, opened

# A reader looks at a screen for a moment. By then, problems have appeared or ended.
READING_TIME_S = 4

# The colours in which the console draws the other pictures.
THEME = TerminalTheme(
    background=(20, 24, 29),
    foreground=(211, 215, 207),
    normal=[
        (20, 24, 29),
        (240, 82, 79),
        (92, 191, 90),
        (217, 180, 63),
        (91, 141, 239),
        (198, 120, 221),
        (63, 184, 196),
        (195, 199, 203),
    ],
    bright=[
        (118, 127, 138),
        (255, 123, 120),
        (126, 224, 124),
        (242, 208, 107),
        (132, 170, 247),
        (220, 156, 240),
        (107, 214, 224),
        (255, 255, 255),
    ],
)

# Rich's own template loads a font from the web.
TEMPLATE = """<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}">
<style>
text {{ font-family: "DejaVu Sans Mono", Menlo, Consolas, monospace; font-size: {char_height}px }}
{styles}
</style>
<defs>{lines}</defs>
{chrome}
<g transform="translate({terminal_x}, {terminal_y})">{backgrounds}{matrix}</g>
</svg>
"""


def draw(screen: str) -> str:
    console = Console(record=True, width=COLUMNS, file=io.StringIO())
    console.print(Text.from_ansi(screen.removesuffix("\n")), no_wrap=True)
    return console.export_svg(title="", theme=THEME, code_format=TEMPLATE, unique_id="t")


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True)) as terminal:
        # A capture lacks the bar with the tabs, unless it is of a second session that shows the first.
        attach = shlex.join(["env", "-u", "TMUX", "tmux", "-S", str(terminal.socket), "attach", "-t", SESSION])
        terminal.tmux("new-session", "-d", "-s", "camera", "-x", str(COLUMNS), "-y", str(ROWS + 1), attach)
        terminal.tmux("set-option", "-g", "status-left", "")
        terminal.tmux("set-option", "-g", "status-right", "")
        for name in tutorial.follow(terminal):
            time.sleep(READING_TIME_S)
            screen = terminal.tmux("capture-pane", "-p", "-e", "-N", "-t", "camera:")
            (repository.ROOT / f"docs/pictures/tutorial-{name}.svg").write_text(draw(screen))


if __name__ == "__main__":
    main()

"""Films the live demo with its nodes in panes, for the README. The argument is the programs' folder."""

import re
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from programs import Programs
from screenshots import CAMERA, draw, point_camera, shot
from terminal import Terminal, opened

COLUMNS = 132
ROWS = 42
FRAME_S = 0.2

# The film is sped up to this length.
FILM_S = 22

# A viewer needs a moment to see what a key has done.
BEAT_S = 1


@contextmanager
def filming(terminal: Terminal) -> Iterator[list[str]]:
    """Takes a frame at a steady rate, and yields the growing list of frames."""
    frames: list[str] = []
    has_ended = threading.Event()

    def film() -> None:
        started = time.monotonic()
        while not has_ended.wait(started + len(frames) * FRAME_S - time.monotonic()):
            frames.append(shot(terminal, CAMERA))

    camera = threading.Thread(target=film)
    camera.start()
    try:
        yield frames
    finally:
        has_ended.set()
        camera.join()


def show(terminal: Terminal, key: str, meaning: str) -> None:
    """Puts a key into the bar of tmux."""
    terminal.tmux("set-option", "-g", "status-format[0]", f"#[align=centre,bold,reverse] {key} #[default]  {meaning}")


def press(terminal: Terminal, key: str, meaning: str) -> None:
    show(terminal, key, meaning)
    terminal.press(key)


def leader_of(terminal: Terminal, term: int) -> str:
    return terminal.expect(rf"(n\d) leads term {term}")[1]


def click_leader(terminal: Terminal, node: str) -> None:
    card = terminal.expect(rf"{node} +LEADER ★")
    above = card.string[: card.start()]
    row = above.count("\n") + 1
    column = len(above.rpartition("\n")[2]) + 1
    show(terminal, "click", f"selects {node}")
    terminal.press("-l", f"\x1b[<0;{column};{row}M\x1b[<0;{column};{row}m")
    terminal.expect(f"▶ {node}")
    time.sleep(BEAT_S)


def play(terminal: Terminal) -> None:
    time.sleep(BEAT_S)
    press(terminal, "K", f"kills the leader, {leader_of(terminal, 1)}. The others hold an election")
    second = leader_of(terminal, 2)
    time.sleep(BEAT_S)
    press(terminal, "r", "restarts the old leader")
    terminal.expect("5 of 5 nodes")
    time.sleep(BEAT_S)
    click_leader(terminal, second)
    press(terminal, "x", f"cuts the new leader off, {second}")
    time.sleep(BEAT_S)
    press(terminal, "w", f"writes x=1 on {second}, which cannot commit it")
    third = leader_of(terminal, 3)
    time.sleep(BEAT_S)  # The cards move when the leader changes.
    click_leader(terminal, third)
    press(terminal, "w", f"writes x=2 on the side of the majority, where {third} now leads")
    terminal.expect(re.escape("✓ done"))
    time.sleep(BEAT_S)
    press(terminal, "H", "heals the network. The majority's log overwrites x=1")
    terminal.expect(rf"{second} follower .*no-op .*x=2")
    time.sleep(3 * BEAT_S)


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True), COLUMNS, ROWS) as terminal:
        point_camera(terminal, COLUMNS, ROWS + 1)
        terminal.tmux("set-option", "-g", "status-style", "default")
        command = "raftdeck demo --slow --panes"
        show(terminal, "$", command)
        terminal.enter(f"{command} --theme dark; echo ended $?")
        terminal.expect(r"(?s)(no-op +t1 +2.*){5}")
        terminal.press("+")
        time.sleep(5 * BEAT_S)
        with filming(terminal) as frames:
            play(terminal)
        draw(frames, COLUMNS, ROWS + 1, "demo", FILM_S / len(frames))
        terminal.press("q")
        terminal.expect("ended 0")


if __name__ == "__main__":
    main()

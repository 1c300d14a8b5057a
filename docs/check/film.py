"""Films the demo that the README's first command starts. The argument is the programs' folder."""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from programs import Programs
from screenshots import CAMERA, draw, point_camera, shot
from terminal import Terminal, opened

COLUMNS = 120
ROWS = 36
FRAME_S = 0.3

# The film is sped up to this length.
FILM_S = 30

# A viewer needs a moment to see what a key has done.
BEAT_S = 2

# The job must still be running when the film has found it and killed its node.
JOB_MS = 12_000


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


def click(terminal: Terminal, node: str) -> None:
    """Selects a node in the first place where the screen shows it with its role."""
    card = terminal.expect(rf"{node} +(LEADER|follower)")
    above = card.string[: card.start()]
    row = above.count("\n") + 1
    column = len(above.rpartition("\n")[2]) + 1
    if above.rstrip().endswith("▶"):
        return  # A second click would mark the node.
    show(terminal, "click", f"selects {node}")
    terminal.press("-l", f"\x1b[<0;{column};{row}M\x1b[<0;{column};{row}m")
    terminal.expect(f"▶ ?{node}")


def next_leader(terminal: Terminal, old: str) -> str:
    return terminal.expect(rf"(?!{old})(n\d) leads term")[1]


def break_two_leaders(terminal: Terminal) -> None:
    first = terminal.expect(r"(n\d) leads term")[1]
    click(terminal, first)
    press(terminal, "K", f"kills the leader, {first}. The others hold an election")
    second = next_leader(terminal, first)
    time.sleep(BEAT_S)
    press(terminal, "r", "restarts the old leader")
    terminal.expect("5 of 5 nodes")
    time.sleep(BEAT_S)
    click(terminal, second)
    press(terminal, "x", f"cuts the new leader off, {second}. The majority keeps working")
    next_leader(terminal, second)
    time.sleep(2 * BEAT_S)
    press(terminal, "H", "heals the network")
    terminal.expect("No problems")
    time.sleep(BEAT_S)


def kill_the_node_of_a_job(terminal: Terminal) -> None:
    command = f":submit sleep {JOB_MS} --retry-delay 1s"
    show(terminal, command, "submits a long job")
    terminal.enter(command)
    terminal.expect(r"job \d+ submitted")
    press(terminal, "4", "lists the jobs")
    terminal.enter("/handler:sleep")
    terminal.expect(r"▶ +\d+ +● running +default +sleep")
    press(terminal, "J", "follows the job")
    holder = terminal.expect(r"held by (n\d)")[1]
    time.sleep(BEAT_S)
    click(terminal, holder)
    press(terminal, "K", f"kills {holder}, which runs the job. Its lease runs out")
    successor = terminal.expect(rf"held by (?!{holder})(n\d)")[1]
    press(terminal, "r", f"restarts {holder}. Meanwhile {successor} runs the job, with a higher token")
    terminal.expect(r"JOB \d+ +✓ completed")
    time.sleep(BEAT_S)


def play(terminal: Terminal) -> None:
    time.sleep(BEAT_S)
    break_two_leaders(terminal)
    kill_the_node_of_a_job(terminal)
    press(terminal, "3", "opens History: each cause with its outcome")
    terminal.expect("Episodes")
    time.sleep(4 * BEAT_S)


def main() -> None:
    with opened(Programs(Path(sys.argv[1]).resolve(), has_default_timing=True), COLUMNS, ROWS) as terminal:
        point_camera(terminal, COLUMNS, ROWS + 1)
        terminal.tmux("set-option", "-g", "status-style", "default")
        command = "raftdeck demo"
        show(terminal, "$", command)
        terminal.enter(f"{command} --theme dark; echo ended $?")
        terminal.expect(r"so far: \d{3} acknowledged")  # The charts have something to show by then.
        with filming(terminal) as frames:
            play(terminal)
        draw(frames, COLUMNS, ROWS + 1, "demo", FILM_S / len(frames))
        terminal.press("q")
        terminal.expect("ended 0")


if __name__ == "__main__":
    main()

"""Follows the tutorial of the console in tmux. The commands come from the page; the keys are repeated here.

On a busy machine, there may be an election at any time. So no step relies on which node leads, or on a term.
"""

import re
import shutil
from collections.abc import Iterator

import repository
from programs import Programs, wait_for
from terminal import Terminal, opened

PAGE = "docs/tutorials/console.md"
HEALTHY = r"3 of 3 nodes(?s:.*in sync){3}"


def move_to_leader(terminal: Terminal) -> str:
    """Puts the cursor on the leader, and returns its name."""
    terminal.expect(HEALTHY)
    leader = int(terminal.expect(r"n(\d) +LEADER")[1])
    cursor = int(terminal.expect(r"▶ n(\d)")[1])
    for _ in range(abs(leader - cursor)):
        terminal.press("Down" if leader > cursor else "Up")
    terminal.expect(f"▶ n{leader}")
    return f"n{leader}"


def open_confirmation(terminal: Terminal, key: str) -> None:
    """Asks for a fault. While another node is slow to answer, the console wants a typed phrase, so this asks again."""

    def attempt() -> bool | None:
        terminal.expect(HEALTHY)
        terminal.press(key)
        if terminal.expect("y yes|to continue:")[0] == "y yes":
            return True
        terminal.press("Escape")
        terminal.expect(r"(?s)\A(?!.*to continue:)")
        return None

    wait_for("a confirmation that takes `y`", attempt)


def follow(terminal: Terminal) -> Iterator[str]:
    """Yields the name of each picture of the page while the terminal shows it."""
    typed = re.findall(r"^```\w+\n(.*?)\n```$", repository.read(PAGE), re.MULTILINE | re.DOTALL)
    start, console, submit_reports, fix, stop = typed

    terminal.enter(" && ".join(start.splitlines()))
    terminal.expect("3 nodes started")
    terminal.select_tab(1)
    terminal.expect(r"commit \d+ +jobs \d")
    yield "tabs"

    terminal.select_tab(0)
    terminal.enter(console)
    terminal.expect(HEALTHY)
    yield "cluster"

    terminal.press("s", "echo", "Tab", "hello")
    terminal.expect("payload .*hello")
    yield "submit"
    terminal.press("Enter")
    terminal.expect("job 1 submitted")
    terminal.press("4")
    terminal.expect("completed +default +echo")
    terminal.press("1")

    killed = move_to_leader(terminal)
    open_confirmation(terminal, "K")
    yield "kill"
    terminal.press("y")
    terminal.expect(f"{killed} killed")
    terminal.expect(f"{killed} +DOWN")
    terminal.expect(rf"(?!{killed})n\d +LEADER")
    yield "failover"
    terminal.press("r")
    terminal.expect(f"{killed} restarted")

    isolated = move_to_leader(terminal)
    open_confirmation(terminal, "x")
    terminal.press("y")
    terminal.expect(rf"{isolated} +cut off \(injected\).*H heals")
    terminal.expect(rf"(?!{isolated})n\d +LEADER")
    yield "partition"
    terminal.press("H")
    terminal.expect("healed")
    terminal.expect(HEALTHY)
    yield "heal"

    terminal.enter(submit_reports)
    terminal.expect("report fails")
    yield "problem"
    terminal.press("!")
    terminal.expect("▶.*report fails")
    terminal.press("Enter")
    terminal.expect("▶ +6 +discarded +report.*template.txt")
    yield "errors"

    terminal.programs.run(terminal.home, "bash", "-c", fix)
    terminal.press("r")
    terminal.expect("Retry 6 jobs")
    terminal.press("y")
    terminal.expect("retried 6 jobs")
    terminal.press("4")
    terminal.expect(r"(completed +default +report.*\n.*){6}")
    yield "jobs"

    terminal.press("q")
    terminal.expect("3 nodes started")
    terminal.enter(stop)
    terminal.expect("n3 stopped")


def check(programs: Programs) -> Iterator[str]:
    if not shutil.which("tmux"):
        print(f"skipped: {PAGE}, because tmux is not installed")
        return
    with opened(programs) as terminal:
        reached = list(follow(terminal))
    shown = re.findall(r"pictures/tutorial-(\w+)\.svg", repository.read(PAGE))
    if shown != reached:
        yield f"{PAGE}: expected the pictures {reached}, got {shown}"

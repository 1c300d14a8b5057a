"""Healthy load with bursts, delayed jobs and a rolling restart raises no alarm, except for the node that restarts."""

import os
import re
import subprocess
import time

from stage import PAUSE

SECONDS = int(os.environ.get("DRILL_HEALTHY_SECONDS", "600"))
BURST_INTERVAL = 30


def problems(stage):
    screen = stage.screen()
    assert "Nodes" in screen
    return re.findall(r"^ [✗!] (.*)", screen, re.MULTILINE)


def stay_calm(stage, seconds):
    for _ in range(max(1, seconds // BURST_INTERVAL)):
        stage.submit(1000, "echo", "burst")
        stage.submit(200, "echo", "later", delay_ms=20_000)
        stage.submit(100, "sleep", "slow", payload="2000")
        # The slow jobs hold all 12 executors for 17 s. In the rest of the interval, the limit lets about 60 start.
        stage.submit(40, "echo", "limited")
        end = time.monotonic() + BURST_INTERVAL
        while time.monotonic() < end:
            assert problems(stage) == []
            time.sleep(PAUSE)


def test_no_false_alarm(stage):
    stage.start()
    stage.run("limit", "limited", "--rate", "5/1s")
    stage.load(10)
    stage.open_console()
    stage.recovers()
    stay_calm(stage, SECONDS // 2)
    with subprocess.Popen(stage.command("restart", "--rolling")) as restart:
        while restart.poll() is None:
            # The first line is the header, which only counts the problems.
            for line in problems(stage)[1:]:
                assert re.match(r"n\d .*(unreachable|down):", line), line
            time.sleep(PAUSE / 5)
    assert restart.returncode == 0
    # The screen lags, so a calm one may still be from before the last node stopped. The pause marks a later one.
    stage.run("pause", "limited")
    stage.shows("limited .*paused")
    stage.run("resume", "limited")
    stage.recovers()
    stay_calm(stage, SECONDS // 2)

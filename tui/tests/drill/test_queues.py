"""Incidents of queues and workers. The console is opened after each has begun."""

import time

from local_cluster import until
from stage import NODES, port


def test_only_worker_died(stage):
    stage.start()
    stage.submit(20)
    stage.work(5)
    died_ms = time.time() * 1000
    stage.names("mail", "no worker for send_mail; w-3")
    [problem] = stage.status()["problems"]
    assert (problem["cause"], problem["queue"], problem["severity"]) == ("no_worker", "mail", "critical")
    assert problem["since_ms"] <= died_ms
    metrics = "".join(stage.fetch(f"http://127.0.0.1:{port(node, 'metrics')}/metrics") for node in NODES)
    assert 'raftdeck_problems{cause="no_worker",severity="critical"} 1' in metrics
    stage.work(15)
    stage.recovers()


def test_missing_label(stage):
    stage.start()
    job = stage.run("submit", "echo", "--queue", "video", "--needs", "gpu").strip()
    stage.names("video", "no worker for echo with gpu")
    assert "no worker for echo with gpu" in stage.run("job", job)
    stage.run("cancel", job)
    stage.recovers()


def test_quiet_worker(stage):
    stage.start()
    stage.http("PUT", "workers/w-3", {"handlers": ["send_mail"]})
    stage.run("quiet", "w-3")
    stage.submit(3)
    stage.names("mail", "w-3 was set quiet")
    stage.run("quiet", "w-3", "--off")
    stage.work(3)
    stage.recovers()


def test_worker_lost_with_a_job(stage):
    stage.start()
    stage.submit(1, retry_delay_ms=100)
    stage.claim(1, lease_ms=1000)
    stage.names("mail", "worker w-3 was lost")
    stage.work(1)
    stage.recovers()


def test_hung_worker(stage):
    stage.start()
    stage.submit(8)
    stage.work(1)
    [hung] = stage.claim(1)
    stage.names("mail", f"job {hung['id']} seems stuck on w-3")
    stage.press("!", "Enter")
    stage.shows(rf"{hung['id']} +running")
    stage.press("X")
    stage.shows("raftdeck.* terminate|Terminate")
    stage.press("y")
    stage.shows("no matching jobs")
    stage.work(6)
    stage.recovers()


def test_failing_handler(stage):
    stage.start()
    stage.submit(12, max_attempts=1)
    stage.work(10, "fail", error="HTTP 503")
    stage.work(2, "fail", error="HTTP 401")
    stage.names("mail", "send_mail fails: 12 of the last 12")
    stage.press("!", "Enter")
    stage.shows("10 +discarded +send_mail .*HTTP 503")
    stage.press("r")
    stage.shows("10 jobs")
    stage.press("y")
    stage.work(10)
    stage.recovers()
    assert len(stage.json("jobs", "--state", "discarded")["jobs"]) == 2


def test_paused_queue(stage):
    stage.start()
    stage.run("pause", "mail")
    stage.submit(10, "echo")
    stage.names("mail", "paused")
    stage.run("resume", "mail")
    stage.recovers()


def test_rate_limit(stage):
    stage.start()
    stage.run("limit", "mail", "--rate", "1/1m")
    stage.submit(30, "echo")
    stage.names("mail", "rate limit of 1 in 60 s")
    stage.run("limit", "mail", "--none")
    stage.recovers()


def test_full_queue(stage):
    stage.start()
    stage.run("limit", "mail", "--waiting", "3")
    stage.submit(3)
    stage.names("mail", "submits are refused")
    stage.work(3)
    stage.recovers()


def test_failing_schedule(stage):
    stage.start()
    stage.run("schedule", "add", "report", "fail", "--cron", "@every 10s", "--max-attempts", "1")
    stage.names("report", "the schedule fails")
    stage.run("schedule", "pause", "report")
    stage.recovers()


def test_backlog_behind_a_key(stage):
    stage.start()
    stage.submit(1, key="account-7", retry_delay_ms=3_600_000)
    stage.work(1, "fail", error="HTTP 503")
    until(lambda: stage.submit(10, key="account-7") or stage.status()["problems"])
    stage.names("mail", "wait behind their ordering keys")
    stage.run("cancel", "--queue", "mail")
    stage.recovers()

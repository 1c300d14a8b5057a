"""Incidents of queues and workers. The console is opened after each has begun."""

import time

from stage import NODES, TREND_DEADLINE, port


def test_only_worker_died(stage):
    stage.start()
    stage.http("PUT", "workers/w-3", {"handlers": ["send_mail"]})
    stage.submit(20)
    stage.work(5)
    began = time.time()
    stage.names("mail", "no worker for send_mail; w-3")
    [problem] = stage.status()["problems"]
    assert (problem["cause"], problem["queue"], problem["severity"]) == ("no_worker", "mail", "warning")
    assert problem["since_ms"] <= 1000 * began
    metrics = "".join(stage.fetch(f"http://127.0.0.1:{port(node, 'metrics')}/metrics") for node in NODES)
    assert 'raftdeck_problems{cause="no_worker",severity="warning"} 1' in metrics
    assert 'active{cause="no_worker",severity="warning",member="",queue="mail"' in metrics
    stage.work(15)
    stage.remembers("queue mail", "no_worker", began)


def test_missing_label(stage):
    stage.start()
    began = time.time()
    job = stage.run("submit", "echo", "--queue", "video", "--needs", "gpu").strip()
    stage.names("video", "no worker for echo with gpu")
    assert "no worker for echo with gpu" in stage.run("job", job)
    stage.run("cancel", job)
    stage.remembers("queue video", "no_worker", began)


def test_quiet_worker(stage):
    stage.start()
    stage.http("PUT", "workers/w-3", {"handlers": ["send_mail"]})
    stage.run("quiet", "w-3")
    began = time.time()
    stage.submit(3)
    stage.names("mail", "w-3 was set quiet")
    stage.follow_remedy()
    stage.work(3)
    stage.remembers("queue mail", "no_worker", began)


def test_workers_keep_getting_lost(stage):
    stage.start()
    stage.submit(1, retry_delay_ms=100)
    for _ in range(2):
        [job] = stage.claim(1, lease_ms=1000)
    stage.names("mail", "workers keep getting lost: 2 times")
    stage.run("cancel", str(job["id"]))
    stage.recovers()


def test_hung_worker(stage):
    stage.start()
    stage.run("limit", "mail", "--max-wait", "45s")
    stage.submit(8)
    stage.work(1)
    began = time.time()
    [hung] = stage.claim(1)
    stage.names("mail", r"1 run without progress for \d+ s, 6 waiting", TREND_DEADLINE)
    stage.press("!", "Enter")
    stage.shows(rf"{hung['id']} +running")
    stage.press("X")
    stage.shows("raftdeck.* terminate|Terminate")
    stage.press("y")
    stage.shows("no matching jobs")
    stage.work(6)
    stage.remembers("queue mail", "job_stuck", began)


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
    began = time.time()
    stage.submit(10, "echo")
    stage.names("mail", "paused")
    stage.press("!", "f")
    stage.shows("10 jobs can start")
    stage.press("y")
    stage.remembers("queue mail", "paused", began)


def test_rate_limit(stage):
    stage.start()
    stage.run("limit", "mail", "--rate", "2/1s")
    began = time.time()
    stage.repeat(lambda: stage.submit(3, "echo"), 0.7)
    stage.names("mail", "rate limit of 2 in 1 s", TREND_DEADLINE)
    stage.follow_remedy()
    assert "4/1s" in stage.run("limits")
    stage.run("limit", "mail", "--none")
    stage.remembers("queue mail", "throttled", began)


def test_full_queue(stage):
    stage.start()
    stage.run("limit", "mail", "--waiting", "3")
    began = time.time()
    stage.submit(3)
    stage.names("mail", "submits are refused")
    stage.follow_remedy()
    stage.recovers()
    stage.work(3)
    stage.remembers("queue mail", "queue_full", began)


def test_failing_schedule(stage):
    stage.start()
    stage.run("schedule", "add", "report", "fail", "--cron", "@every 10s", "--max-attempts", "1")
    stage.names("report", "the schedule fails")
    stage.run("schedule", "add", "report", "echo", "--merge")
    stage.follow_remedy()
    stage.recovers()


def test_backlog_behind_a_key(stage):
    stage.start()
    stage.submit(1, key="account-7", retry_delay_ms=3_600_000)
    stage.work(1, "fail", error="HTTP 503")
    began = time.time()
    stage.submit(30, key="account-7")
    stage.names("mail", "wait behind their ordering keys", TREND_DEADLINE)
    stage.run("cancel", "--queue", "mail")
    stage.remembers("queue mail", "held_by_keys", began)


def test_slow_dependency(stage):
    stage.start()
    seconds = [0.02]
    stage.worker("w-3", lambda: time.sleep(seconds[0]))
    producer = stage.repeat(lambda: stage.submit(1), 0.3)
    time.sleep(10)
    began = time.time()
    seconds[0] = 3
    stage.names("mail", r"\d/s arrive", TREND_DEADLINE)
    assert "/s complete, the last in 3." in stage.status()["problems"][0]["detail"]
    producer.set()
    stage.follow_remedy()
    stage.remembers("queue mail", "backlog", began)


def test_flood_in_another_queue(stage):
    stage.start()
    stage.run("limit", "mail", "--max-wait", "90s")
    stage.http("PUT", "workers/w-3", {"handlers": ["send_mail"]})
    stage.submit(300, queue="import")
    began = time.time()
    stage.submit(5)

    def work():
        claim = {"worker": "w-3", "handlers": ["send_mail"], "queues": ["import"]}
        for job in stage.http("POST", "claims", claim)["jobs"]:
            stage.http("POST", f"jobs/{job['id']}/ack", {"token": job["token"]})

    stage.repeat(work, 1)
    stage.names("mail", "busy with queue import", TREND_DEADLINE)
    stage.work(5)
    stage.remembers("queue mail", "backlog", began)


def test_one_broken_worker(stage):
    stage.start()
    stage.worker("host-a", lambda: None)
    stage.worker("host-b", lambda: None)
    stage.worker("host-c", lambda: "No space left on device")
    began = time.time()
    stage.repeat(lambda: stage.submit(1, max_attempts=1), 0.1)
    stage.names("host-c", "has failed")
    stage.follow_remedy()
    stage.remembers("queue mail|worker host-c", "jobs_discarded|worker_failing", began)


def test_poison_job(stage):
    stage.start()
    stage.submit(1, retry_delay_ms=100, max_attempts=10)
    began = time.time()
    for number in range(3):
        [job] = stage.claim(1, lease_ms=1000, worker=f"w-{number}")
    stage.names("mail", f"job {job['id']} has lost its worker 3 times")
    stage.follow_remedy()
    stage.remembers("queue mail", "worker_lost|poison_job", began)


def test_failures_outlast_a_rolling_restart(stage):
    stage.start()
    stage.submit(30, retry_delay_ms=3_600_000)
    began = time.time()
    stage.work(30, "fail", error="HTTP 503")
    stage.names("mail", "send_mail fails")
    time.sleep(5)
    stage.run("restart", "--rolling")
    time.sleep(5)
    stage.follow_remedy()
    stage.run("retry", "--state", "retryable", "--error", "HTTP 503")
    stage.work(30)
    stage.remembers("queue mail", "handler_failing", began)


def test_hung_schedule(stage):
    stage.start()
    stage.run("limit", "mail", "--max-wait", "45s")
    stage.run("schedule", "add", "digest", "send_mail", "--queue", "mail", "--cron", "@every 3s")
    [job] = stage.claim(1)
    stage.names("digest", "1 run without progress", TREND_DEADLINE)
    stage.worker("w-4", lambda: None)
    stage.run("terminate", str(job["id"]))
    stage.recovers()

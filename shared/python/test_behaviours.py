"""Runs `shared/tests/behaviours.txt` with the Python package and over HTTP."""

import json
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlencode

import pytest
from local_cluster import ROOT
from raftdeck import Client, Refused, StatusCode, wire


def state_of(message):
    return wire.JobState.Name(message.state).removeprefix("JOB_STATE_").lower()


class Package:
    def __init__(self, client):
        self.client = client

    def submit(self, handler, payload, **fields):
        job = self.client.submit(handler, payload, **fields)
        return job.id, state_of(job)

    def cancel(self, job):
        return state_of(self.client.cancel(job))

    def retry(self, job, dependents):
        reply = self.client.retry(job, dependents=dependents)
        return "refused" if reply.refused and not dependents else state_of(reply)

    def state(self, job):
        return state_of(self.client.get(job))

    def wait(self, job, seconds):
        try:
            return state_of(self.client.wait(job, seconds))
        except TimeoutError:
            return "timeout"

    def list(self, query):
        return [job.id for job in self.client.jobs(query=query)]

    def summary(self, query):
        summary = self.client.summary(query)
        return summary.jobs, summary.groups, summary.as_of

    def act(self, action, query, **bound):
        return getattr(self.client, f"{action}_all")(query, **bound).done


class Http:
    def __init__(self, port):
        self.port = port

    def request(self, path, body=None, **query):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=90)) as connection:
            if body is None:
                connection.request("GET", f"/v1/jobs{path}?{urlencode(query)}")
            else:
                connection.request("POST", f"/v1/jobs{path}", json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            reply = json.load(response)
        assert response.status < 500, reply
        if response.status >= 400:
            raise Refused(StatusCode.INVALID_ARGUMENT, reply["error"])
        return reply

    def submit(self, handler, payload, **fields):
        job = self.request("", {"handler": handler, "payload": payload, **fields})
        return job["id"], job["state"]

    def cancel(self, job):
        return self.request(f"/{job}/cancel", {})["state"]

    def retry(self, job, dependents):
        return self.request(f"/{job}/retry", {"dependents": dependents})["state"]

    def state(self, job):
        return self.request(f"/{job}")["state"]

    def wait(self, job, seconds):
        read = self.request(f"/{job}", wait=f"{seconds}s")
        return read["state"] if read["finished_at_ms"] else "timeout"

    def list(self, query):
        return [job["id"] for job in self.request("", query=query)["jobs"]]

    def summary(self, query):
        summary = self.request("/summary", query=query)
        return summary["jobs"], summary["groups"], summary["as_of"]

    def act(self, action, query, **bound):
        return self.request(f"/{action}", {"query": query, **bound})["done"]


class Player:
    def __init__(self, api):
        self.api = api
        self.ids = {}
        self.as_of = ""

    def submit(self, name, handler, **fields):
        self.ids[name], state = self.api.submit(handler, name, max_attempts=1, **fields)
        return state

    def step(self, step):
        verb, _, query = step.partition(" ")
        match step.split():
            case "later", name, queue:
                return self.submit(name, "echo", queue=queue, delay_ms=3_600_000)
            case "run", name, handler:
                return self.submit(name, handler, queue=handler)
            case "after", name, queue, parent:
                return self.submit(name, "echo", queue=queue, after=[{"job": self.ids[parent]}])
            case "cancel" | "state", name:
                return getattr(self.api, verb)(self.ids[name])
            case "retry" | "resume", name:
                return self.api.retry(self.ids[name], verb == "resume")
            case "wait" | "wait-briefly", name:
                return self.api.wait(self.ids[name], 60 if verb == "wait" else 0.3)
            case "list", *_:
                listed = self.api.list(query)
                return " ".join(sorted(name for name, job in self.ids.items() if job in listed)) or "none"
            case "count" | "causes", *_:
                jobs, groups, self.as_of = self.api.summary(query)
                return jobs if verb == "count" else f"{len(groups)} groups"
            case "purge-counted", *_:
                return self.api.act("purge", query, as_of=self.as_of)
        return self.api.act(verb.removesuffix("-all"), query)


@pytest.mark.parametrize("groups", ["1", "4"])
@pytest.mark.parametrize("way", ["package", "http"])
def test_the_common_behaviours(own_cluster, cleanup, way, groups):
    port = own_cluster.ports.http
    own_cluster.up("--nodes", "1", "--groups", groups, "--http-port", str(port))
    player = Player(Http(port) if way == "http" else Package(cleanup.enter_context(Client(own_cluster.addresses()))))
    for line in (ROOT / "shared/tests/behaviours.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            step, expected = line.split(" => ")
            try:
                outcome = str(player.step(step))
            except Refused:
                outcome = "refused"
            assert outcome == expected, step

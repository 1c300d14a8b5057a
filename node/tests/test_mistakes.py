"""The Python client's part of `mistakes.json`. `tui/tests/real/mistakes.rs` has that of the other clients."""

import json
import re
from pathlib import Path

import pytest
from raftdeck import Client, Refused

MISTAKES = json.loads(Path(__file__).with_name("mistakes.json").read_text())


def refusal(mistake):
    return pytest.raises(Refused, match=re.escape(mistake["says"]))


def test_each_mistake_is_refused_and_changes_nothing(own_cluster):
    cluster = own_cluster.up("--nodes", "1")
    for line in MISTAKES["set_up"]:
        cluster.run(*line.split())
    before = cluster.run("jobs", "--export"), cluster.run("limits")
    with Client(cluster.addresses()) as client:
        for mistake in MISTAKES["bulk"]:
            with refusal(mistake):
                getattr(client, mistake["action"] + "_all")(mistake["query"])
        for mistake in MISTAKES["replacement"]:
            with refusal(mistake):
                client.submit("echo", "new", unique={"key": "report", "if_exists": "replace"}, **mistake["options"])
        for mistake in MISTAKES["limits"]:
            with refusal(mistake):
                client.set_limits("billing", running=mistake["running"])
        assert (cluster.run("jobs", "--export"), cluster.run("limits")) == before
        client.set_limits("billing", replace=True)
        assert client.limits() == []

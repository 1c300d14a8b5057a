"""Tests which jobs a worker keeps apart."""

import pytest
from raftdeck import isolation, wire
from raftdeck.leases import Lease


def after_two_losses(crashes):
    steps = [wire.Step(name=f"raftdeck-crash-{attempt % 2}", value=b"%d" % attempt) for attempt in crashes]
    return Lease(wire.ClaimedJob(id=1, attempt=3, max_attempts=9, lost_attempts=2, steps=steps), 1)


@pytest.mark.parametrize(
    ("crashes", "option", "waits"), [([], False, False), ([2], False, False), ([1, 2], False, True), ([], True, True)]
)
def test_isolation_needs_seen_crashes_or_the_option_and_ends_after_a_while(monkeypatch, crashes, option, waits):
    own = isolation.Isolation(counts_expiries=option, spare_attempts=0)
    assert not own.admit(after_two_losses(crashes))
    assert bool(own.admit(after_two_losses(crashes))) == waits
    monkeypatch.setattr(isolation, "ALONE_FOR", 0)
    assert not own.admit(after_two_losses(crashes))

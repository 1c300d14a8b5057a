"""A job as it was at the end of a run, with all that had happened to it."""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass

from history import Message

# For each event of a job: the states in which it may happen, and the state that follows.
LIFECYCLE = {
    "available": ({"scheduled", "retryable"}, "available"),
    "retried": ({"scheduled", "retryable", "cancelled", "discarded"}, "available"),
    "claimed": ({"available"}, "running"),
    "cancel_requested": ({"running"}, "running"),
    "failed": ({"running"}, "retryable"),
    "lease_expired": ({"running"}, "retryable"),
    "timed_out": ({"running"}, "retryable"),
    "released": ({"running"}, "available"),
    "completed": ({"running"}, "completed"),
    "cancelled": ({"scheduled", "available", "retryable"}, "cancelled"),
    "discarded": ({"retryable"}, "discarded"),
}


@dataclass(frozen=True, slots=True)
class Moment:
    """A job after one of its events."""

    index: int
    event: str = ""
    state: str = ""
    token: int = 0  # of the lease that holds the job
    ended: int = 0  # token of the lease that the event ended
    cancel: bool = False  # the worker is asked to stop
    note: str = ""


class Job:
    """A job, and all that happened to it in the order of the log."""

    def __init__(self, record: Message, delayed: bool) -> None:
        self.record = record
        self.moments = [Moment(0)]
        self.wrong = ""
        for event in record["history"]:
            self._add(event, "scheduled" if delayed else "available")
        self.indexes = [moment.index for moment in self.moments]
        if self.moments[-1].state != record["state"]:
            self.wrong = f"is {record['state']}, and {self.moments[-1].state} by its events"

    def _add(self, event: Message, first_state: str) -> None:
        last, what, index = self.moments[-1], event["what"], event["index"]
        before, after = LIFECYCLE.get(what, ({""}, first_state))
        is_part = what == "discarded" or (last.cancel and last.state == "retryable")  # of what ended the attempt
        if last.state not in before or index < last.index or (is_part and index != last.index):
            self.wrong = self.wrong or f"was {last.state or 'not there'} at entry {last.index}, then {what} at {index}"
        token = index if what == "claimed" else last.token if after == "running" else 0
        cancel = (last.cancel and what != "retried") or what == "cancel_requested"
        ended = last.token if last.token != token else 0
        self.moments.append(Moment(index, what, after, token, ended, cancel, event.get("note", "")))

    def during(self, index: int) -> list[Moment]:
        """The job before, within and after a log entry. Several calls share an entry, so each of these may be meant."""
        return self.moments[max(bisect_left(self.indexes, index) - 1, 0) : bisect_right(self.indexes, index)]

    def events_until(self, index: int) -> list[Message]:
        events: list[Message] = self.record["history"]
        return events[: bisect_right(self.indexes, index) - 1]

"""Chooses the node for each attempt, using the same rules as `client/guess.rs` and `client/search.rs` in Rust.

A client keeps a guess at each group's leader, and every attempt goes to the guessed node. If the attempt fails, the
guess moves to the leader that the node named, or else to the next address. If the guessed node is slow or unreachable,
a search runs alongside the call. The search probes all addresses in parallel, and the leader it finds becomes the
guess.

This state belongs to the client, so it survives a cancelled call.
"""

import math

from google.protobuf.empty_pb2 import Empty

from . import clock
from .codes import StatusCode as Code
from .plain_grpc import Failed, NotSent
from .pool import Pool
from .steps import Steps, sleep
from .transport import Attempt

# The probe is `Admin/Members`, because every user may call it and it succeeds only at a leader with a quorum.
WHO_LEADS = Empty()

# All times are in seconds.
SLOW_AFTER_MIN = 0.2  # when the guessed node counts as slow; grows for a distant or busy leader
SLOW_AFTER_MAX = 1.0
CHECK_EVERY = 0.02  # for the result of a search
SEARCH_OUTLASTS_CALL = 1.0
QUESTION_TIMEOUT = 2.0
QUESTION_PAUSE_MIN = 0.01  # the backoff between probes to the same address
QUESTION_PAUSE_MAX = 0.25


class Nodes:
    """What a client knows about the nodes. There is no lock, because a signal handler may make a call."""

    def __init__(self, given: list[str]) -> None:
        self.given = given
        self.members: list[str] = []
        self.answered_question_at: dict[str, float] = {}
        self.last_confirmed = given[0]
        self._guesses: dict[tuple[int, bool], Guess] = {}

    def addresses(self) -> list[str]:
        return list(dict.fromkeys([*self.given, *self.members]))

    def guess(self, group: int, is_any_node: bool = False) -> "Guess":
        """Returns a group's guess. Requests that any node serves use a separate guess, as they reveal no leader."""
        key = (group, is_any_node)
        return self._guesses.get(key) or self._guesses.setdefault(key, Guess(self, group))

    def learn(self, failed: Failed) -> None:
        self.members = split(failed.headers.get("raftdeck-members", "")) or self.members

    def reconnect(self, pool: Pool, address: str) -> None:
        """Reconnects, which may reach a different node behind a load balancer. Skips a member's own address."""
        if address not in self.members:
            pool.reconnect(address)


class Guess:
    """The presumed leader of one group."""

    def __init__(self, nodes: Nodes, group: int) -> None:
        self.nodes = nodes
        self.address = nodes.last_confirmed
        self.confirmed_at: float | None = None
        # Whether an attempt may be abandoned for another leader. Allowed only once between replies, or a large request
        # on a slow link could bounce between two addresses of the same leader.
        self.may_leave = True
        self._group = group or 1  # Any node can serve a call without a group, and group 1's leader must be healthy.
        self._turn = 0
        self._reply_due_at = math.inf  # the earliest due time since the last reply, including cancelled calls
        self._slow_after = SLOW_AFTER_MIN
        self._asks_all_at = 0.0
        self._search_ends_at = 0.0

    def record_reply(self, address: str, latency: float | None = None) -> None:
        """Records a reply. Followers answer some requests too, so later replies must not override a redirect."""
        self.may_leave = True
        if address != self.address:
            return
        self.confirm(address, self.confirmed_at)
        if latency is not None:
            self._slow_after = max(SLOW_AFTER_MIN, min(2 * latency, 2 * self._slow_after, SLOW_AFTER_MAX))

    def record_redirect(self, address: str, leader: str, sent_at: float) -> None:
        if self.confirmed_at is None or (address == self.address and self.confirmed_at <= sent_at):
            self.address, self.confirmed_at = leader, None

    def record_failure(self, address: str) -> None:
        if address != self.address:
            return  # Another call has already moved the guess.
        addresses = self.nodes.addresses()
        self._turn += 1
        if addresses[self._turn % len(addresses)] == address:
            self._turn += 1
        self.address, self.confirmed_at = addresses[self._turn % len(addresses)], None

    def await_reply(self, due_at: float) -> float:
        """Records that a reply is due, and returns the time from which the guessed node counts as slow."""
        self._reply_due_at = earliest = min(self._reply_due_at, due_at)
        return earliest + self._slow_after

    def search(self, pool: Pool, has_head_start: bool) -> None:
        """Starts or extends the search. A head start lets a merely busy leader end it before others are asked."""
        now = clock.monotonic()
        if not has_head_start:
            self._asks_all_at = now
        elif not self.is_searching():
            self._asks_all_at = now + self._slow_after / 2
        self._search_ends_at = now + SEARCH_OUTLASTS_CALL
        for address in self.nodes.addresses() if now >= self._asks_all_at else [self.address]:
            pool.start((self, address), self._keep_asking(pool, address))

    def ask(self, pool: Pool, attempt: Attempt, deadline: float, timeout: float) -> Steps[bool]:
        """Probes a node and returns whether it is the leader. Raises `NotSent` if it does not answer."""
        try:
            yield from attempt.send(pool, WHO_LEADS, 0, [("raftdeck-group", str(self._group))], deadline, timeout)
        except Failed as failed:
            if failed.is_undecided():
                raise failed.before_sending() from None
            self.nodes.learn(failed)
            return False
        return True

    def _keep_asking(self, pool: Pool, address: str) -> Steps[None]:
        pause = QUESTION_PAUSE_MIN
        while self.is_searching() and not pool.is_closed:
            try:
                leads = yield from self.ask(pool, Attempt(address), math.inf, QUESTION_TIMEOUT)
                self.nodes.answered_question_at[address] = clock.monotonic()
            except NotSent:
                leads = False
            if not self.is_searching():
                return
            if leads:
                self.confirm(address)
                return
            if self.confirmed_at is None:  # A leader that is merely slow does not need extra handshakes.
                self.nodes.reconnect(pool, address)
            yield sleep(pause)
            pause = min(1.5 * pause, QUESTION_PAUSE_MAX)

    def is_searching(self) -> bool:
        return clock.monotonic() < self._search_ends_at

    def confirm(self, address: str, since: float | None = None) -> None:
        self.address = self.nodes.last_confirmed = address
        self.confirmed_at = since or clock.monotonic()
        self._reply_due_at = math.inf
        self._search_ends_at = 0.0


class AttemptAtGuess(Attempt):
    """An attempt that starts a search if its node is slow, and fails if the node is silent while another leads."""

    def __init__(self, guess: Guess, address: str, wait: float) -> None:
        super().__init__(address)
        self.guess = guess
        self._may_leave = guess.may_leave
        self.started = clock.monotonic()
        self._wait = wait

    def check(self, pool: Pool) -> float:
        guess = self.guess
        now = clock.monotonic()
        is_confirmed = guess.confirmed_at is not None
        if is_confirmed and guess.address != self.address:
            if self._may_leave and guess.nodes.answered_question_at.get(self.address, 0) < self.started:
                failure = Failed(Code.DEADLINE_EXCEEDED, f"no reply, and {guess.address} leads")
                failure.has_other_leader = True
                guess.may_leave = False
                raise failure
            return math.inf
        # Allow for a long poll's wait, but only if the node has already been confirmed as the leader.
        slow_at = guess.await_reply(max(now, self.started + self._wait) if is_confirmed else now)
        if now >= slow_at:
            guess.search(pool, has_head_start=True)
        return now + CHECK_EVERY if guess.is_searching() else slow_at

    def record_reply(self) -> None:
        self.guess.record_reply(self.address, None if self._wait else clock.monotonic() - self.started)


def split(addresses: str) -> list[str]:
    return addresses.replace(",", " ").split()

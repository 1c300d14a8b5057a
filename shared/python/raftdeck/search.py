"""Which address a call tries next in its search for the leader."""

import random
import time
from typing import NamedTuple

from .plain_grpc import Failed, NotSent


class Turn(NamedTuple):
    address: str
    is_at_once: bool = False


class Search:
    """What one call has learned."""

    def __init__(self) -> None:
        self._asked: set[str] = set()
        self._balancer: str | None = None  # an address that is no member's own, and has just named the leader
        self._avoided_until: dict[str, float] = {}

    def after(self, address: str, failed: Failed, attempted_at: float, seeds: list[str], members: list[str]) -> Turn:
        now = time.monotonic()
        is_first = address not in self._asked
        self._asked.add(address)
        balancer, self._balancer = self._balancer, None
        if failed.is_of_connection and is_first:
            return Turn(address, is_at_once=True)
        if balancer and isinstance(failed, NotSent):
            # The leader may be reachable only through the balancer, so its own address gets at most half of the time.
            self._avoided_until[address] = now + (now - attempted_at)
            return Turn(balancer)
        if leader := failed.headers.get("raftdeck-leader"):
            if address not in members:
                if now < self._avoided_until.get(leader, 0):
                    return Turn(address)
                self._balancer = address
            return Turn(leader, is_at_once=leader not in self._asked)
        return Turn(random.choice(sorted({*seeds, *members} - {address}) or [address]))

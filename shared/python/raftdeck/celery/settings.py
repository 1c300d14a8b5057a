"""What a URL `raftdeck://HOST:PORT,..?NAME=VALUE` and Celery's transport options say."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any, Self
from urllib.parse import parse_qsl

from ..client import Client

FILES = ("ca", "cert", "key", "token_file")

# The least and the greatest value.
NUMBERS = {"lease": (1, 86_400), "max_attempts": (1, 1000), "highest_priority": (0, 255)}

ADDRESS = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[\w.-]+):([0-9]{1,5})")


@dataclass(frozen=True, repr=False)
class Settings:
    addresses: tuple[str, ...]
    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    token_file: str | None = None
    token: str | None = None
    lease: int = 30  # seconds
    max_attempts: int = 25
    highest_priority: int = 0

    @classmethod
    def parse(cls, urls: list[str], options: Mapping[str, Any]) -> Self:
        """The URLs override the options. Options of other transports are ignored, so that they may stay."""
        given = {name: options[name] for name in (*FILES, *NUMBERS, "token") if options.get(name) is not None}
        addresses: list[str] = []
        for url in urls:
            nodes, _, query = url.removeprefix("raftdeck://").partition("?")
            if "@" in nodes:
                raise ValueError("expected no user or password in a raftdeck:// URL; use cert and key, or token_file")
            for address in map(str.strip, nodes.removesuffix("/").split(",")):
                if not ((parts := ADDRESS.fullmatch(address)) and 0 < int(parts[2]) < 2**16):
                    raise ValueError(f"expected raftdeck://HOST:PORT,.. with ports up to 65535, got {address!r}")
                addresses.append(address)
            for name, value in parse_qsl(query, keep_blank_values=True):
                if name not in (names := (*FILES, *NUMBERS)):  # Celery prints its URLs, so a token is not among them.
                    raise ValueError(f"expected one of {', '.join(names)} in a raftdeck:// URL, got {name!r}")
                given[name] = value
        for name, (least, most) in NUMBERS.items():
            if name in given and not (str(given[name]).isdecimal() and least <= int(given[name]) <= most):
                raise ValueError(f"expected a whole number from {least} to {most} for {name}, got {given[name]!r}")
        values: dict[str, Any] = {name: (int if name in NUMBERS else str)(value) for name, value in given.items()}
        return cls(tuple(addresses), **values)


@cache
def client_of(settings: Settings) -> Client:
    """All connections of kombu share it, so each process looks for the leader once."""
    return Client(settings.addresses, token=settings.token, **{name: getattr(settings, name) for name in FILES})

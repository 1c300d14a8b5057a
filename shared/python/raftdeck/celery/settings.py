"""Parses a URL of the form `raftdeck://HOST:PORT,../NAME?OPTION=VALUE`, and Celery's transport options."""

import re
import secrets
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any
from urllib.parse import parse_qsl, unquote

from typing_extensions import Self

from ..client import Client
from ..engine import Order
from ..leases import logger

FILES = ("ca", "cert", "key", "token_file")

# The minimum and maximum of each numeric option.
NUMBERS = {"lease": (1, 86_400), "max_attempts": (1, 1000), "highest_priority": (0, 255), "deduplicate": (1, 86_400)}

FLAGS = {"true": True, "1": True, "false": False, "0": False}

ORDERS = {"round_robin": Order.IN_TURN, "priority": Order.AS_LISTED, "sorted": Order.AS_LISTED, "oldest": Order.OLDEST}

# Celery prints its URLs, so they may not contain a token.
IN_URLS = (*FILES, *NUMBERS, "isolate", "queue_order_strategy")
OWN = (*IN_URLS, "token", "global_keyprefix")

# kombu handles these options itself.
OF_KOMBU = {
    "callback", "connect_retries_timeout", "errback", "interval_max", "interval_start", "interval_step", "max_retries",
    "on_revive", "retry_errors",
}  # fmt: skip

# These options ask for behaviour that Raftdeck always has.
ALWAYS_ON = {"confirm_publish", "fanout_patterns", "fanout_prefix", "result_chord_ordered"}

ADDRESS = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[\w.-]+):([0-9]{1,5})")
NOT_IN_NAMES = re.compile(r"[^A-Za-z0-9._-]")
APPLICATION_BYTES_MAX = 40

# This process's tokens, keyed by the placeholders that replace them in kombu's options.
_tokens: dict[str, str] = {}


@dataclass(frozen=True, repr=False)
class Settings:
    addresses: tuple[str, ...]
    name: str = ""  # of the application
    was_unnamed: bool = False  # The name comes only from `global_keyprefix`, which release 0.3.0 ignored.
    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    token_file: str | None = None
    token: str | None = None
    lease: int = 30  # seconds
    deduplicate: int = 0  # seconds; with 0, a unique key ends with its job
    max_attempts: int = 25
    isolate: bool = False
    highest_priority: int = 0
    queue_order_strategy: str = "round_robin"

    @classmethod
    def parse(cls, urls: list[str], options: Mapping[str, Any]) -> Self:
        """Parses the settings. The URLs override the options.

        An unknown option is an error in a URL. Elsewhere it only gives a warning, so that options for other transports
        can stay in the configuration.
        """
        for option in sorted(options.keys() - {*OWN, *OF_KOMBU, *ALWAYS_ON}):
            warn_of_ignored(f"the transport option {option}")
        given = {option: options[option] for option in OWN if options.get(option) is not None}
        addresses: list[str] = []
        paths = set()
        for url in urls:
            location, _, query = url.removeprefix("raftdeck://").partition("?")
            if "@" in location:
                raise ValueError("expected no user or password in a raftdeck:// URL; use cert and key, or token_file")
            nodes, _, path = location.partition("/")
            addresses += map(_address, nodes.split(","))
            paths.add(unquote(path.strip("/")))
            for option, value in parse_qsl(query, keep_blank_values=True):
                if option not in IN_URLS:
                    raise ValueError(f"expected one of {', '.join(IN_URLS)} in a raftdeck:// URL, got {option!r}")
                given[option] = value
        paths -= {"", "0"}  # As on Redis, `/0` is the default, and so means no application name.
        if len(paths) > 1:
            raise ValueError(f"expected the same name in all raftdeck:// URLs, got {' and '.join(sorted(paths))}")
        prefix = str(given.pop("global_keyprefix", ""))
        prefix = prefix.rstrip(":_-./") or prefix
        name = plain_name(".".join(filter(None, [*paths, prefix])), APPLICATION_BYTES_MAX)
        values = {option: _value(option, value) for option, value in given.items()}
        return cls(tuple(addresses), name, was_unnamed=bool(prefix) and not paths, **values)


def reportable(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns equivalent options with the token replaced by a placeholder, because `inspect stats` shows them."""
    shown = {option: value for option, value in options.items() if option in (*OWN, *OF_KOMBU, *ALWAYS_ON)}
    if (token := shown.get("token")) and token not in _tokens:
        shown["token"] = _placeholder(str(token))
    return shown


def plain_name(text: str, bytes_max: int) -> str:
    """Makes a name valid for the cluster. An altered name gets a checksum, so that it stays distinct."""
    if len(text) <= bytes_max and not NOT_IN_NAMES.search(text):
        return text
    checksum = f"-{zlib.crc32(text.encode()):08x}"
    return NOT_IN_NAMES.sub("_", text)[: bytes_max - len(checksum)] + checksum


@cache
def warn_of_ignored(what: str) -> None:
    logger.warning("Raftdeck ignores %s", what)


@cache
def client_of(settings: Settings) -> Client:
    """Returns the client that all kombu connections share, so that a process only looks for the leader once."""
    return Client(settings.addresses, token=settings.token, **{name: getattr(settings, name) for name in FILES})


@cache
def _placeholder(token: str) -> str:
    placeholder = f"(hidden {secrets.token_hex(4)})"
    _tokens[placeholder] = token
    return placeholder


def _address(text: str) -> str:
    if not ((parts := ADDRESS.fullmatch(text.strip())) and 0 < int(parts[2]) < 2**16):
        raise ValueError(f"expected raftdeck://HOST:PORT,.. with ports up to 65535, got {text!r}")
    return parts[0]


def _value(option: str, given: object) -> Any:
    text = str(given)
    if option in NUMBERS:
        least, greatest = NUMBERS[option]
        if not (text.isdecimal() and least <= int(text) <= greatest):
            raise ValueError(f"expected a whole number from {least} to {greatest} for {option}, got {given!r}")
        return int(text)
    if option == "isolate":
        if text.lower() not in FLAGS:
            raise ValueError(f"expected true or false for {option}, got {given!r}")
        return FLAGS[text.lower()]
    if option == "queue_order_strategy" and text not in ORDERS:
        warn_of_ignored(f"the queue_order_strategy {text!r}; expected one of {', '.join(ORDERS)}")
        return Settings.queue_order_strategy
    return _tokens.get(text, text) if option == "token" else text

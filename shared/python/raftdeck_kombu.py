"""Lets kombu know the scheme `raftdeck://`.

kombu has no entry point for transports, but loads those for serializers before Celery reads its `broker_url`. Each
program with kombu imports this module, so it is outside the package, which takes time to import.
"""

import sys
from importlib import import_module
from typing import Any

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["raftdeck"] = "raftdeck.celery.transport:Transport"

# No encoder and no decoder: kombu registers only the name.
NO_SERIALIZER = (None, None, "application/x-raftdeck")


def _load_transport(app: Any) -> None:
    """Otherwise it is loaded in the middle of the first group, whose tasks would be sent one by one."""
    if str(app.conf.broker_write_url).startswith("raftdeck://"):
        import_module("raftdeck.celery.transport")


if on_finalize := getattr(sys.modules.get("celery._state"), "connect_on_app_finalize", None):
    on_finalize(_load_transport)

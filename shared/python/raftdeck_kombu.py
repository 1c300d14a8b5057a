"""Lets kombu know the scheme `raftdeck://`.

kombu has no entry point for transports, but loads those for serializers before Celery reads its `broker_url`. Each
program with kombu imports this module, so it is outside the package, which takes time to import.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["raftdeck"] = "raftdeck.celery.transport:Transport"

# No encoder and no decoder: kombu registers only the name.
NO_SERIALIZER = (None, None, "application/x-raftdeck")

"""The status codes of gRPC.

The package does not depend on grpcio, but a program that uses grpcio may compare `Refused.code` with `grpc.StatusCode`.
No method can make `is` hold between the members of two enums. So once the program has imported `grpc`,
`StatusCode.NOT_FOUND` and `Refused.code` yield the members of `grpc.StatusCode`. Members that were looked up earlier
are equal to those, and have the same hash.
"""

import sys
from enum import Enum, EnumMeta
from typing import Any


def _codes_of_grpcio() -> Any:
    """Returns `grpc.StatusCode`, or None if the program has not imported it, or has replaced it with a mock."""
    codes = getattr(sys.modules.get("grpc"), "StatusCode", None)
    return codes if isinstance(codes, EnumMeta) else None


class _SharedWithGrpcio(EnumMeta):
    def __getattribute__(cls, name: str) -> Any:
        if name.isupper() and _codes_of_grpcio():
            return getattr(_codes_of_grpcio(), name)
        return super().__getattribute__(name)

    def __instancecheck__(cls, instance: object) -> bool:
        return type(instance) in (cls, _codes_of_grpcio())


class StatusCode(Enum, metaclass=_SharedWithGrpcio):
    """The status of a gRPC call. As in grpcio, a value consists of the number on the wire and a description."""

    OK = (0, "ok")
    CANCELLED = (1, "cancelled")
    UNKNOWN = (2, "unknown")
    INVALID_ARGUMENT = (3, "invalid argument")
    DEADLINE_EXCEEDED = (4, "deadline exceeded")
    NOT_FOUND = (5, "not found")
    ALREADY_EXISTS = (6, "already exists")
    PERMISSION_DENIED = (7, "permission denied")
    RESOURCE_EXHAUSTED = (8, "resource exhausted")
    FAILED_PRECONDITION = (9, "failed precondition")
    ABORTED = (10, "aborted")
    OUT_OF_RANGE = (11, "out of range")
    UNIMPLEMENTED = (12, "unimplemented")
    INTERNAL = (13, "internal")
    UNAVAILABLE = (14, "unavailable")
    DATA_LOSS = (15, "data loss")
    UNAUTHENTICATED = (16, "unauthenticated")

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, StatusCode):
            return NotImplemented
        return self.name == other.name

    def __hash__(self) -> int:
        return hash(self.name)

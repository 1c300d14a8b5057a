"""Refuses to send a field that the node is too old to understand, like `client/added_fields.rs` in Rust.

This package needs nodes of release 0.2.0 or later, so the fields added in that release are not listed.
"""

import re
from typing import NamedTuple

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet
from grpc import StatusCode as Code

from . import jobs_pb2 as wire
from .plain_grpc import Failed
from .pool import Pool
from .steps import Steps
from .transport import STATUS, Attempt

VERSION_FIELD = 7  # of `NodeStatus`


class AddedField(NamedTuple):
    name: str
    since: tuple[int, int]  # the major and the minor version

    def check(self, pool: Pool, attempt: Attempt, deadline: float, timeout: float) -> Steps[None]:
        """Raises `Failed` if the attempt's node is too old for this field."""
        try:
            status = yield from attempt.send(pool, STATUS, 0, [], deadline, timeout)
        except Failed as failed:
            if failed.code == Code.UNIMPLEMENTED or failed.is_refusal_of_proxy():
                return  # A proxy may expose only the jobs service.
            if failed.is_undecided():
                raise failed.before_sending() from None
            raise
        release = release_of(status)
        if release and release < self.since:
            major, minor = self.since
            reason = f"{attempt.address} runs an older release, and `{self.name}` needs {major}.{minor}.0"
            raise Failed(Code.UNIMPLEMENTED, f"{reason}; upgrade the nodes first")


def of_request(request: Message) -> AddedField | None:
    match request:
        case wire.RetryRequest() if request.keep_waiting:
            return AddedField("keep_waiting", (0, 3))
        case wire.SetLimitsRequest() if request.limits.HasField("max_discarded_ppm"):
            return AddedField("max_discarded", (0, 6))
        case wire.SetLimitsRequest() if request.limits.HasField("max_wait_ms"):
            return AddedField("max_wait", (0, 5))
        case wire.ChangeScheduleRequest() if request.run:
            return AddedField("run", (0, 6))
    return None


def release_of(status: Empty) -> tuple[int, int] | None:
    fields = UnknownFieldSet(status)
    for index in range(len(fields)):
        field = fields[index]
        if field.field_number == VERSION_FIELD and (numbers := re.match(rb"(\d+)\.(\d+)", field.data)):
            return int(numbers[1]), int(numbers[2])
    return None

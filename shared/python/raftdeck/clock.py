"""The clock for deadlines.

Libraries such as freezegun replace `time.monotonic`, and not for all threads alike. A deadline on that clock would
never pass, or pass at once.
"""

import sys
import time


def monotonic() -> float:
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(time.CLOCK_MONOTONIC)

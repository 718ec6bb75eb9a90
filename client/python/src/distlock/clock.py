"""The clock that measures leases."""

import sys
import time

if sys.platform == "win32":
    now = time.monotonic
else:
    if sys.platform == "linux":
        _CLOCK = time.CLOCK_BOOTTIME
    else:
        _CLOCK = time.CLOCK_MONOTONIC  # on macOS it includes sleep, unlike time.monotonic()

    def now() -> float:
        """Returns monotonic seconds, including any time during which the machine was suspended."""
        return time.clock_gettime(_CLOCK)

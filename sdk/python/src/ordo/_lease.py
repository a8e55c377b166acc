"""The time in which a consumer may act on its grants, counted from the sending of the last echoed heartbeat."""

import math
import sys
import time

_BEGIN_WITHIN = 3.0
# The protocol allows 5 s. The rest is for a late timer.
_ABORT_WITHIN = 4.9

if sys.platform == "linux":

    def now() -> float:
        """A monotonic clock that also counts while the system is suspended."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

elif sys.platform == "darwin":

    def now() -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC)

else:
    now = time.monotonic


class Lease:
    def __init__(self) -> None:
        self.heartbeat_sent_at = -math.inf

    def may_begin(self) -> bool:
        return now() < self.heartbeat_sent_at + _BEGIN_WITHIN

    def left(self) -> float:
        """Seconds until deliveries in flight must be aborted."""
        return self.heartbeat_sent_at + _ABORT_WITHIN - now()

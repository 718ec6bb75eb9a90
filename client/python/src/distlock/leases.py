"""The state of a lease and its deadline. renewer.py changes it.

Other threads write only one thing: the loss of a lease or hold whose deadline they find passed. They
take no lock, which a signal handler could deadlock on. Instead, each lease and hold appends its
outcome to a list, and only the first entry counts.
"""

import asyncio
import heapq
from typing import TYPE_CHECKING, Any, Dict, Iterator, List, NamedTuple, Optional, Set, Tuple

from .clock import now
from .errors import DistlockError, LostError, cause_name
from .proto import v1_pb2 as pb
from .servers import FOREVER, Cluster
from .thread import loop

if TYPE_CHECKING:
    from .core import Core
    from .holds import HoldState


class LateRenewal(NamedTuple):
    """A warning that half of the TTL has passed without a successful renewal."""

    names: List[str]
    remaining: float
    error: Optional[DistlockError]


class NearlyOverdue(LateRenewal):
    """A warning that a lock will reach its maximum hold time in remaining seconds. error is None."""


class LeaseState:
    """A lease that the client renews, and the locks held under it.

    sent is when the request that granted it was sent. If the grant is doubtful, the lease has no
    deadline until its first renewal, and must stay hidden from the caller.
    """

    def __init__(self, core: "Core", cluster: Cluster, id: int, ttl: float, sent: float, request_id: int = 0, doubtful: bool = False) -> None:
        self._core = core
        self._outcomes: List[DistlockError] = []
        self.cluster = cluster
        self.id = id
        self.ttl = ttl
        self.request_id = request_id  # of the acquisition that created an implicit lease; otherwise 0

        # Renewals are numbered from 1 as they are sent.
        self.renewals = 0  # the last one sent
        self.acknowledged = 0  # the last one applied
        self.awaited = -1  # a doubtful grant needs one after this
        self.waiters: Dict["asyncio.Future[None]", int] = {}  # each waits for one after that number
        self.sent = sent  # when the last applied renewal was sent
        self.last_attempt = sent  # when the last renewal was sent
        self.retry_at: Optional[float] = 0  # the earliest time for the next one; None while the last is pending
        self.error: Optional[DistlockError] = None  # from the last renewal
        self.deadline = FOREVER if doubtful else local_deadline(sent, ttl)
        self.warn_at = FOREVER if doubtful else sent + ttl / 2
        self.timer: Optional[asyncio.TimerHandle] = None
        self.wakes_at = FOREVER  # the latest time at which the timer fires

        # Holds, by token.
        self.holds: Dict[int, "HoldState"] = {}
        self.unconfirmed: Dict[int, "HoldState"] = {}  # no renewal has vouched for these yet
        self.lagging = False  # one of them has an earlier deadline than the lease
        self.recalls: Dict[int, pb.Recall] = {}  # from the last renewal
        self.given_up: Set[int] = set()  # lost at their own deadline, but perhaps still held on the server
        self.releasing: Optional[asyncio.Lock] = None  # serializes their releases
        self._alarms: List[Tuple[float, int]] = []  # a heap of times and tokens

        # Losses.
        self.losses = 0  # number of lost holds that the server has reported
        self.listed = 0  # how many of them the last renewal listed
        self.unchecked = False  # an unlisted loss may have hit a visible hold
        self.checking = False

        # Acquisitions.
        self.acquiring: Set["asyncio.Task[Any]"] = set()
        self.open: Set[int] = set()  # IDs of requests that have not finished
        self._last = self._lowest = 0  # request IDs

    @property
    def ended(self) -> Optional[DistlockError]:
        """The error that ended the lease, without a look at the clock."""
        return self._outcomes[0] if self._outcomes else None

    def settle(self, at: float, error: Optional[DistlockError] = None) -> Optional[DistlockError]:
        """Returns the error that ended the lease, after it records a passed deadline or else error."""
        if not self._outcomes and at >= self.deadline:
            self._outcomes.append(self.unreachable(f"lease {self.id}"))
        if not self._outcomes and error:
            self._outcomes.append(error)
        return self.ended

    def check(self) -> None:
        """Raises the error that ended the lease, if it has ended. Any thread may call it."""
        if not self._outcomes and self.settle(now()):
            loop().call_soon_threadsafe(self._core.renewer.tick, self)
        if self._outcomes:
            raise self._outcomes[0]

    def has_unlisted_losses(self, known: int) -> bool:
        """Reports whether the last renewal omitted any loss after the first known ones."""
        return self.losses - known > self.listed

    def open_request(self) -> Tuple[int, int]:
        """Returns the next request ID, and the lowest one that is open."""
        self._last += 1
        self.open.add(self._last)
        while self._lowest not in self.open:
            self._lowest += 1
        return self._last, self._lowest

    def wake_waiters(self, renewal: float) -> None:
        """Wakes the doubtful grants that arrived before a renewal was sent."""
        for done, after in self.waiters.items():
            if renewal > after and not done.done():
                done.set_result(None)

    def remove(self, hold: "HoldState") -> bool:
        """Removes a hold, and reports whether the lease still had it."""
        if self.holds.get(hold.token) is not hold:
            return False
        del self.holds[hold.token]
        self.unconfirmed.pop(hold.token, None)
        if len(self._alarms) > 2 * len(self.holds) + 16:  # most entries are obsolete
            self._alarms = [(other.alarm, token) for token, other in self.holds.items() if other.alarm < FOREVER]
            heapq.heapify(self._alarms)
        return True

    def set_alarm(self, hold: "HoldState", at: float) -> None:
        """Makes pop_alarms yield a hold at the given time, or earlier."""
        if at < hold.alarm:
            hold.alarm = at
            heapq.heappush(self._alarms, (at, hold.token))

    def next_alarm(self) -> float:
        """Returns the time of the earliest alarm."""
        return self._alarms[0][0] if self._alarms else FOREVER

    def pop_alarms(self, at: float) -> Iterator["HoldState"]:
        """Yields the holds whose alarms are due."""
        while self.next_alarm() <= at:
            due, token = heapq.heappop(self._alarms)
            hold = self.holds.get(token)
            if hold and hold.alarm == due:
                hold.alarm = FOREVER
                yield hold

    def unreachable(self, what: str) -> LostError:
        """Returns the error for a lock or lease that was lost because no renewal succeeded."""
        return LostError(what, "unreachable", why=str(self.error or ""))


def local_deadline(sent: float, ttl: float) -> float:
    """Returns the local deadline for a TTL that was granted to a request sent at the given time.

    The server counts from when it receives the request, which is later. The margin of one sixth
    covers clocks that are slewed in opposite directions by up to 8.3% each, which chrony allows by
    default.
    """
    return sent + ttl - ttl / 6


def seconds(duration: Any) -> float:
    """Converts a protobuf Duration to seconds."""
    return float(duration.seconds + duration.nanos / 1e9)


def is_unreachable(error: Optional[DistlockError]) -> bool:
    """Reports whether a lock or lease was lost because no renewal succeeded."""
    return isinstance(error, LostError) and error.cause == "unreachable"


def lost(what: str, problem: pb.Problem) -> LostError:
    """Converts the server's report of an ended hold or lease to a LostError."""
    return LostError(what, cause_name(problem.cause), problem.by, problem.reason_given)

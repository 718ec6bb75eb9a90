"""The state of leases and holds, and their deadlines."""

import asyncio
import os
import urllib.parse
from typing import TYPE_CHECKING, Any, Callable, Dict, List, NamedTuple, Optional, Sequence, Set, Tuple

from .clock import now
from .errors import ClosedError, DistlockError, InvalidError, LostError, cause_name
from .proto import v1_pb2 as pb
from .servers import FOREVER, Cluster, Sent

if TYPE_CHECKING:
    from .core import Core


class Recall(NamedTuple):
    """A request that the holder release the lock."""

    by: str
    why: str
    to_lease_id: int  # the lease to hand the lock over to; 0 if there is none


class Replace(NamedTuple):
    """Asks the current holder to hand the lock over to the caller.

    within is the holder's deadline in seconds, and why is the reason that the holder sees.
    """

    within: float
    why: str = ""


class LateRenewal(NamedTuple):
    """A warning that half of the TTL has passed without a successful renewal."""

    names: List[str]
    remaining: float
    error: Optional[DistlockError]


class NearlyOverdue(LateRenewal):
    """A warning that a lock will reach its maximum hold time in remaining seconds. error is None."""


class Wanted(NamedTuple):
    """The arguments of an acquisition."""

    request: pb.AcquireRequest
    ttl: Optional[float]  # None means the default
    wait: Optional[float]  # None means forever
    on_lost: Optional[Callable[["Hold"], object]]
    on_recall: Optional[Callable[["Hold"], object]]
    replace: Optional[Replace] = None


class LeaseState:
    """A lease that the client renews, and the locks held under it."""

    def __init__(self, cluster: Cluster, id: int, ttl: float, sent: float, request_id: int = 0) -> None:
        self.cluster = cluster
        self.id = id
        self.ttl = ttl
        self.request_id = request_id  # of the acquisition that created an implicit lease; otherwise 0
        self.holds: List["Hold"] = []
        self.ended: Optional[DistlockError] = None
        self.last_attempt = sent  # when the last renewal was sent
        self.error: Optional[DistlockError] = None  # from the last renewal
        self.losses = 0  # number of lost holds that the server has reported
        self.last = 0  # the last request ID used under this lease
        self.open: List[int] = []  # IDs of requests that have no response yet
        self.acquiring: Set["asyncio.Task[Any]"] = set()  # acquisitions under this lease
        self.stop_renewing: Callable[[], None] = lambda: None
        self.renewed(sent, ttl)

    def renewed(self, sent: float, ttl: float, recalls: Sequence[pb.Recall] = (), lost: Sequence[Any] = ()) -> None:
        """Records an acknowledged renewal, and the recalls and lost holds that it reported."""
        self.sent = sent
        self.deadline = local_deadline(sent, ttl)
        self.recalls = {recall.token: recall for recall in recalls}
        self.lost = lost

    def check(self) -> None:
        """Raises the error that ended the lease, if it has ended."""
        if self.ended:
            raise self.ended
        if now() >= self.deadline:
            raise self.unreachable(f"lease {self.id}")

    def unreachable(self, what: str) -> LostError:
        """Returns the error for a lock or lease that was lost because no renewal succeeded."""
        return LostError(what, "unreachable", why=str(self.error or ""))


class Hold:
    """One or more locks held under one token. Any thread may read it at any time."""

    def __init__(self, core: "Core", lease: LeaseState, wanted: Wanted, hold: pb.Hold) -> None:
        self._core = core
        self._lease = lease
        self._request = wanted.request
        self._on_lost = wanted.on_lost
        self._on_recall = wanted.on_recall
        self._stop: Optional[Callable[["Hold"], object]] = None  # stops the caller's work on loss or client close
        self._stop_on_recall = False  # whether the first recall also calls _stop
        self._floors = {lock.name: lock.floor for lock in hold.locks}
        self._slots = {lock.name: lock.slots for lock in hold.locks}
        self._ended: Optional[DistlockError] = None
        self._limit: Optional[HoldLimit] = None
        self._recall_deadline = FOREVER  # set by a recall
        self._recall_revision = 0  # revision of the latest recall
        self._metadata = dict(wanted.request.metadata)  # as last acknowledged by the server
        self._revision = 0  # of the metadata
        self._metadata_lock: Optional[asyncio.Lock] = None  # serializes metadata updates
        self._releasing: Optional[Sent] = None  # a release that is in flight
        self._pid = os.getpid()
        self.names: List[str] = list(self._floors)
        self.token: int = hold.token
        self.lease_id: int = hold.lease_id
        self.recall: Optional[Recall] = None
        self.at_most: Optional[float] = seconds(hold.hold_at_most) or None  # the maximum hold time, which the policy may have set

    @property
    def name(self) -> str:
        """The first of the lock's names, in sorted order."""
        return self.names[0]

    @property
    def floor(self) -> int:
        """The lowest token among the lock's holders. Guards use it for shared locks."""
        return self._floors[self.name]

    @property
    def slots(self) -> List[int]:
        """The slots on the first lock, if it has a limit: one number per permit, which no other
        holder has.
        """
        return self.slots_for(self.name)

    def slots_for(self, name: str) -> List[int]:
        """Returns the slots on one of the locks."""
        if name not in self._slots:
            raise InvalidError(f"the lock is not on {name!r}")
        return list(self._slots[name])

    def pass_for(self, name: str) -> Tuple[int, int]:
        """Returns the token and floor to present to the resource name. Raises the same errors as
        check.
        """
        self.check()
        if name not in self._floors:
            raise InvalidError(f"the lock is not on {name!r}")
        return self.token, self._floors[name]

    def headers(self, name: str) -> Dict[str, str]:
        """Returns the pass as HTTP headers, for httpfence or RequestPass. Raises the same errors as
        check.
        """
        token, floor = self.pass_for(name)
        return {"Distlock-Resource": urllib.parse.quote(name, safe=""), "Distlock-Token": str(token), "Distlock-Floor": str(floor)}

    @property
    def remaining(self) -> float:
        """How many more seconds the lock can be considered held if no renewal succeeds."""
        if self._ended or self._lease.ended or self._pid != os.getpid():
            return 0
        return max(min(self._lease.deadline, self._recall_deadline, self._limit.deadline if self._limit else FOREVER) - now(), 0)

    def check(self) -> None:
        """Raises LostError or ReleasedError unless the lock is currently held.

        It reads the clock, so it is accurate even if the background thread has not run yet.
        """
        self.own()
        if self._ended:
            raise self._ended
        if self.remaining == 0:
            raise self._deadline_error()

    def own(self) -> None:
        """Raises ClosedError in a forked child of the process that acquired the lock."""
        if self._pid != os.getpid():
            raise ClosedError("the lock belongs to the process that forked this one")

    def _deadline_error(self) -> LostError:
        # A recall or a maximum hold time can cap the lease's own deadline, so compare with a full TTL.
        renewed_until = local_deadline(self._lease.sent, self._lease.ttl)
        if self._limit and self._limit.deadline <= min(self._recall_deadline, renewed_until):
            return LostError(f'lock "{self.name}"', "overdue")
        if self.recall and self._recall_deadline <= renewed_until:
            return LostError(f'lock "{self.name}"', "recalled", self.recall.by, self.recall.why)
        return self._lease.unreachable(f'lock "{self.name}"')

    @property
    def deposed(self) -> bool:
        """Whether a leader must step down: the lock is lost or recalled, or the client is closed."""
        return bool(self.lost or self.recall or self._core.closed)

    @property
    def lost(self) -> Optional[LostError]:
        """The error with which the lock was lost, or None if it is held or was released."""
        try:
            self.check()
        except LostError as e:
            return e
        except DistlockError:
            pass
        return None


class HoldLimit:
    """The local deadline that a hold's maximum hold time sets.

    It first counts from when the request was sent, which precedes the grant. Renewals then report
    the remaining time, but only during the hold's last TTL.
    """

    def __init__(self, at_most: float, ttl: float, requested: float, granted: float) -> None:
        self._at_most = at_most
        self._granted = granted  # when the grant was received
        self.deadline = local_deadline(requested, at_most)
        self.notice = min(ttl, at_most) / 3  # seconds between the warning and the deadline
        self.warned = False
        self.timer: Optional[asyncio.TimerHandle] = None

    def update(self, lease: LeaseState, entry: Optional[pb.Recall]) -> None:
        """Applies the lease's last renewal, which reported entry for the hold."""
        if entry is None:
            # A limit below the TTL is reported for as long as the hold exists.
            if lease.sent >= self._granted and self._at_most >= lease.ttl:
                self.deadline, self.warned = FOREVER, False
            return
        # A real recall reports the earlier of two ends. If that is close to the expected end of
        # the maximum hold time, it is the limit. This decides only the warning and the cause.
        remaining = seconds(entry.remaining)
        is_limit = entry.hold_limit or lease.sent + remaining >= self._granted + self._at_most - self.notice / 2
        self.deadline = local_deadline(lease.sent, remaining) if is_limit else FOREVER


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


def lost(what: str, problem: pb.Problem) -> LostError:
    """Converts the server's report of an ended hold or lease to a LostError."""
    return LostError(what, cause_name(problem.cause), problem.by, problem.reason_given)


def loss_error(hold: Hold, loss: Any) -> LostError:
    """Converts a loss that a renewal reported to a LostError."""
    return LostError(f'lock "{hold.name}"', cause_name(loss.cause), loss.by, loss.reason)

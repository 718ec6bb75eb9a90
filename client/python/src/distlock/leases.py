"""The state of leases and holds, and their deadlines. renewer.py changes it.

Other threads write only one thing: the loss of a lease or hold whose deadline they find passed. They
take no lock, which a signal handler could deadlock on. Instead, each lease and hold appends its
outcome to a list, and only the first entry counts.
"""

import asyncio
import heapq
import os
import urllib.parse
from typing import TYPE_CHECKING, Any, Callable, Dict, Iterator, List, NamedTuple, Optional, Set, Tuple

from .clock import now
from .errors import ClosedError, DistlockError, InvalidError, LostError, cause_name
from .proto import v1_pb2 as pb
from .servers import FOREVER, Cluster, Sent
from .thread import loop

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
        self.holds: Dict[int, "Hold"] = {}
        self.unconfirmed: Dict[int, "Hold"] = {}  # no renewal has vouched for these yet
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

    def remove(self, hold: "Hold") -> bool:
        """Removes a hold, and reports whether the lease still had it."""
        if self.holds.get(hold.token) is not hold:
            return False
        del self.holds[hold.token]
        self.unconfirmed.pop(hold.token, None)
        if len(self._alarms) > 2 * len(self.holds) + 16:  # most entries are obsolete
            self._alarms = [(other._alarm, token) for token, other in self.holds.items() if other._alarm < FOREVER]
            heapq.heapify(self._alarms)
        return True

    def set_alarm(self, hold: "Hold", at: float) -> None:
        """Makes pop_alarms yield a hold at the given time, or earlier."""
        if at < hold._alarm:
            hold._alarm = at
            heapq.heappush(self._alarms, (at, hold.token))

    def next_alarm(self) -> float:
        """Returns the time of the earliest alarm."""
        return self._alarms[0][0] if self._alarms else FOREVER

    def pop_alarms(self, at: float) -> Iterator["Hold"]:
        """Yields the holds whose alarms are due."""
        while self.next_alarm() <= at:
            due, token = heapq.heappop(self._alarms)
            hold = self.holds.get(token)
            if hold and hold._alarm == due:
                hold._alarm = FOREVER
                yield hold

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
        self._outcomes: List[DistlockError] = []
        self._hidden = False  # the acquisition has not returned it yet
        self._joined = 0  # the number of the lease's last renewal when the grant arrived
        self._cap = FOREVER  # the deadline until a later renewal vouches for the hold
        self._alarm = FOREVER  # its entry in the lease's alarms
        self._limit: Optional[HoldLimit] = None
        self._recall_deadline = FOREVER  # set by a recall
        self._recall_revision = 0  # revision of the latest recall
        self._reported_recall = 0  # the revision for which the callbacks ran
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
        at = now()
        if self._pid != os.getpid() or self._observe(at):
            return 0
        return max(min(self._lease.deadline, self._deadline) - at, 0)

    def check(self) -> None:
        """Raises LostError or ReleasedError unless the lock is currently held.

        It reads the clock, so it is accurate even if the background thread has not run yet. A loss
        is final.
        """
        self.own()
        error = self._observe(now())
        if error:
            raise error

    def own(self) -> None:
        """Raises ClosedError in a forked child of the process that acquired the lock."""
        if self._pid != os.getpid():
            raise ClosedError("the lock belongs to the process that forked this one")

    @property
    def _ended(self) -> Optional[DistlockError]:
        return self._outcomes[0] if self._outcomes else None

    @property
    def _deadline(self) -> float:
        """The hold's own deadline. The lease's applies as well."""
        return min(self._cap, self._recall_deadline, self._limit.deadline if self._limit else FOREVER)

    def _observe(self, at: float) -> Optional[DistlockError]:
        """Is _settle for accessors. The background thread runs the callbacks of a loss that it finds."""
        if not self._outcomes and self._settle(at):
            loop().call_soon_threadsafe(self._core.renewer.review, self)
        return self._ended

    def _settle(self, at: float, error: Optional[DistlockError] = None, revealing: bool = False) -> Optional[DistlockError]:
        """Returns the error that ended the hold, after it records a passed deadline, the end of the
        lease, or else error.

        A hidden hold's own deadline does not count, because nobody relies on the hold yet.
        """
        if self._outcomes:
            return self._outcomes[0]
        lease_error = self._lease.settle(at)
        expired = at >= self._deadline and (revealing or not self._hidden)
        if expired or is_unreachable(lease_error):
            error = self._deadline_error()
        elif isinstance(lease_error, LostError):
            error = LostError(f'lock "{self.name}"', lease_error.cause, lease_error.by, lease_error.why)
        elif lease_error:
            error = lease_error
        if error:
            self._outcomes.append(error)
        return self._ended

    def _renewed(self, sent: float, entry: Optional[pb.Recall], vouches: bool) -> None:
        """Applies a renewal that reported entry for the hold. It vouches if it was sent after the grant arrived."""
        if entry is not None and not entry.hold_limit:
            self.recall = Recall(entry.by, entry.reason, entry.to_lease_id)
            self._recall_revision, self._recall_deadline = entry.revision, local_deadline(sent, seconds(entry.remaining))
        if self._limit and (entry is not None or vouches):
            self._limit.update(sent, entry)
        if vouches:
            self._cap = FOREVER

    def _release_request(self, to_lease_id: int = 0) -> pb.ReleaseRequest:
        request_id = self._request.request_id if self._request.lease_id else 0
        return pb.ReleaseRequest(lease_id=self.lease_id, name=self.name, token=self.token, request_id=request_id, to_lease_id=to_lease_id)

    def _deadline_error(self) -> LostError:
        # A recall or a maximum hold time can cap the lease's own deadline, so compare with a full TTL.
        renewed_until = min(local_deadline(self._lease.sent, self._lease.ttl), self._cap)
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
        self._ttl = ttl
        self._granted = granted  # when the grant was received
        self.deadline = local_deadline(requested, at_most)
        self.notice = min(ttl, at_most) / 3  # seconds between the warning and the deadline
        self.warned = False

    @property
    def warn_at(self) -> float:
        """When the warning is due."""
        return FOREVER if self.warned else self.deadline - self.notice

    def update(self, sent: float, entry: Optional[pb.Recall]) -> None:
        """Applies a renewal that reported entry for the hold."""
        if entry is None:
            # A limit below the TTL is reported for as long as the hold exists.
            if self._at_most >= self._ttl:
                self.deadline, self.warned = FOREVER, False
            return
        # A real recall reports the earlier of two ends. If that is close to the expected end of
        # the maximum hold time, it is the limit. This decides only the warning and the cause.
        remaining = seconds(entry.remaining)
        is_limit = entry.hold_limit or sent + remaining >= self._granted + self._at_most - self.notice / 2
        self.deadline = local_deadline(sent, remaining) if is_limit else FOREVER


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


def loss_error(hold: Hold, loss: Any) -> LostError:
    """Converts a loss that a renewal reported to a LostError."""
    return LostError(f'lock "{hold.name}"', cause_name(loss.cause), loss.by, loss.reason)

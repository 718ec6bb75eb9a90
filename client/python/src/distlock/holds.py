"""Holds: HoldState is what the client knows about one, and Hold is the caller's view of it.

The rules for other threads in leases.py apply here too.
"""

import asyncio
import os
import urllib.parse
from typing import TYPE_CHECKING, Callable, Dict, List, NamedTuple, Optional, Tuple

from .clock import now
from .errors import ClosedError, DistlockError, InvalidError, LostError
from .leases import LeaseState, is_unreachable, local_deadline, seconds
from .proto import v1_pb2 as pb
from .servers import FOREVER, Sent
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


class Wanted(NamedTuple):
    """The arguments of an acquisition."""

    request: pb.AcquireRequest
    ttl: Optional[float]  # None means the default
    wait: Optional[float]  # None means forever
    on_lost: Optional[Callable[["Hold"], object]]
    on_recall: Optional[Callable[["Hold"], object]]
    replace: Optional[Replace] = None
    wait_for_limit: bool = False


class Hold:
    """One or more locks held under one token. Any thread may read it at any time."""

    def __init__(self, state: "HoldState", grant: pb.Hold) -> None:
        self._state = state
        self._floors = {lock.name: lock.floor for lock in grant.locks}
        self._slots = {lock.name: lock.slots for lock in grant.locks}
        self.names: List[str] = list(state.names)
        self.token: int = grant.token
        self.lease_id: int = grant.lease_id
        self.at_most: Optional[float] = seconds(grant.hold_at_most) or None  # the maximum hold time, which the policy may have set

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
    def recall(self) -> Optional[Recall]:
        """The latest request to release the lock, or None."""
        return self._state.recall

    @property
    def remaining(self) -> float:
        """How many more seconds the lock can be considered held if no renewal succeeds."""
        return self._state.remaining

    def check(self) -> None:
        """Raises LostError or ReleasedError unless the lock is currently held.

        It reads the clock, so it is accurate even if the background thread has not run yet. A loss
        is final.
        """
        self._state.check()

    def own(self) -> None:
        """Raises ClosedError in a forked child of the process that acquired the lock."""
        self._state.own()

    @property
    def deposed(self) -> bool:
        """Whether a leader must step down: the lock is lost or recalled, or the client is closed."""
        return bool(self.lost or self.recall or self._state.core.closed)

    @property
    def lost(self) -> Optional[LostError]:
        """The error with which the lock was lost, or None if it is held or was released."""
        return self._state.lost


def state_of(hold: Hold) -> "HoldState":
    """Returns a hold's state. It is a function, so that the state is no part of Hold's API."""
    return hold._state


class HoldState:
    """A grant, from its arrival until it ends. renewer.py changes it."""

    def __init__(self, core: "Core", lease: LeaseState, request: pb.AcquireRequest, grant: pb.Hold) -> None:
        self._outcomes: List[DistlockError] = []
        self._pid = os.getpid()
        self.core = core
        self.lease = lease
        self.request = request
        self.names = [lock.name for lock in grant.locks]
        self.token: int = grant.token
        self.hidden = False  # the acquisition has not returned it yet
        self.seen = False  # one of the caller's callbacks has received it
        self.worker: object = None  # the thread or task that runs a with block or a leader under it
        self.releasing = False  # the fast path has ended the hold, but has no response
        self.sent_release: Optional[Sent] = None  # its request, unless that could not be sent

        # Callbacks.
        self.on_lost: Optional[Callable[[], object]] = None
        self.on_recall: Optional[Callable[[], object]] = None
        self.stop: Optional[Callable[[], object]] = None  # stops the caller's work on loss or client close
        self.stop_on_recall = False  # whether the first recall also calls stop

        # Deadlines.
        self.joined = 0  # the number of the lease's last renewal when the grant arrived
        self.cap = FOREVER  # the deadline until a later renewal vouches for the hold
        self.alarm = FOREVER  # its entry in the lease's alarms
        self.limit: Optional[HoldLimit] = None

        # Recalls.
        self.recall: Optional[Recall] = None
        self.recall_revision = 0  # revision of the latest recall
        self.reported_recall = 0  # the revision for which the callbacks ran
        self._recall_deadline = FOREVER

        # Metadata.
        self.metadata = dict(request.metadata)  # as last acknowledged by the server
        self.revision = 0
        self.metadata_lock: Optional[asyncio.Lock] = None  # serializes updates

    @property
    def name(self) -> str:
        """The first of the lock's names, in sorted order."""
        return self.names[0]

    @property
    def remaining(self) -> float:
        """How many more seconds the lock can be considered held if no renewal succeeds."""
        at = now()
        if self._pid != os.getpid() or self._observe(at):
            return 0
        return max(min(self.lease.deadline, self.deadline) - at, 0)

    def check(self) -> None:
        """Raises LostError or ReleasedError unless the lock is currently held."""
        self.own()
        error = self._observe(now())
        if error:
            raise error

    def own(self) -> None:
        """Raises ClosedError in a forked child of the process that acquired the lock."""
        if self._pid != os.getpid():
            raise ClosedError("the lock belongs to the process that forked this one")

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

    @property
    def ended(self) -> Optional[DistlockError]:
        """The error that ended the hold, without a look at the clock."""
        return self._outcomes[0] if self._outcomes else None

    @property
    def deadline(self) -> float:
        """The hold's own deadline. The lease's applies as well."""
        return min(self.cap, self._recall_deadline, self.limit.deadline if self.limit else FOREVER)

    def _observe(self, at: float) -> Optional[DistlockError]:
        """Is settle for accessors. The background thread runs the callbacks of a loss that it finds."""
        if not self._outcomes and self.settle(at):
            loop().call_soon_threadsafe(self.core.renewer.review, self)
        return self.ended

    def settle(self, at: float, error: Optional[DistlockError] = None, revealing: bool = False) -> Optional[DistlockError]:
        """Returns the error that ended the hold, after it records a passed deadline, the end of the
        lease, or else error.

        A hidden hold's own deadline does not count, because nobody relies on the hold yet.
        """
        if self._outcomes:
            return self._outcomes[0]
        lease_error = self.lease.settle(at)
        expired = at >= self.deadline and (revealing or not self.hidden)
        if expired or is_unreachable(lease_error):
            error = self._deadline_error()
        elif isinstance(lease_error, LostError):
            error = LostError(f'lock "{self.name}"', lease_error.cause, lease_error.by, lease_error.why)
        elif lease_error:
            error = lease_error
        if error:
            self._outcomes.append(error)
        return self.ended

    def renewed(self, sent: float, entry: Optional[pb.Recall], vouches: bool) -> None:
        """Applies a renewal that reported entry for the hold. It vouches if it was sent after the grant arrived."""
        if entry is not None and not entry.hold_limit:
            self.recall = Recall(entry.by, entry.reason, entry.to_lease_id)
            self.recall_revision, self._recall_deadline = entry.revision, local_deadline(sent, seconds(entry.remaining))
        if self.limit and (entry is not None or vouches):
            self.limit.update(sent, entry)
        if vouches:
            self.cap = FOREVER

    def release_request(self, to_lease_id: int = 0) -> pb.ReleaseRequest:
        """Returns the request that releases the hold, or hands it over to a lease."""
        request_id = self.request.request_id if self.request.lease_id else 0
        return pb.ReleaseRequest(lease_id=self.lease.id, name=self.name, token=self.token, request_id=request_id, to_lease_id=to_lease_id)

    def _deadline_error(self) -> LostError:
        # A recall or a maximum hold time can cap the lease's own deadline, so compare with a full TTL.
        renewed_until = min(local_deadline(self.lease.sent, self.lease.ttl), self.cap)
        if self.limit and self.limit.deadline <= min(self._recall_deadline, renewed_until):
            return LostError(f'lock "{self.name}"', "overdue")
        if self.recall and self._recall_deadline <= renewed_until:
            return LostError(f'lock "{self.name}"', "recalled", self.recall.by, self.recall.why)
        return self.lease.unreachable(f'lock "{self.name}"')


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

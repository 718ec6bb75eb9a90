"""Acquires locks, under an explicit lease or under an implicit one that the request creates.

    try_fast, or: acquire -> _prepare -> Attempts.run -> _accept -> _verify (only if doubtful)

Other threads call try_fast, claim and give_up; the rest runs in the background thread. Most
locks are uncontended, and try_fast acquires them without a coroutine.
"""

import asyncio
from typing import Any, Callable, Generic, List, Optional, Tuple, TypeVar

from .attempts import Attempts
from .clock import now
from .core import Core
from .errors import (
    ClosedError,
    DistlockError,
    InvalidError,
    LeaseGoneError,
    LostError,
    NotAcquiredError,
    NotHeldError,
    ReleasedError,
    TransientError,
    UnansweredError,
    UnavailableError,
    is_definite,
)
from .holds import Hold, HoldLimit, HoldState, Wanted
from .leases import LeaseState, lost
from .proto import v1_pb2 as pb
from .release import discard
from .replacement import recall_holders, record_replaced
from .thread import call_fast, loop

HoldT = TypeVar("HoldT", bound=Hold)


class Acquisition(Generic[HoldT]):
    """An acquisition that another thread waits for and may cancel at any time.

    Only the background thread decides what must be released, because a signal can interrupt the
    calling thread anywhere.
    """

    def __init__(self, core: Core, wanted: Wanted, lease: Optional[LeaseState], make: Callable[[HoldState, pb.Hold], HoldT]) -> None:
        core.own()
        self._core = core
        self._wanted = wanted._replace(request=pb.AcquireRequest())  # copied, because threads may share a LockRequest
        self._wanted.request.CopyFrom(wanted.request)
        self._lease = lease
        self._make = make
        self._closes = wanted.request.HasField("hold_at_least")  # whether a grant closes the locks
        self._abandoned = False
        self._first: Optional[Attempts] = None
        self._pending_lease: Optional[LeaseState] = None  # the lease that try_fast requests
        self._hold: Optional[HoldState] = None  # set once the caller may have it
        self._task: Optional["asyncio.Task[Any]"] = None
        self._helpers: List[Callable[[], object]] = []  # each cancels a timer or task that _prepare started

    def try_fast(self) -> Optional[HoldT]:
        """Makes the first attempt without a task. If it returns None, acquire continues from there."""
        response = None if self._lease or self._wanted.replace or self._closes else call_fast(self._send)
        lease = self._pending_lease
        if not response or not lease or now() - lease.sent > lease.ttl / 4:
            return None
        if response.hold.HasField("hold_at_most"):  # it needs a timer in the background thread
            return None
        lease.id = response.hold.lease_id
        hold, held = self._new_hold(lease, response.hold)
        lease.holds[hold.token] = hold
        if lease.settle(now()):  # close has just ended it, or this thread stalled; a later close would find the hold
            return None
        self._hold = hold
        return held

    def _send(self) -> Any:
        self._core.own()
        first = self._first = Attempts(self._core, self._wanted, None)
        self._pending_lease = LeaseState(self._core, first.cluster, 0, first.ttl, first.sent, first.request.request_id)
        try:
            call = first.begin()
        except TransientError:
            first.request.attempt = 0  # nothing was sent, and a retry's grant would be doubtful
            return None
        self._core.renewer.keep_alive(self._pending_lease)  # the first renewal is due after the response; until then close can release it
        return call

    async def acquire(self) -> HoldT:
        """Acquires the locks, however long it takes. It may be called with or without try_fast."""
        if self._abandoned:
            raise asyncio.CancelledError
        self._task = asyncio.current_task()
        self._core.own()
        if self._pending_lease and self._pending_lease.id:  # granted but lost, and perhaps being revoked
            self._abandon(self._pending_lease)
            self._first = None
        elif self._pending_lease:
            self._core.renewer.end(self._pending_lease, ReleasedError("the lock was not granted immediately"))
        return await self._run(self._first or Attempts(self._core, self._wanted, self._lease))

    async def _run(self, attempts: Attempts) -> HoldT:
        """Returns a hold. If it fails for any reason, it leaves nothing behind on the server."""
        core, lease = self._core, self._lease
        task = self._task
        assert task is not None
        core.acquiring.add(task)
        if lease:
            lease.acquiring.add(task)
        try:
            await self._prepare(attempts)
            return await self._request(attempts)
        except BaseException as e:
            if attempts.may_remain(e):
                attempts.abandon()
            if is_definite(e):
                raise
            if core.closed:
                raise ClosedError("the client is closed") from None
            if lease:
                lease.check()
            if self._wanted.wait and isinstance(e, UnavailableError):
                raise UnansweredError(str(e), e.reason) from None
            raise
        finally:
            for cancel in self._helpers:
                cancel()
            self._helpers.clear()
            core.acquiring.discard(task)
            if lease:
                lease.acquiring.discard(task)
                lease.open.discard(attempts.request.request_id)

    async def _prepare(self, attempts: Attempts) -> None:
        """Starts the timers and tasks that accompany a waiting request."""
        core, wanted = self._core, self._wanted
        if wanted.replace:
            self._helpers.append(core.spawn(recall_holders(core, attempts, wanted.replace)).cancel)
        if wanted.wait:
            # A paused server counts the wait from when it read the request, and would report the holder too
            # late. Send one more attempt shortly before the deadline.
            last = asyncio.get_running_loop().call_later(attempts.deadline - now() - attempts.early * 3 / 4, attempts.retry)
            self._helpers.append(last.cancel)
        if self._lease:
            self._lease.check()
        core.start_probe(attempts.ttl)
        if wanted.replace:
            await record_replaced(core, attempts.request, attempts.deadline)
        if not self._lease and wanted.wait != 0:
            self._helpers.append(core.spawn_after(attempts.ttl / 3, attempts.keep_position))

    async def _request(self, attempts: Attempts) -> HoldT:
        """Requests the locks, and queues again whenever an implicit lease ends first."""
        pause = 0.05
        while True:
            try:
                return await self._accept(await attempts.run(), attempts)
            except (LeaseGoneError, LostError):  # for example, this process was stopped for longer than the TTL
                if self._lease:
                    raise
                if self._closes:
                    await attempts.reopen()
                elif attempts.granted:
                    attempts.abandon()
            except InvalidError as e:
                if e.reason != "LIMIT_DISAGREES" or not self._wanted.wait_for_limit:
                    raise
                await self._wait_for_limit(attempts, e, pause)
                pause = min(2 * pause, 1)
            attempts.assign_id()

    async def _wait_for_limit(self, attempts: Attempts, refusal: InvalidError, pause: float) -> None:
        """Pauses before the next request, or ends the wait. The server does not queue a request with a different limit."""
        if self._wanted.wait == 0:
            raise NotAcquiredError(str(refusal), "LOCK_HELD", refusal.problem) from None
        left = attempts.deadline - attempts.early - now()
        if left <= 0:
            raise NotAcquiredError(f"not acquired in time: {refusal}", "WAIT_TIMEOUT", refusal.problem) from None
        await asyncio.sleep(min(pause, left))

    async def _accept(self, response: pb.Hold, attempts: Attempts) -> HoldT:
        """Turns a grant into a hold, and verifies it first if it is doubtful.

        If this fails, the client has forgotten the hold, and the caller must abandon the request.
        """
        doubtful, lease = attempts.is_doubtful(response), attempts.lease
        if not lease:
            if attempts.cluster is not self._core.servers.cluster:  # the cluster changed after the response arrived
                raise LostError(f"lease {response.lease_id}", "expired")
            lease = LeaseState(self._core, attempts.cluster, response.lease_id, attempts.ttl, attempts.sent, attempts.request.request_id, doubtful)
            self._core.renewer.keep_alive(lease)
        hold, held = self._new_hold(lease, response)
        if held.at_most:
            hold.limit = HoldLimit(held.at_most, lease.ttl, attempts.started, now())
        self._core.renewer.join(hold, attempts.lease_deadline)
        try:
            if doubtful:
                await self._verify(hold, attempts)
            self._core.renewer.reveal(hold)
        except BaseException:
            self._core.renewer.end_hold(hold, ReleasedError("the acquisition was abandoned"))
            raise
        self._hold = hold
        if self._closes:
            self._core.unclaimed[self] = self._end
        return held

    async def _verify(self, hold: HoldState, attempts: Attempts) -> None:
        """Waits until any end of a hidden hold, up to a time after its grant arrived, is known."""
        lease, known = hold.lease, attempts.lease_losses
        try:
            await self._core.renewer.confirm(lease, attempts.deadline)
        except DistlockError as e:
            raise hold.ended or e from None
        while not hold.ended and lease.has_unlisted_losses(known):
            known = lease.losses
            if not await attempts.repeat():
                raise await self._find_cause(hold, attempts.deadline)

    async def _find_cause(self, hold: HoldState, deadline: float) -> LostError:
        """Returns why a hold has ended. Unlike a read, a release needs no further permission."""
        try:
            await self._core.servers.call(hold.release_request, deadline, cluster=hold.lease.cluster)
        except (NotHeldError, LeaseGoneError) as e:
            return lost(f'lock "{hold.name}"', e.problem)
        return LostError(f'lock "{hold.name}"', "released")

    def _new_hold(self, lease: LeaseState, grant: pb.Hold) -> Tuple[HoldState, HoldT]:
        """Returns a grant's state and the caller's view of it."""
        on_lost, on_recall = self._wanted.on_lost, self._wanted.on_recall
        hold = HoldState(self._core, lease, self._wanted.request, grant)
        held = self._make(hold, grant)
        if on_lost:
            hold.on_lost = lambda: on_lost(held)
        if on_recall:
            hold.on_recall = lambda: on_recall(held)
        return hold, held

    def claim(self) -> None:
        """Takes the grant for the caller, or raises ClosedError if close has reported it as unused.

        Both remove the same entry, which is atomic, so only one of them gets the grant.
        """
        if self._closes and not self._core.unclaimed.pop(self, None):
            raise ClosedError("the client is closed")

    def give_up(self) -> None:
        """Cancels the acquisition, and releases the lock if it was granted concurrently."""
        loop().call_soon_threadsafe(self._end)

    def _end(self) -> None:
        self._abandoned = True
        self._core.unclaimed.pop(self, None)
        if self._hold:
            discard(self._hold)
        elif self._task:
            self._task.cancel()
        elif self._pending_lease:
            self._abandon(self._pending_lease)

    def _abandon(self, lease: LeaseState) -> None:
        """Abandons a request with an implicit lease, and releases the lock if it was granted."""
        self._core.renewer.end(lease, ReleasedError("the acquisition was abandoned"))
        self._core.cleanup.start(pb.AbandonRequest(request_id=lease.request_id), None, now() + lease.ttl)

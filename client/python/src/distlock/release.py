"""Releases locks and revokes leases.

The coroutines run in the background thread. Other threads call release_fast, which usually needs no
coroutine.
"""

import asyncio
from typing import Any, Optional

from . import validate
from .blocks import current_caller
from .clock import now
from .core import CLOSE_TIMEOUT, Core
from .errors import ClosedError, DistlockError, LeaseGoneError, LostError, NotHeldError, ReleasedError, is_definite
from .holds import HoldState
from .leases import LeaseState, lost
from .proto import v1_pb2 as pb
from .servers import MAX_ATTEMPT
from .thread import call_fast, loop, run


def begin_work(hold: HoldState) -> None:
    """Makes close keep a lock until the calling thread or task releases it. Raises ClosedError if it is too late."""
    hold.worker = current_caller()  # before the check, because close sets closed before it reads worker
    if hold.core.closed:
        loop().call_soon_threadsafe(discard, hold)
        raise ClosedError("the client is closed")


def release_fast(hold: HoldState, timeout: Optional[float]) -> None:
    """Releases a lock from another thread. It tries the fast path, then falls back to release."""
    core = hold.core

    def send() -> Any:
        if hold.ended or hold.lost:
            return None
        # End the hold first: other threads must not rely on it once the server may have released it.
        core.renewer.end(hold.lease, ReleasedError("the lock has been released"))
        hold.releasing = True
        try:
            hold.sent_release = core.servers.send(hold.release_request(), min(MAX_ATTEMPT, max(deadline - now(), 0.001)), hold.lease.cluster)
        except DistlockError:  # such as a briefly missing token file; release retries
            return None
        return hold.sent_release.call

    try:
        hold.own()
        deadline = now() + _seconds(core, timeout)
        if not hold.request.lease_id and call_fast(send):
            hold.releasing, hold.sent_release = False, None
            return
        run(release(hold, max(deadline - now(), 0)))
    except DistlockError:
        raise
    except BaseException:  # raised by a signal handler, as for Ctrl-C
        give_back_later(hold)
        raise


async def release(hold: HoldState, timeout: Optional[float] = None, to_lease_id: int = 0) -> None:
    """Releases a lock. The client stops considering it held, whatever the server responds.

    With to_lease_id, the lock is handed over to the waiter under that lease. If the server
    rejects the handover, the lock goes to the next waiter and the error gives the reason.
    """
    core = hold.core
    hold.own()
    core.end_work(hold)
    core.cleanup.delay_close()
    deadline = now() + _seconds(core, timeout)
    request = hold.release_request(to_lease_id)
    before, lease, own = hold.lost, hold.lease, not hold.request.lease_id
    started, sent = hold.releasing, hold.sent_release
    hold.releasing, hold.sent_release = False, None
    if isinstance(hold.ended, ReleasedError) and not started:  # possibly by close
        if to_lease_id:
            raise hold.ended
        return
    core.renewer.end_hold(hold, ReleasedError("the lock has been released"))
    if before:  # already lost, so do not wait for a server that may be down
        if not core.closed:
            core.cleanup.start(request, None if own else lease, max(lease.last_attempt + lease.ttl, now()), lease.cluster)
        raise before
    try:
        if started or not core.closed:
            await core.cleanup.deliver(request, deadline, lease.cluster, sent)
    except (NotHeldError, LeaseGoneError) as e:
        raise lost(f'lock "{hold.name}"', e.problem) from None
    except (DistlockError, asyncio.CancelledError) as e:
        if not is_definite(e):
            core.cleanup.start(request, None if own else lease, lease.last_attempt + lease.ttl, lease.cluster)
        raise


async def give_back(hold: HoldState) -> None:
    """Hands a lock over if a recall named a successor, and otherwise releases it.

    Errors are ignored, including a lost lock. If no server responds, the release continues in
    the background.
    """
    try:
        await release(hold, CLOSE_TIMEOUT, hold.recall.to_lease_id if hold.recall else 0)
    except DistlockError:
        pass


def give_back_later(hold: HoldState) -> None:
    """Schedules give_back from another thread. It has no effect if the lock is already released."""
    asyncio.run_coroutine_threadsafe(give_back(hold), loop())


def discard(hold: HoldState) -> None:
    """Releases a hold that was not returned to its caller, and ends its minimum hold time."""
    core = hold.core
    if hold.seen or not hold.request.HasField("hold_at_least"):
        core.spawn(give_back(hold))
        return
    hold.hidden = True  # no callback may run from here on
    core.renewer.end_hold(hold, ReleasedError("the acquisition was abandoned"))
    core.cleanup.abandon_unused(hold.request, hold.lease)
    core.end_work(hold)


async def revoke(core: Core, lease: LeaseState) -> None:
    """Revokes a lease and releases every lock held under it."""
    core.cleanup.delay_close()
    gone = isinstance(lease.settle(now()), LostError)
    core.renewer.end(lease, ReleasedError("the lease has been revoked"))
    core.own()
    request = pb.AbandonRequest(lease_id=lease.id, end_lease=True)
    if gone:  # as in release
        core.cleanup.start(request, None, max(lease.last_attempt + lease.ttl, now()), lease.cluster)
        return
    try:
        await core.call(request, cluster=lease.cluster)
    except LeaseGoneError:
        pass
    except (DistlockError, asyncio.CancelledError) as e:
        if not is_definite(e):
            core.cleanup.start(request, None, lease.last_attempt + lease.ttl, lease.cluster)
        raise


def _seconds(core: Core, timeout: Optional[float]) -> float:
    return core.timeout if timeout is None else validate.seconds("timeout", timeout)

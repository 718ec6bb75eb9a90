"""The client logic that the threaded and asyncio APIs share: acquire, watch, release.

Everything here runs in the background thread (see thread.py), as coroutines that never wait for
each other's locks. Other threads only look at leases and holds (see leases.py). The exceptions are
Acquisition.try_fast and Core.release_fast, which other threads call: most locks are uncontended,
and these acquire and release them without a coroutine.
"""

import asyncio
import atexit
import concurrent.futures
import contextlib
import logging
import os
import socket
import threading
import weakref
from typing import Any, AsyncIterator, Callable, Coroutine, Dict, List, MutableMapping, Optional, Sequence, Set, Tuple

import grpc

from . import validate
from .clock import now
from .errors import (
    ClosedError,
    DeniedError,
    DistlockError,
    InvalidError,
    LeaseGoneError,
    LevelTooLowError,
    LostError,
    NotHeldError,
    OutOfRangeError,
    ReleasedError,
    TransientError,
    UnansweredError,
    UnauthenticatedError,
    UnavailableError,
    from_rpc_error,
    is_definite,
)
from .leases import Hold, HoldLimit, LateRenewal, LeaseState, Replace, Wanted, lost, seconds
from .proto import v1_pb2 as pb
from .renewer import Renewer
from .servers import FOREVER, MAX_ATTEMPT, TLS, Cluster, Sent, Servers, rng
from .thread import prepare_grpc, call_fast, started, loop, run

DEFAULT_TTL = 30.0
CLOSE_TIMEOUT = 2.0  # seconds that close waits for a server
HANDOVER_GRACE = 2.0  # seconds that a handover waits for a disconnected waiter
MAX_ABANDON = 4096  # request IDs per message
PAGE = 500  # locks or history entries per response
VALUE = "value"  # metadata key for a lock's value
REPLACED = "replaced"  # metadata key for the owners displaced by Replace, most recent first
MAX_REPLACED = 8  # owners in that list
MAX_METADATA = 4096  # bytes that a server accepts

_open_clients: "weakref.WeakSet[Core]" = weakref.WeakSet()


@atexit.register
def _close_all() -> None:
    """Releases everything that the program holds when it exits.

    The wait has a timeout because Python 3.12.0 and 3.12.1 cannot start threads at this point, and
    gRPC may wait forever for one of its own.
    """

    async def close() -> None:
        await asyncio.gather(*(core.close() for core in list(_open_clients) if core.pid == os.getpid()))  # includes clients whose close was interrupted

    if started():
        concurrent.futures.wait([asyncio.run_coroutine_threadsafe(close(), loop())], CLOSE_TIMEOUT + 1)


class Core:
    """The state of one client. All of its coroutines run in the background thread."""

    def __init__(
        self,
        endpoints: Sequence[str],
        owner: Optional[str],
        tls: Optional[TLS],
        token_file: Optional[str],
        timeout: float,
        on_warning: Optional[Callable[[LateRenewal], None]],
    ) -> None:
        prepare_grpc()
        self.servers = Servers(endpoints, tls, token_file)
        self.owner = owner or f"{socket.gethostname()}:{os.getpid()}"
        self.timeout = validate.seconds("timeout", timeout, positive=True)
        self.renewer = Renewer(self, on_warning)
        self.servers.replaced = self._on_cluster_change
        self._acquiring: Set["asyncio.Task[Any]"] = set()
        self._work: Set["asyncio.Task[Any]"] = set()  # background tasks
        self._cleanups: Set["asyncio.Task[Any]"] = set()  # cleanup requests that are still being retried
        self._releases: Set["asyncio.Task[Any]"] = set()  # releases whose callers may have left
        self._probing = False
        self.closed = False
        self._closing: Optional["asyncio.Task[None]"] = None
        self.pid = os.getpid()
        _open_clients.add(self)

    def _spawn(self, tasks: Set["asyncio.Task[Any]"], work: Coroutine[Any, Any, Any]) -> "asyncio.Task[Any]":
        task = asyncio.get_running_loop().create_task(work)
        tasks.add(task)  # the event loop keeps only a weak reference
        task.add_done_callback(tasks.discard)
        return task

    def _spawn_after(self, after: float, work: Callable[[], Coroutine[Any, Any, Any]]) -> Callable[[], None]:
        """Starts background work after a delay in seconds, and returns a function that cancels it.

        Most locks are released before the delay has passed, so they never need a task.
        """
        tasks: List["asyncio.Task[Any]"] = []
        timer = asyncio.get_running_loop().call_later(after, lambda: None if self.closed else tasks.append(self._spawn(self._work, work())))

        def end() -> None:
            timer.cancel()
            for task in tasks:
                task.cancel()

        return end

    def spawn(self, work: Coroutine[Any, Any, Any]) -> "asyncio.Task[Any]":
        """Starts background work without waiting for it."""
        return self._spawn(self._work, work)

    def own(self) -> None:
        """Raises ClosedError if the client is closed, or if this process is a forked child."""
        if self.pid != os.getpid():
            raise ClosedError("the client belongs to the process that forked this one; create a new client")
        if self.closed:
            raise ClosedError("the client is closed")

    # Simple calls.

    async def call(self, request: Any, timeout: Optional[float] = None, once: bool = False, cluster: Optional[Cluster] = None) -> Any:
        """Makes a call that does not block on the server."""
        self.own()
        return await self.servers.call(lambda: request, now() + (self.timeout if timeout is None else timeout), once=once, cluster=cluster)

    async def get(self, name: str) -> pb.Lock:
        """Returns a lock with its holders and waiters."""
        lock: pb.Lock = (await self.call(pb.GetRequest(name=name))).lock
        return lock

    async def list(self, prefix: str, owner: str, principal: str) -> AsyncIterator[Sequence[pb.Lock]]:
        """Yields pages of the locks that have a prefix, sorted by name."""
        request = pb.ListRequest(prefix=prefix, owner=owner, principal=principal, page_size=PAGE)
        while True:
            response = await self.call(request)
            yield response.locks
            if not response.next_page_token:
                return
            request.page_token = response.next_page_token

    async def check_token(self, name: str, token: int) -> bool:
        """Reports whether a token currently holds a lock."""
        return bool((await self.call(pb.CheckTokenRequest(name=name, token=token))).live)

    async def force_release(self, name: str, token: int, by: str) -> None:
        """Breaks one hold, or every hold on the lock if token is 0."""
        await self.call(pb.ForceReleaseRequest(name=name, token=token, by=by or self.owner), once=not token)

    async def recall(self, name: str, token: int, within: float, why: str, to_lease_id: int) -> None:
        """Asks the holders to release a lock."""
        request = pb.RecallRequest(name=name, token=token, by=self.owner, reason=why, to_lease_id=to_lease_id)
        request.within.FromMicroseconds(int(validate.seconds("within", within) * 1e6))
        await self.call(request, once=not token)  # a retry could recall the next holder

    # Watching.

    async def watch(self, prefix: str, from_revision: int) -> AsyncIterator[pb.Event]:
        """Yields events for the locks that have a prefix, starting at from_revision (0 means now).

        The watch survives reconnects without missing events. It fails if a different cluster
        responds, because each cluster numbers its revisions from 1.
        """
        cluster = self.servers.cluster.id if from_revision else ""
        first, start_revision = "", 0  # the first cluster that responded, and the start revision there
        while True:
            # This call finds a responsive server and returns the current revision.
            status = await self.call(pb.StatusRequest())
            responding = status.cluster_id or cluster
            if not start_revision or responding != first:
                first, start_revision = responding, status.revision + 1
            responses = self._listen(prefix, from_revision or start_revision)
            try:
                async for batch in responses:  # the first arrives immediately; leftover members of an old cluster reject the call
                    if cluster and responding != cluster:
                        raise OutOfRangeError("the watch reached a different cluster; list the locks again and start a new watch", "OUT_OF_RANGE")
                    cluster = responding
                    for event in batch.events:
                        yield event
                    from_revision = batch.revision + 1
            except (TransientError, UnauthenticatedError):  # the token may have been rotated; the next call will show
                pass
            finally:
                await responses.aclose()  # type: ignore[attr-defined]
            await asyncio.sleep(0.05)

    async def _listen(self, prefix: str, from_revision: int) -> AsyncIterator[pb.WatchResponse]:
        """Yields the responses of one Watch call until the server closes the stream."""
        self.own()
        self.start_probe()
        cluster = self.servers.cluster
        call = self.servers.method(pb.WatchRequest)(pb.WatchRequest(prefix=prefix, from_revision=from_revision), metadata=self.servers.headers(pb.WatchRequest))
        channel = self.servers.channel
        event_loop = asyncio.get_running_loop()
        received: "asyncio.Queue[Any]" = asyncio.Queue()

        def receive() -> None:
            try:
                for response in call:
                    event_loop.call_soon_threadsafe(received.put_nowait, response)
                event_loop.call_soon_threadsafe(received.put_nowait, None)
            except grpc.RpcError as e:
                event_loop.call_soon_threadsafe(received.put_nowait, from_rpc_error(e))

        threading.Thread(target=receive, name="distlock watch", daemon=True).start()
        self.servers.waiting += 1
        try:
            while True:
                response = await received.get()
                if response is None:
                    return
                if isinstance(response, DistlockError):
                    if isinstance(response, TransientError):
                        self.servers.observe_cluster(cluster, response.cluster)
                        self.servers.failed(channel, response)
                    raise response
                yield response
        finally:
            self.servers.waiting -= 1
            call.cancel()

    async def observe(self, name: str) -> AsyncIterator[Optional[pb.Holder]]:
        """Yields the lock's holder, or None if it is free, now and after each change.

        Each state comes from a separate read, so it is never older than the previous one, whichever
        server responds. The iteration survives reconnects.
        """
        previous: Optional[Tuple[int, int]] = None
        while True:
            response = await self.call(pb.GetRequest(name=name))
            holder = response.lock.holders[0] if response.lock.holders else None
            state = (holder.token, holder.metadata_revision) if holder else (0, 0)
            if state != previous:
                previous = state
                yield holder
                continue  # it may have changed while the caller was busy
            events = self._listen(name, response.revision + 1)
            try:
                async for batch in events:
                    if any(event.name == name for event in batch.events):
                        break
            except (TransientError, OutOfRangeError, UnauthenticatedError):  # as in watch
                await asyncio.sleep(0.05)
            finally:
                await events.aclose()  # type: ignore[attr-defined]

    # Acquiring.

    async def acquire(self, wanted: Wanted, lease: Optional[LeaseState], make: Callable[..., Hold], first: Optional["Attempts"] = None) -> Hold:
        """Acquires locks under lease, or under an implicit lease if that is None.

        first is an attempt that was started on the fast path. If the call ends without a grant, for
        any reason, it leaves nothing behind on the server.
        """
        self.own()
        attempts = first or Attempts(self, wanted, lease)
        request, ttl = attempts.request, attempts.ttl
        task = asyncio.current_task()
        assert task is not None
        task_sets = [self._acquiring] + ([lease.acquiring] if lease else [])
        for tasks in task_sets:
            tasks.add(task)
        stop_renewing: Callable[[], None] = lambda: None
        replaces = self._spawn(self._work, self._replace(attempts, wanted.replace)) if wanted.replace else None
        last: Optional[asyncio.TimerHandle] = None
        if wanted.wait:
            # A paused server counts the wait from when it read the request, and would report the holder too
            # late. Send one more attempt shortly before the deadline.
            last = asyncio.get_running_loop().call_later(attempts.deadline - now() - attempts.early * 3 / 4, attempts.retry)
        try:
            if lease:
                lease.check()
            self.start_probe(ttl)
            if wanted.replace:
                await self._record_replaced(request, attempts.deadline)
            if not lease and wanted.wait != 0:
                stop_renewing = self._spawn_after(ttl / 3, lambda: self._renew_waiter(attempts, ttl))
            while True:
                try:
                    return await self._accept(await attempts.run(), attempts, wanted, make)
                except (LeaseGoneError, LostError):  # for example, this process was stopped for longer than the TTL
                    if lease:
                        raise
                    if attempts.granted:
                        self.clean_up(pb.AbandonRequest(request_id=request.request_id), None, now() + ttl)
                    attempts.assign_id()
        except BaseException as e:
            if attempts.may_remain(e):
                self.clean_up(pb.AbandonRequest(request_id=request.request_id, lease_id=request.lease_id), lease, now() + ttl)
            if is_definite(e):
                raise
            if self.closed:
                raise ClosedError("the client is closed") from None
            if lease:
                lease.check()
            if wanted.wait and isinstance(e, UnavailableError):
                raise UnansweredError(str(e), e.reason) from None
            raise
        finally:
            for tasks in task_sets:
                tasks.discard(task)
            stop_renewing()
            if last:
                last.cancel()
            if replaces:
                replaces.cancel()
            if lease:
                lease.open.discard(request.request_id)

    async def _accept(self, response: pb.Hold, attempts: "Attempts", wanted: Wanted, make: Callable[..., Hold]) -> Hold:
        """Turns a grant into a hold, and verifies it first if it is doubtful.

        If this fails, the client has forgotten the hold, and the caller must abandon the request.
        """
        doubtful, lease = attempts.is_doubtful(response), attempts.lease
        if not lease:
            if attempts.cluster is not self.servers.cluster:  # the cluster changed after the response arrived
                raise LostError(f"lease {response.lease_id}", "expired")
            lease = LeaseState(self, attempts.cluster, response.lease_id, attempts.ttl, attempts.sent, attempts.request.request_id, doubtful)
            self.renewer.keep_alive(lease)
        hold = make(self, lease, wanted, response)
        if hold.at_most:
            hold._limit = HoldLimit(hold.at_most, lease.ttl, attempts.started, now())
        self.renewer.join(hold, attempts.lease_deadline)
        try:
            if doubtful:
                await self._verify(hold, attempts)
            self.renewer.reveal(hold)
        except BaseException:
            self.renewer.end_hold(hold, ReleasedError("the acquisition was abandoned"))
            raise
        return hold

    async def _verify(self, hold: Hold, attempts: "Attempts") -> None:
        """Waits until any end of a hidden hold, up to a time after its grant arrived, is known."""
        lease, known = hold._lease, attempts.lease_losses
        try:
            await self.renewer.confirm(lease, attempts.deadline)
        except DistlockError as e:
            raise hold._ended or e from None
        while not hold._ended and lease.has_unlisted_losses(known):
            known = lease.losses
            if not await attempts.repeat():
                raise await self._find_cause(hold, attempts.deadline)

    async def _find_cause(self, hold: Hold, deadline: float) -> LostError:
        """Returns why a hold has ended. Unlike a read, a release needs no further permission."""
        try:
            await self.servers.call(hold._release_request, deadline, cluster=hold._lease.cluster)
        except (NotHeldError, LeaseGoneError) as e:
            return lost(f'lock "{hold.name}"', e.problem)
        return LostError(f'lock "{hold.name}"', "released")

    async def _renew_waiter(self, attempts: "Attempts", ttl: float) -> None:
        """Renews a queued request's lease, so that its queue position survives a lost connection."""
        misses = 0
        while True:
            last_sent = attempts.sent
            try:
                response = await self.servers.call_once(pb.KeepAliveRequest(request_ids=[attempts.request.request_id]), max(ttl / 3, 0.02))
            except DistlockError:
                pass
            else:
                state = response.requests[0]
                # If the request is granted, unknown or has no waiting call attached, the response is either in
                # flight or lost. If that persists, another attempt fetches it.
                misses = misses + 1 if not (state.waiting and state.attached) and last_sent == attempts.sent else 0
                if misses > 1:
                    attempts.retry()
                    misses = 0
            await asyncio.sleep(ttl / 3)

    async def _replace(self, attempts: "Attempts", replace: Replace) -> None:
        """Recalls the locks that a request is waiting for.

        The request must be queued first, or the holder could not hand the locks over to it.
        """
        while True:
            try:
                states = (await self.call(pb.KeepAliveRequest(request_ids=[attempts.request.request_id]))).requests
                if not states:  # the first build ignores request_ids
                    raise LevelTooLowError("recalls need a newer server; upgrade it", "LEVEL_TOO_LOW")
                state = states[0]
                if state.waiting and state.attached:
                    others = {name: await self._other_holders(name, state.lease_id) for name in attempts.request.names}
                    if any(attempts.request.owner in replaced(holder) for _, holders in others.values() for holder in holders):
                        return  # the holder replaced this owner, which must wait its turn
                    for name, (tokens, _) in others.items():
                        for token in tokens:
                            with contextlib.suppress(NotHeldError):
                                await self.recall(name, token, replace.within, replace.why, state.lease_id)
                    return
            except DistlockError as e:
                if is_definite(e) and not isinstance(e, LeaseGoneError):  # after LeaseGoneError the request queues again
                    attempts.fail(e)
                    return
            await asyncio.sleep(0.02)

    async def _other_holders(self, name: str, lease_id: int) -> Tuple[List[int], List[pb.Holder]]:
        """Returns the tokens to recall and the lock's holders, excluding lease_id, which may hold
        it by now.

        If the caller cannot see every holder, the only token is 0, which stands for all of them.
        """
        try:
            lock = await self.get(name)
        except DeniedError:
            return [0], []
        others = [holder for holder in lock.holders if holder.lease_id != lease_id]
        return [0] if lock.holder_count > len(lock.holders) else [holder.token for holder in others], others

    async def _record_replaced(self, request: pb.AcquireRequest, deadline: float) -> None:
        """Records in the request's metadata the owners that it will replace, and those they
        replaced.

        Without this list, two instances that a supervisor restarts would replace each other
        forever.
        """
        request.metadata.pop(REPLACED, "")  # left over from an earlier acquisition
        owners: List[str] = []
        for name in request.names:
            try:
                holders = (await self.call(pb.GetRequest(name=name), deadline - now())).lock.holders
            except DeniedError:
                continue
            for holder in holders:
                owners += [owner for owner in (holder.owner, *replaced(holder)) if owner not in ("", request.owner, *owners) and ", " not in owner]
        add_replaced(request.metadata, ", ".join(owners[:MAX_REPLACED]))

    # Leases.

    async def grant(self, ttl: float, owner: str, metadata: Dict[str, str]) -> LeaseState:
        """Creates a lease that can hold many locks, and starts renewing it."""
        ttl = validate.seconds("ttl", ttl, positive=True)
        request = pb.GrantRequest(owner=owner or self.owner, metadata=metadata, request_id=rng.randrange(1, 1 << 63))
        request.ttl.FromMicroseconds(int(ttl * 1e6))
        sent = now()
        while True:
            cluster = self.servers.cluster
            id = (await self.call(request)).lease_id
            if cluster is self.servers.cluster:
                break  # otherwise either cluster may have granted it; a retry returns the same lease
        self.own()
        doubtful = now() - sent > ttl / 4
        lease = LeaseState(self, cluster, id, ttl, sent, doubtful=doubtful)
        self.renewer.keep_alive(lease)
        try:
            if doubtful:
                await self.renewer.confirm(lease, now() + self.timeout)
        except BaseException:
            self.renewer.end(lease, ReleasedError("the lease was abandoned"))  # it has no holds, so it can just expire
            raise
        return lease

    def start_probe(self, ttl: float = FOREVER) -> None:
        """Starts the liveness probe. Call it before there is a lock to lose or an event to miss."""
        if not self._probing:
            self._probing = True
            self._spawn(self._work, self.servers.probe())
        self.servers.shortest_ttl = min(self.servers.shortest_ttl, ttl)

    def _on_cluster_change(self) -> None:
        """Ends all leases when a different cluster responds.

        In that cluster the same IDs belong to other clients' leases, which must not be renewed or
        revoked.
        """
        for lease in list(self.renewer.leases):
            self.renewer.end(lease, LostError(f"lease {lease.id}", "expired"))

    # Metadata.

    async def set_value(self, hold: Hold, value: str) -> None:
        """Replaces the value entry in a hold's metadata."""
        await self._update_metadata(hold, lambda: {**hold._metadata, VALUE: value})

    async def set_metadata(self, hold: Hold, metadata: Dict[str, str]) -> None:
        """Replaces a hold's metadata. Concurrent calls take effect in the order in which they started."""
        metadata = dict(metadata)
        add_replaced(metadata, hold._metadata.get(REPLACED, ""))
        await self._update_metadata(hold, lambda: metadata)

    async def _update_metadata(self, hold: Hold, build_metadata: Callable[[], Dict[str, str]]) -> None:
        hold._metadata_lock = hold._metadata_lock or asyncio.Lock()
        async with hold._metadata_lock:  # otherwise the retry of an earlier call could undo this one
            await self._send_metadata(hold, build_metadata())

    async def _send_metadata(self, hold: Hold, metadata: Dict[str, str]) -> None:
        while True:
            hold.check()
            replaces = hold._revision
            request = pb.SetMetadataRequest(lease_id=hold.lease_id, name=hold.name, token=hold.token, metadata=metadata, replaces=replaces)
            try:
                revision = (await self.call(request, cluster=hold._lease.cluster)).revision
            except (NotHeldError, LeaseGoneError) as e:
                gone = lost(f'lock "{hold.name}"', e.problem)
                self.renewer.end_hold(hold, gone)
                raise gone from None
            except DistlockError as e:
                if e.reason != "REVISION_DISAGREES" or e.problem.revision == replaces:
                    raise
                hold._revision = e.problem.revision  # an abandoned call was applied first
                continue
            hold._revision, hold._metadata = revision, metadata
            if hold.lost:  # while the response was in flight
                raise hold.lost
            return

    # Releasing.

    def release_fast(self, hold: Hold, timeout: Optional[float]) -> None:
        """Releases a lock from another thread. It tries the fast path, then falls back to release."""

        def send() -> Any:
            if hold._ended or hold.lost:
                return None
            try:
                hold._releasing = self.servers.send(hold._release_request(), min(MAX_ATTEMPT, max(deadline - now(), 0.001)), hold._lease.cluster)
            except DistlockError:  # such as a briefly missing token file; release retries
                return None
            self.renewer.end(hold._lease, ReleasedError("the lock has been released"))
            return hold._releasing.call

        try:
            hold.own()
            deadline = now() + self._seconds(timeout)
            if not hold._request.lease_id and call_fast(send):
                hold._releasing = None
                return
            run(self.release(hold, max(deadline - now(), 0)))
        except DistlockError:
            raise
        except BaseException:  # raised by a signal handler, as for Ctrl-C
            self.give_back_later(hold)
            raise

    def give_back_later(self, hold: Hold) -> None:
        """Schedules give_back from another thread. It has no effect if the lock is already released."""
        asyncio.run_coroutine_threadsafe(self.give_back(hold), loop())

    def _delay_close(self) -> None:
        """Makes close wait for the current task, which is releasing something and may outlive its
        caller.
        """
        task = asyncio.current_task()
        assert task is not None
        self._releases.add(task)
        task.add_done_callback(self._releases.discard)

    def _seconds(self, timeout: Optional[float]) -> float:
        return self.timeout if timeout is None else validate.seconds("timeout", timeout)

    async def release(self, hold: Hold, timeout: Optional[float] = None, to_lease_id: int = 0) -> None:
        """Releases a lock. The client stops considering it held, whatever the server responds.

        With to_lease_id, the lock is handed over to the waiter under that lease. If the server
        rejects the handover, the lock goes to the next waiter and the error gives the reason.
        """
        hold.own()
        self._delay_close()
        deadline = now() + self._seconds(timeout)
        request = hold._release_request(to_lease_id)
        before, lease, own = hold.lost, hold._lease, not hold._request.lease_id
        sent, hold._releasing = hold._releasing, None
        if isinstance(hold._ended, ReleasedError) and not sent:  # possibly by close
            if to_lease_id:
                raise hold._ended
            return
        self.renewer.end_hold(hold, ReleasedError("the lock has been released"))
        if before:  # already lost, so do not wait for a server that may be down
            if not self.closed:
                self.clean_up(request, None if own else lease, max(lease.last_attempt + lease.ttl, now()), lease.cluster)
            raise before
        try:
            if sent or not self.closed:
                await self._deliver(request, deadline, lease.cluster, sent)
        except (NotHeldError, LeaseGoneError) as e:
            raise lost(f'lock "{hold.name}"', e.problem) from None
        except (DistlockError, asyncio.CancelledError) as e:
            if not is_definite(e):
                self.clean_up(request, None if own else lease, lease.last_attempt + lease.ttl, lease.cluster)
            raise

    def abandon(self, lease: LeaseState) -> None:
        """Abandons a request with an implicit lease, and releases the lock if it was granted."""
        self.renewer.end(lease, ReleasedError("the acquisition was abandoned"))
        self.clean_up(pb.AbandonRequest(request_id=lease.request_id), None, now() + lease.ttl)

    async def give_back(self, hold: Hold) -> None:
        """Hands a lock over if a recall named a successor, and otherwise releases it.

        Errors are ignored, including a lost lock. If no server responds, the release continues in
        the background.
        """
        try:
            await self.release(hold, CLOSE_TIMEOUT, hold.recall.to_lease_id if hold.recall else 0)
        except DistlockError:
            pass

    async def _deliver(self, request: Any, deadline: float, cluster: Cluster, sent: Optional[Sent] = None) -> None:
        """Retries a request until the server responds.

        If a handover is rejected, this releases the lock and raises the rejection.
        """
        rejection: Optional[DistlockError] = None
        grace_deadline = now() + HANDOVER_GRACE
        while True:
            try:
                await self.servers.call(lambda: request, deadline, sent=sent, cluster=cluster)
                break
            except DistlockError as e:
                if not is_definite(e) or isinstance(e, (NotHeldError, LeaseGoneError)) or not getattr(request, "to_lease_id", 0):
                    raise
                if e.reason != "WAITER_AWAY" or now() >= grace_deadline:
                    rejection = e
                    request.to_lease_id = 0
                elif now() >= deadline:
                    raise UnavailableError(str(e), e.reason) from None
                else:
                    await asyncio.sleep(0.02)  # the waiter may be about to reconnect
        if rejection:
            raise rejection

    def clean_up(self, request: Any, lease: Optional[LeaseState], deadline: float, cluster: Optional[Cluster] = None) -> "asyncio.Task[None]":
        """Retries a cleanup request in the background until the server responds or the lease has
        expired.
        """
        target = cluster or (lease.cluster if lease else self.servers.cluster)

        async def retry_until_done() -> None:
            while lease and not lease.ended or now() < deadline + 1:
                try:
                    await self._deliver(request, now() + MAX_ATTEMPT, target)
                    return
                except DistlockError as e:
                    if is_definite(e):
                        return
                await asyncio.sleep(0.1)

        return self._spawn(self._cleanups, retry_until_done())

    async def revoke(self, lease: LeaseState) -> None:
        """Revokes a lease and releases every lock held under it."""
        self._delay_close()
        gone = isinstance(lease.settle(now()), LostError)
        self.renewer.end(lease, ReleasedError("the lease has been revoked"))
        self.own()
        request = pb.AbandonRequest(lease_id=lease.id, end_lease=True)
        if gone:  # as in release
            self.clean_up(request, None, max(lease.last_attempt + lease.ttl, now()), lease.cluster)
            return
        try:
            await self.call(request, cluster=lease.cluster)
        except LeaseGoneError:
            pass
        except (DistlockError, asyncio.CancelledError) as e:
            if not is_definite(e):
                self.clean_up(request, None, lease.last_attempt + lease.ttl, lease.cluster)
            raise

    async def close(self) -> None:
        """Releases all locks and cancels all waits within two seconds, even if the caller is
        interrupted.
        """
        if not self._closing:
            self._release_all()
            self._closing = asyncio.get_running_loop().create_task(self._close())
        await asyncio.shield(self._closing)

    def _release_all(self) -> None:
        """Marks the client closed and releases everything in the same step, so later releases can
        rely on it.
        """
        self.closed = True
        for task in list(self._acquiring):
            task.cancel()
        leases = list(self.renewer.leases)
        for lease in leases:
            self.renewer.end(lease, ReleasedError("the client was closed"))
            if not lease.request_id:
                self.clean_up(pb.AbandonRequest(lease_id=lease.id, end_lease=True), None, now(), lease.cluster)
        own = [lease.request_id for lease in leases if lease.request_id]
        for i in range(0, len(own), MAX_ABANDON):
            self.clean_up(pb.AbandonRequest(request_ids=own[i : i + MAX_ABANDON]), None, now())

    async def _close(self) -> None:
        if self._acquiring:
            await asyncio.wait(self._acquiring)
        if self._cleanups or self._releases:
            await asyncio.wait(self._cleanups | self._releases, timeout=CLOSE_TIMEOUT)
        for task in [*self._work, *self._cleanups]:
            task.cancel()
        self.servers.shut_down()


class Attempts:
    """One acquire request, which is sent in numbered attempts until the server responds."""

    def __init__(self, core: Core, wanted: Wanted, lease: Optional[LeaseState]) -> None:
        self.request = wanted.request
        self.ttl = DEFAULT_TTL if wanted.ttl is None else wanted.ttl
        self.sent = now()  # when the last attempt was sent
        self.cluster = core.servers.cluster  # the cluster that it was sent to
        self._servers = core.servers
        self._wait = wanted.wait
        self.lease = lease
        self.deadline = FOREVER if wanted.wait is None else self.sent + (wanted.wait or core.timeout)
        self.early = min((wanted.wait or 0) / 10, 0.2)  # seconds by which the server times out first, so that it can report the holder
        self._attempt_timeout = MAX_ATTEMPT if wanted.wait == 0 else FOREVER
        self._first: Optional[Sent] = None
        self._in_flight: Optional["asyncio.Task[Any]"] = None
        self._error: Optional[DistlockError] = None
        if wanted.replace and (lease or wanted.wait == 0):
            raise validate.invalid("replace", "cannot be combined with an explicit lease or with wait=0")
        if lease is None:
            self.request.owner = self.request.owner or core.owner
            self.request.ttl.FromMicroseconds(int(self.ttl * 1e6))
        self.assign_id()

    def assign_id(self) -> None:
        """Assigns a new request ID: the lease's next sequence number, or a random one without a lease."""
        self.request.attempt = 0
        self.started = now()  # no attempt with this ID was sent earlier
        self.granted = False
        lease = self.lease
        # Later renewals say nothing about a grant that has not arrived.
        self.lease_deadline, self.lease_losses = (lease.deadline, lease.losses) if lease else (FOREVER, 0)
        if lease is None:
            self.request.request_id = rng.randrange(1, 1 << 63)
            return
        lease.open.discard(self.request.request_id)
        self.request.lease_id = lease.id
        self.request.request_id, self.request.lowest_open_request_id = lease.open_request()

    def is_doubtful(self, grant: pb.Hold) -> bool:
        """Reports whether a grant may have ended, or may end too soon to be used without a renewal."""
        lease, at = self.lease, now()
        if 0 < seconds(grant.hold_at_most) < 16 * (at - self.started):
            return True  # the limit counts from the request until a renewal reports it
        if lease is None:  # after a retry or a wait, only a renewal establishes when the server's TTL started
            return self.request.attempt > 1 or at - self.sent > self.ttl / 4
        outdated = self.lease_deadline - at < lease.ttl / 2
        recalled = grant.token in lease.recalls and not lease.recalls[grant.token].hold_limit
        return outdated or recalled or lease.losses != self.lease_losses

    def may_remain(self, error: BaseException) -> bool:
        """Reports whether the request may be queued or granted, although it failed with error."""
        if self.granted or error is self._error:
            return True
        if is_definite(error):
            # A retry can be rejected for its credentials or arguments while the first attempt is still queued.
            return self.request.attempt > 1 and isinstance(error, (DeniedError, InvalidError, UnauthenticatedError))
        return not getattr(error, "_unsent", False)

    async def repeat(self) -> bool:
        """Sends a granted request under an explicit lease again, and reports whether its hold is live."""
        assert self.lease is not None
        try:
            await self._servers.call(self._next, self.deadline, known=True, cluster=self.lease.cluster)
        except DistlockError as e:
            if e.reason != "REQUEST_ENDED":
                raise
            return False
        return True

    def _next(self) -> pb.AcquireRequest:
        self.sent, self.cluster = now(), self._servers.cluster
        self.request.attempt += 1
        if self._wait is None:
            self.request.wait_forever = True
        elif self._wait:
            left = self.deadline - self.early - self.sent
            self.request.wait.FromMicroseconds(max(int(left * 1e6), 1000))
        return self.request

    def retry(self) -> None:
        """Cancels the current attempt, whose response is overdue, so that another is sent."""
        if self._in_flight:
            self._in_flight.cancel()

    def fail(self, error: DistlockError) -> None:
        """Stops all attempts and makes run raise error."""
        self._error = error
        self.retry()

    def begin(self) -> Any:
        """Sends the first attempt and returns its gRPC call. run continues from there."""
        self._first = self._servers.send(self._next(), min(self._attempt_timeout, self.deadline - self.sent))
        return self._first.call

    async def run(self) -> pb.Hold:
        """Sends attempts until the server responds."""
        known = False
        while not self._error:
            first, self._first = self._first, None
            call = self._servers.call(self._next, self.deadline, self._attempt_timeout, first, known=known, cluster=self.lease.cluster if self.lease else None)
            in_flight = self._in_flight = asyncio.get_running_loop().create_task(call)
            try:
                await asyncio.wait({in_flight})
            except asyncio.CancelledError:
                in_flight.cancel()
                raise
            if self._error or in_flight.cancelled():  # canceled by retry
                known = True
                continue
            try:
                hold: pb.Hold = in_flight.result().hold
                self.granted = True
                return hold
            except DistlockError as e:
                if e.reason != "REQUEST_ENDED" or self.request.attempt == 1:
                    raise
                self.assign_id()  # an earlier attempt was refused, and that response was lost
                known = False
        raise self._error


class Acquisition:
    """An acquisition that another thread waits for and may cancel at any time.

    Only the background thread decides what must be released, because a signal can interrupt the
    calling thread anywhere.
    """

    def __init__(self, core: Core, wanted: Wanted, lease: Optional[LeaseState], make: Callable[..., Hold]) -> None:
        core.own()
        self._core = core
        self._wanted = wanted._replace(request=pb.AcquireRequest())  # copied, because threads may share a LockRequest
        self._wanted.request.CopyFrom(wanted.request)
        self._lease = lease
        self._make = make
        self._abandoned = False
        self._first: Optional[Attempts] = None
        self._pending_lease: Optional[LeaseState] = None  # the lease that try_fast requests
        self._hold: Optional[Hold] = None
        self._task: Optional["asyncio.Task[Any]"] = None

    def try_fast(self) -> Optional[Hold]:
        """Makes the first attempt without a task. If it returns None, acquire continues from there."""
        response = None if self._lease or self._wanted.replace else call_fast(self._send)
        lease = self._pending_lease
        if not response or not lease or now() - lease.sent > lease.ttl / 4:
            return None
        if response.hold.HasField("hold_at_most"):  # it needs a timer in the background thread
            return None
        lease.id = response.hold.lease_id
        hold = self._make(self._core, lease, self._wanted, response.hold)
        lease.holds[hold.token] = hold
        if lease.settle(now()):  # close has just ended it, or this thread stalled; a later close would find the hold
            return None
        self._hold = hold
        return hold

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

    async def acquire(self) -> Hold:
        """Acquires the locks, however long it takes. It may be called with or without try_fast."""
        if self._abandoned:
            raise asyncio.CancelledError
        self._task = asyncio.current_task()
        self._core.own()
        if self._pending_lease and self._pending_lease.id:  # granted but lost, and perhaps being revoked
            self._core.abandon(self._pending_lease)
            self._first = None
        elif self._pending_lease:
            self._core.renewer.end(self._pending_lease, ReleasedError("the lock was not granted immediately"))
        self._hold = await self._core.acquire(self._wanted, self._lease, self._make, self._first)
        return self._hold

    def give_up(self) -> None:
        """Cancels the acquisition, and releases the lock if it was granted concurrently."""
        loop().call_soon_threadsafe(self._end)

    def _end(self) -> None:
        self._abandoned = True
        if self._hold:
            self._core.spawn(self._core.give_back(self._hold))
        elif self._task:
            self._task.cancel()
        elif self._pending_lease:
            self._core.abandon(self._pending_lease)


def log_deposed(hold: Hold, error: Optional[BaseException]) -> None:
    """Logs how a deposed leader's function ended."""
    logging.getLogger("distlock").log(logging.WARNING if error else logging.INFO, "no longer leading %s%s", hold.name, f": {error!r}" if error else "")


def replaced(holder: pb.Holder) -> List[str]:
    """Returns the owners that a holder has replaced."""
    return str(holder.metadata[REPLACED]).split(", ") if REPLACED in holder.metadata else []


def add_replaced(metadata: MutableMapping[str, str], owners: str) -> None:
    """Adds the replaced owners to metadata, unless it already lists some or would become too large."""
    size = sum(len(text.encode()) for entry in ((REPLACED, owners), *metadata.items()) for text in entry)
    if owners and REPLACED not in metadata and size <= MAX_METADATA:
        metadata[REPLACED] = owners

"""The API of the original Python tool, so that programs written for it run unchanged.

New programs should use distlock.Client: this API never renews a lock, and a lock must be created
before it is acquired. See docs/migrating.md. Lock is in models.py, and the errors are in
exceptions.py.
"""

import asyncio
import contextlib
import os
import time
from typing import Any, Dict, List, Optional

import grpc

from . import validate
from .clock import now
from .exceptions import AlreadyExistsError, NotFoundError, UnreleasableError
from .models import Lock, bound_lock, run_blocking
from .servers import OPTIONS, wait_done
from .stubs import distlock_pb2 as pb
from .stubs.distlock_pb2_grpc import DistlockStub
from .thread import connect


class DistlockAsync:
    """The asyncio client. It keeps one connection, and a forked child opens its own."""

    def __init__(self, address: str = "[::]", port: int = 50051) -> None:
        validate.count("port", int(port), 1, 65535)
        self._endpoint = f"{address}:{port}"
        self._stubs: Dict[int, Any] = {}  # by pid, because dropping the inherited connection would harm the parent

    def __getstate__(self) -> Dict[str, Any]:
        return {**vars(self), "_stubs": {}}  # a copy opens its own connection, even in another process

    def _start_call(self, method: str, request: Any) -> Any:
        stub: Any = self._stubs.get(os.getpid())
        if stub is None:
            channel = connect(self._endpoint, OPTIONS)
            stub = DistlockStub(channel)
            stub.channel = channel  # the stub itself keeps no reference to the channel
            stub = self._stubs.setdefault(os.getpid(), stub)
        return getattr(stub, method).future(request)

    def _release_late_grant(self, call: Any) -> None:
        """Releases a lock that was granted after the caller stopped waiting."""
        if call.code() is grpc.StatusCode.OK and call.result().acquired:
            self._start_call("ReleaseLock", call.result()).add_done_callback(lambda _: None)  # gRPC cancels unreferenced calls

    async def _call(self, method: str, request: Any, timeout: Optional[float] = None) -> Any:
        call, responded = self._start_call(method, request), False
        try:
            await self._wait(call, timeout)
            responded = call.done()
        finally:
            if not responded and method == "AcquireLock":
                call.add_done_callback(self._release_late_grant)
        if not responded:
            raise TimeoutError(f"the server did not respond to {method} in time")
        kinds = {
            grpc.StatusCode.ALREADY_EXISTS: AlreadyExistsError,
            grpc.StatusCode.NOT_FOUND: NotFoundError,
            grpc.StatusCode.ABORTED: UnreleasableError,
        }
        if call.code() in kinds:
            raise kinds[call.code()](call.details())
        return call.result()

    async def _wait(self, call: Any, timeout: Optional[float]) -> None:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(wait_done(call), timeout)

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def _lock(self, message: pb.Lock) -> Lock:
        return bound_lock(message, self)

    async def create_lock(self, key: str) -> None:
        """Creates a free lock."""
        await self._call("CreateLock", pb.Lock(key=key))

    async def acquire_lock(
        self, key: str, expires_in_seconds: int, blocking: bool = True, timeout_seconds: float = -1.0, heartbeat_seconds: float = 3.0
    ) -> Lock:
        """Acquires a lock.

        If the lock is held and blocking is false, this returns the lock with acquired set to False.
        Otherwise it retries every heartbeat_seconds, and raises TimeoutError after timeout_seconds.
        A negative timeout waits forever.
        """
        deadline = now() + timeout_seconds if timeout_seconds >= 0 else float("inf")
        while True:
            request = pb.AcquireLockRequest(key=key, expires_in_seconds=expires_in_seconds)
            timeout = None if timeout_seconds < 0 else max(deadline - now(), 1)  # allow time for the last response
            lock = self._lock(await self._call("AcquireLock", request, timeout))
            # If another client holds the lock, the server returns it with acquired set to False.
            if lock.acquired or not blocking:
                return lock
            if now() >= deadline:
                raise TimeoutError(f"lock {key} was not acquired in {timeout_seconds} seconds")
            await self._sleep(min(heartbeat_seconds, deadline - now()))

    async def get_lock(self, key: str) -> Lock:
        """Returns the current state of a lock."""
        return self._lock(await self._call("GetLock", pb.Lock(key=key)))

    async def list_locks(self) -> List[Lock]:
        """Returns all locks that have been created."""
        return [self._lock(lock) for lock in (await self._call("ListLocks", pb.EmptyRequest())).locks]

    async def release_lock(self, lock: Lock) -> None:
        """Releases a lock, identified by its key and clock."""
        await self._call("ReleaseLock", lock.to_pb())

    async def delete_lock(self, key: str) -> None:
        """Deletes a lock, even if it is held."""
        await self._call("DeleteLock", pb.Lock(key=key))


class _Blocking(DistlockAsync):
    """Blocks the thread instead of suspending, so that each coroutine finishes in one step."""

    async def _wait(self, call: Any, timeout: Optional[float]) -> None:
        with contextlib.suppress(grpc.FutureTimeoutError):
            call.exception(timeout)

    async def _sleep(self, seconds: float) -> None:
        time.sleep(seconds)


class Distlock:
    """The blocking client. It keeps one connection."""

    def __init__(self, address: str = "[::]", port: int = 50051) -> None:
        self._client = _Blocking(address, port)

    def create_lock(self, key: str) -> None:
        """See DistlockAsync."""
        run_blocking(self._client.create_lock(key))

    def acquire_lock(
        self, key: str, expires_in_seconds: int, blocking: bool = True, timeout_seconds: float = -1.0, heartbeat_seconds: float = 3.0
    ) -> Lock:
        """See DistlockAsync."""
        return run_blocking(
            self._client.acquire_lock(
                key=key, expires_in_seconds=expires_in_seconds, blocking=blocking, timeout_seconds=timeout_seconds, heartbeat_seconds=heartbeat_seconds
            )
        )

    def get_lock(self, key: str) -> Lock:
        """See DistlockAsync."""
        return run_blocking(self._client.get_lock(key))

    def list_locks(self) -> List[Lock]:
        """See DistlockAsync."""
        return run_blocking(self._client.list_locks())

    def release_lock(self, lock: Lock) -> None:
        """See DistlockAsync."""
        run_blocking(self._client.release_lock(lock))

    def delete_lock(self, key: str) -> None:
        """See DistlockAsync."""
        run_blocking(self._client.delete_lock(key))

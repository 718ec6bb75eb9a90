"""One attempt of a call, whether it is unary or on a stream. Only the background thread uses this module."""

import asyncio
import collections
import contextlib
from typing import Any, Callable, Deque, Optional, Tuple

import grpc

from .clock import now
from .errors import CONNECTION_LOST, NO_RESPONSE, DistlockError, TransientError

FOREVER = float("inf")
FAST_PATH_TIMEOUT = 0.05  # seconds that a call may take before a task takes over
MIN_FAST_PATH_LIMIT = 1.0  # seconds; a shorter timeout or TTL needs a task's timers from the start


class Cluster:
    """The identity of a cluster that has responded.

    Each cluster numbers its leases and tokens from 1, so the same numbers mean something else in a
    different cluster, which may later appear at the same address.
    """

    def __init__(self, id: str = "") -> None:
        self.id = id  # "" until a response reports it
        self.has_no_id = False  # a response had no ID: the server is older, or in-memory


class Call:
    """An attempt that is in flight or done, and its connection."""

    done = False
    response: Any = None
    error: Optional[DistlockError] = None
    abort: Optional[Callable[["Call"], object]] = None  # tells the transport that the call has ended early
    id = 0  # on its stream
    next_step: Optional[Callable[[], object]] = None  # set while it is on the fast path
    _event: Optional[asyncio.Event] = None

    def __init__(self, kind: type, channel: Optional[grpc.Channel], cluster: Cluster, timeout: float) -> None:
        self.kind = kind  # the type of its request
        self.channel = channel
        self.cluster = cluster
        self.timeout = timeout
        self.sent = now()

    def finish(self, response: Any, error: Optional[DistlockError] = None) -> None:
        """Records the outcome, unless there is one."""
        if self.done:
            return
        self.done, self.response, self.error, self.abort = True, response, error, None
        self.leave_fast_path()
        if self._event:
            self._event.set()

    def cancel(self, why: str = CONNECTION_LOST) -> None:
        """Ends the call, unless it is done. The server may still execute it."""
        if self.done:
            return
        abort = self.abort
        self.finish(None, TransientError(why))
        if abort:
            abort(self)

    def leave_fast_path(self) -> None:
        """Calls next_step now, if it is still set."""
        next_step, self.next_step = self.next_step, None
        if next_step:
            next_step()

    async def wait(self) -> None:
        """Waits until the call is done, and enforces its timeout. If the task is canceled, so is the call."""
        if self.done:
            return
        self._event = asyncio.Event()
        timer = asyncio.get_running_loop().call_later(self.sent + self.timeout - now(), self.cancel, NO_RESPONSE) if self.timeout < FOREVER else None
        try:
            await self._event.wait()
        finally:
            self.cancel()
            if timer:
                timer.cancel()


class FastPath:
    """The calls that no task waits for. Most acquisitions and releases end here, and share one timer."""

    def __init__(self) -> None:
        self._calls: Deque[Tuple[float, Call]] = collections.deque()  # by the loop's time at which they leave
        self._timer: Optional[asyncio.TimerHandle] = None

    @property
    def is_busy(self) -> bool:
        """Whether any call is on the fast path."""
        return any(call.next_step for _, call in self._calls)

    def add(self, call: Call, next_step: Callable[[], object]) -> None:
        """Calls next_step once: when the call is done, or when a task must take over."""
        event_loop = asyncio.get_running_loop()
        call.next_step = next_step
        self._calls.append((event_loop.time() + FAST_PATH_TIMEOUT, call))
        while not self._calls[0][1].next_step:
            self._calls.popleft()
        self._timer = self._timer or event_loop.call_later(FAST_PATH_TIMEOUT, self._expire)

    def flush(self) -> None:
        """Makes all calls leave the fast path."""
        while self._calls:
            self._calls.popleft()[1].leave_fast_path()

    def _expire(self) -> None:
        event_loop = asyncio.get_running_loop()
        while self._calls and self._calls[0][0] <= event_loop.time():
            self._calls.popleft()[1].leave_fast_path()
        self._timer = event_loop.call_later(max(self._calls[0][0] - event_loop.time(), 0.001), self._expire) if self._calls else None


def when_done(future: Any, callback: Callable[[], object]) -> None:
    """Calls a function in the current event loop when a gRPC future is done. gRPC reports that from one of its own threads."""
    event_loop = asyncio.get_running_loop()

    def notify(_: Any) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            event_loop.call_soon_threadsafe(callback)

    future.add_done_callback(notify)

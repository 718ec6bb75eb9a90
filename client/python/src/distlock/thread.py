"""The background thread that renews leases, one per process, and gRPC's fork and greenlet setup."""

import asyncio
import os
import sys
import threading
import weakref
from typing import Any, Callable, Coroutine, List, Optional, Set, TypeVar

import grpc
import grpc.experimental.gevent
from grpc._cython import cygrpc

from .errors import ClosedError, DistlockError

T = TypeVar("T")

FAST_PATH_TIMEOUT = 0.05  # seconds that call_fast waits

_lock = threading.RLock()  # reentrant, because a signal handler may use a client during loop()
_loop: Optional[asyncio.AbstractEventLoop] = None
_channels: "weakref.WeakSet[grpc.Channel]" = weakref.WeakSet()  # open connections
_inherited = False  # whether the parent had an open connection when it forked this process


def prepare_grpc(loops: bool = True) -> None:
    """Sets up gRPC for gevent before first use. Raises DistlockError if every call would hang.

    loops is true if the calls need the background thread's event loop.
    """
    if _inherited and not cygrpc.is_fork_support_enabled():
        raise DistlockError(
            "gRPC cannot be used in a process that was forked while its parent had a connection; start processes "
            "with multiprocessing's spawn or forkserver method, or set GRPC_ENABLE_FORK_SUPPORT=1 for the parent"
        )
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent and gevent.is_module_patched("threading"):
        if not cygrpc.g_gevent_activated:
            grpc.experimental.gevent.init_gevent()
    elif loops and gevent and gevent.is_module_patched("select"):
        raise DistlockError("gevent has patched select but not threading; call gevent.monkey.patch_all() without arguments")
    if eventlet and eventlet.is_monkey_patched("thread"):
        raise DistlockError("gRPC does not work with eventlet's threads; use gevent, or call eventlet.monkey_patch(thread=False)")


def connect(endpoint: str, options: Any, credentials: Optional[grpc.ChannelCredentials] = None) -> grpc.Channel:
    """Opens a connection. Close it with disconnect."""
    prepare_grpc(loops=False)
    channel = grpc.secure_channel(endpoint, credentials, options) if credentials else grpc.insecure_channel(endpoint, options)
    _channels.add(channel)
    return channel


def disconnect(channel: grpc.Channel) -> None:
    """Closes a connection and cancels all calls on it."""
    channel.close()
    _channels.discard(channel)


def loop() -> asyncio.AbstractEventLoop:
    """Returns the background thread's event loop, and starts the thread on first use."""
    global _loop
    if _loop is None:
        with _lock:
            if _loop is None:
                new_loop = asyncio.SelectorEventLoop()
                threading.Thread(target=new_loop.run_forever, name="distlock", daemon=True).start()
                _loop = _loop or new_loop  # a signal handler may have set it first
    return _loop


def started() -> bool:
    """Reports whether the thread has started. If it has not, no locks are held."""
    return _loop is not None


def spawn(tasks: Set["asyncio.Task[Any]"], work: Coroutine[Any, Any, Any]) -> "asyncio.Task[Any]":
    """Starts a task from the background thread, and keeps it in tasks until it is done."""
    task = asyncio.get_running_loop().create_task(work)
    tasks.add(task)  # the event loop keeps only a weak reference
    task.add_done_callback(tasks.discard)
    return task


def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine in the background thread and waits for its result.

    If the caller is interrupted, the coroutine still starts and is canceled at its first await, so
    that its cleanup runs. A concurrent.futures.Future is not safe here: Ctrl-C could leave its
    internal lock held, and the background thread would then block forever.

    At exit, Python stops the thread before it closes the remaining generators, so calls from those
    raise ClosedError.
    """
    if sys.is_finalizing():
        work.close()
        raise ClosedError("the program is exiting, and its clients are closed")
    done = threading.Lock()
    tasks: List["asyncio.Task[T]"] = []

    def begin() -> None:
        if not tasks:
            tasks.append(loop().create_task(work))
            tasks[0].add_done_callback(on_done)

    def on_done(task: "asyncio.Task[T]") -> None:
        task.cancelled() or task.exception()  # avoids asyncio's "never retrieved" warning
        done.release()

    def cancel() -> None:
        begin()
        loop().call_soon(tasks[0].cancel)  # after its first step

    done.acquire()
    try:
        loop().call_soon_threadsafe(begin)
        done.acquire()
    except BaseException:  # raised by a signal handler, as for Ctrl-C
        loop().call_soon_threadsafe(cancel)
        raise
    return tasks[0].result()


def call_fast(send: Callable[[], Any]) -> Any:
    """Starts a gRPC call in the background thread and returns its response.

    This is faster than run because it needs no task. It returns None if the response is not
    immediate, if the call fails, or if send returns no call. Exceptions from send propagate.

    The calling thread must not start the call itself: Ctrl-C could leave gRPC's internal locks
    held, which would block all later calls.
    """
    done = threading.Lock()
    responses: List[Any] = []
    errors: List[Exception] = []

    def on_done(call: Any) -> None:
        try:
            responses.append(call.result())
        except (grpc.RpcError, grpc.FutureCancelledError):
            pass  # the slow path reads the error from the call
        done.release()

    def begin() -> None:
        call = None
        try:
            call = send()
        except Exception as e:
            errors.append(e)
        if call:
            call.add_done_callback(on_done)
        else:
            done.release()

    done.acquire()
    loop().call_soon_threadsafe(begin)
    done.acquire(timeout=FAST_PATH_TIMEOUT)
    if errors:
        raise errors[0]
    return responses[0] if responses else None


def _forked() -> None:
    """Resets the state in a forked child, which inherits no threads and must start its own."""
    global _loop, _lock, _inherited
    _loop, _lock, _inherited = None, threading.RLock(), _inherited or bool(_channels)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forked)

"""Tracks the with blocks that several threads or tasks enter on the same object."""

import asyncio
import gc
import inspect
import signal
import threading
import traceback
from typing import Any, Dict, Generic, List, Tuple, TypeVar

T = TypeVar("T")


class Blocks(Generic[T]):
    """The locks acquired by one object's with blocks, so that each block releases its own."""

    def __init__(self) -> None:
        self._taken: Dict[int, Tuple[object, T]] = {}  # keyed by id, in order of entry

    def __getstate__(self) -> Dict[str, Any]:
        return {"_taken": {}}  # a copy holds no locks

    def begin(self, taken: T) -> T:
        """Records the lock that the caller's block acquired."""
        self._taken[id(taken)] = current_caller(), taken
        return taken

    def latest(self) -> T:
        """Returns the lock of the caller's innermost block.

        If the caller has no block, this returns the most recent lock of any caller, because some
        frameworks exit a block in a different thread or task.
        """
        caller, blocks = current_caller(), list(self._taken.values())
        own = [taken for by, taken in blocks if by == caller]
        return own[-1] if own else blocks[-1][1]

    def forget(self, taken: object) -> None:
        """Removes a block's lock, if it is recorded."""
        self._taken.pop(id(taken), None)

    def end(self) -> T:
        """Removes and returns the lock that latest would return."""
        taken = self.latest()
        self.forget(taken)
        return taken


def current_caller() -> object:
    """Returns the current task, or the current thread's ID."""
    try:
        return asyncio.current_task() or threading.get_ident()
    except RuntimeError:  # this thread has no running event loop
        return threading.get_ident()


def signal_handler_codes() -> List[object]:
    """Returns the code objects of the installed signal handlers."""
    return [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]


def in_signal_handler() -> bool:
    """Reports whether the caller runs in a signal handler, which may have interrupted a with block.

    A handler is usually a function that is still installed. Any other shows in the tuple of a signal number and
    the interrupted frame, which Python keeps while it runs. That search visits every object, so it is slow.
    Reading the callers' arguments would be faster, but before Python 3.13 it keeps their deleted variables alive.
    """
    frames = [frame for frame, _ in traceback.walk_stack(inspect.currentframe())][1:]
    installed = signal_handler_codes()
    if any(frame.f_code in installed for frame in frames):
        return True
    return any(type(found) is tuple and len(found) == 2 and type(found[0]) is int for found in gc.get_referrers(*frames))

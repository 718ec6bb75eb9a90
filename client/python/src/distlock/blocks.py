"""Tracks the with blocks that several threads or tasks enter on the same object."""

import asyncio
import inspect
import signal
import threading
from typing import Any, Dict, Generic, Tuple, TypeVar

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


def in_signal_handler() -> bool:
    """Reports whether the caller runs in a signal handler, which may have interrupted a with block.

    A handler is either still installed, or has the interrupted frame among its arguments.
    """
    installed = [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]
    frame = inspect.currentframe()
    while frame and frame.f_back:
        names, rest, _, values = inspect.getargvalues(frame)
        arguments = [values.get(name) for name in names]
        if rest and isinstance(values.get(rest), tuple):
            arguments += values[rest]
        if frame.f_code in installed or any(argument is frame.f_back for argument in arguments):
            return True
        frame = frame.f_back
    return False

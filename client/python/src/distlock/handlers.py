"""Recognizes a block in a FastAPI dependency, and tells whether its request's handler still runs.

Such a block also spans the response, the background tasks and other dependencies' cleanups, which a loss must not cancel.
"""

import weakref
from types import FrameType


class Handler:
    """FastAPI's coroutine that solves a request's dependencies and calls its handler. It returns before a response begins."""

    def __init__(self, frame: FrameType) -> None:
        self._coroutine = weakref.ref(frame.f_generator)  # its variables refer to the lock

    def is_running(self) -> bool:
        """Reports whether the request is still in its dependencies or its handler."""
        return getattr(self._coroutine(), "cr_frame", None) is not None


def find_handler(entrant: FrameType) -> Handler | None:
    """Returns the handler of the HTTP request whose dependency a frame is entering, or None if it enters something else."""
    if _module_of(entrant) != "fastapi.dependencies.utils":
        return None
    frame: FrameType | None = entrant
    while frame and _module_of(frame) != "fastapi.routing":  # tracing libraries put their frames in between
        frame = frame.f_back
    if frame and frame.f_code.co_qualname.startswith("get_request_handler."):  # and not a WebSocket's
        return Handler(frame)
    return None


def _module_of(frame: FrameType) -> object:
    return frame.f_globals.get("__name__")

"""Sends the progress reports of holds. Any thread may call set_progress; the rest runs in the background thread."""

import asyncio

from .core import Core
from .errors import DistlockError, settles_cleanup
from .leases import HoldState
from .metadata import send_report
from .thread import post

INTERVAL = 5.0  # seconds before the first report, and between two reports
MAX_REPORT = 256  # bytes


def set_progress(core: Core, hold: HoldState, text: object) -> None:
    """Replaces a hold's unsent report. It takes no lock, so a signal handler or a finalizer may call it too."""
    hold.unsent_report[:] = [_as_text(text)]
    if not hold.is_reporting and _may_report(core, hold):
        post(lambda: _start_reporting(core, hold))


def _as_text(text: object) -> str:
    """Accepts any value, such as a row count, because a report must not fail the job."""
    try:
        return "" if text is None else str(text)
    except Exception:
        return ""


def _may_report(core: Core, hold: HoldState) -> bool:
    return not core.closed and hold.is_live()


def _start_reporting(core: Core, hold: HoldState) -> None:
    is_needed = bool(hold.unsent_report) and not hold.is_reporting
    if is_needed and _may_report(core, hold):
        hold.is_reporting = True
        core.spawn(_report_while_active(core, hold))


async def _report_while_active(core: Core, hold: HoldState) -> None:
    """Sends a report after each interval, until none is due."""
    due: str | None = None  # stays set while a report needs another attempt
    while True:
        await asyncio.sleep(INTERVAL)
        hold.is_reporting = False  # before the test, so that either this task or set_progress sees a new report
        if hold.unsent_report:
            due = hold.unsent_report.pop()
        if due is None or not _may_report(core, hold):
            return
        hold.is_reporting = True
        if await _try_report(core, hold, due):
            due = None


async def _try_report(core: Core, hold: HoldState, text: str) -> bool:
    """Sends a report, and returns False if it needs another attempt. The job learns of a loss from the hold."""
    cut = text[:MAX_REPORT].encode(errors="replace")[:MAX_REPORT].decode(errors="ignore")
    try:
        await send_report(core, hold, cut)
    except DistlockError as e:
        return settles_cleanup(e)
    return True

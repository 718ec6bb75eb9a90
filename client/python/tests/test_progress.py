"""Tests for progress reports, mostly in virtual time. client/conformance has the rules that all clients share."""

import asyncio
import os
from typing import Any

import pytest
from test_renewals import TTL, World, virtual, world as world

import distlock
from distlock.errors import TransientError
from distlock.holds import state_of
from distlock.proto import v1_pb2 as pb

NO_LEADER = TransientError("no leader", "NOT_LEADER")


async def acquire(world: World, **options: Any) -> distlock.AsyncHeldLock:
    return await world.client.lock("a", ttl=TTL, **options).acquire()


def writes(world: World) -> list[dict[str, str]]:
    return [dict(request.metadata) for _, request in world.sent if isinstance(request, pb.SetMetadataRequest)]


class Unprintable:
    def __str__(self) -> str:
        raise ValueError


@virtual
async def test_reports_are_five_seconds_apart_and_stop_with_the_calls(world: World) -> None:
    lock = await acquire(world)
    for row in range(30):
        lock.set_progress(f"row {row}")
        await asyncio.sleep(0.4)
    await world.until(60)
    lock.set_progress("row 29")
    await world.until(120)
    assert world.times(pb.SetMetadataRequest) == [5, 10, 15, 65]
    assert writes(world)[2:] == [{"progress": "row 29"}] * 2


@pytest.mark.parametrize(
    ("text", "entry"),
    [("x" + "é" * 200, "x" + "é" * 127), ("a\ud800b", "a?b"), (17, "17"), ("", None), (None, None), (Unprintable(), None)],
    ids=("long", "surrogate", "number", "empty", "none", "unprintable"),
)
@virtual
async def test_any_text_counts(world: World, text: Any, entry: str | None) -> None:
    lock = await acquire(world)
    lock.set_progress(text)
    await world.until(6)
    assert [metadata.get("progress") for metadata in writes(world)] == [entry]


@virtual
async def test_report_is_dropped_when_there_is_no_room(world: World) -> None:
    large = "x" * 4085
    lock = await acquire(world)
    lock.set_progress("1")
    await world.until(6)
    await lock.set_metadata({"other": "entry"})
    await lock.set_metadata({})
    await lock.set_value(large)
    lock.set_progress("2")
    await world.until(12)
    assert writes(world) == [{"progress": "1"}, {"other": "entry", "progress": "1"}, {"progress": "1"}, {"value": large}, {"value": large}]


@pytest.mark.parametrize(
    ("error", "is_repeated"),
    [
        (NO_LEADER, True),
        (distlock.ExhaustedError("busy", "RESOURCE_EXHAUSTED"), True),
        (distlock.DistlockError("unknown", "OUTCOME_UNKNOWN"), True),
        (distlock.UnauthenticatedError("expired", "TOKEN_EXPIRED"), True),
        (distlock.DeniedError("denied", "PERMISSION_DENIED"), False),
    ],
)
@virtual
async def test_report_is_repeated_after_a_temporary_failure(world: World, error: distlock.DistlockError, is_repeated: bool) -> None:
    lock = await acquire(world)
    world.failures[pb.SetMetadataRequest] = error
    lock.set_progress("1")
    await world.until(41)
    world.failures.clear()
    world.sent.clear()
    await world.until(100)
    assert writes(world) == ([{"progress": "1"}] if is_repeated else [])
    lock.check()


@virtual
async def test_unanswered_report_delays_neither_set_value_nor_the_release(world: World) -> None:
    lock = await acquire(world)
    world.failures[pb.SetMetadataRequest] = NO_LEADER
    lock.set_progress("1")
    await world.until(6)
    with pytest.raises(distlock.UnavailableError):
        await lock.set_value("v")
    assert world.clock.time == pytest.approx(6 + world.client._core.timeout, abs=0.5)

    await world.until(22)  # the second attempt is on its way
    await lock.release()
    assert world.clock.time == pytest.approx(22)


@virtual
async def test_report_after_a_loss_is_no_failed_check(world: World) -> None:
    """A failed check would spare the block its cancellation."""
    lock = await acquire(world)
    checks: list[bool] = []
    state_of(lock).on_failed_check = lambda: checks.append(True)
    lock.set_progress("1")
    world.lost[lock.token] = pb.END_CAUSE_FORCE_RELEASED
    await world.until(4.9)
    assert lock.lost
    lock.set_progress("2")
    await world.until(20)
    assert (writes(world), checks) == ([], [])


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_report_raises_nothing_in_a_child_or_after_the_end(distlock_server: str) -> None:
    with distlock.Client(distlock_server) as client:
        lock = client.lock("progress").acquire()
        child = os.fork()
        if child == 0:
            code = 1
            try:
                lock.set_progress("in the child")
                code = 0
            finally:
                os._exit(code)
        assert os.waitpid(child, 0)[1] == 0
        lock.release()
        lock.set_progress("released")
    lock.set_progress("closed")

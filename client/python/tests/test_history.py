"""Tests for the lock history, against a durable server where it can produce the case."""

import asyncio
import concurrent.futures
import contextlib
import dataclasses
import signal
import sys
import time
from collections.abc import Iterator
from datetime import UTC, timedelta
from typing import Any
from unittest import mock

import pytest

import distlock
from distlock import history
from distlock.proto import v1_pb2 as pb
from distlock.testing import serve

DAY = timedelta(days=1)


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with serve("--in-memory=false", "--data-dir", str(tmp_path_factory.mktemp("history") / "data")) as endpoint:
        yield endpoint


@pytest.fixture
def client(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[distlock.Client]:
    monkeypatch.setattr(history, "PAGE", 2)
    with distlock.Client(endpoint, owner="ann", timeout=600) as client:
        yield client


def hold(client: distlock.Client, name: str, times: int = 1) -> list[int]:
    """Acquires and releases a lock repeatedly, and returns the tokens."""
    held = []
    for _ in range(times):
        with client.lock(name) as lock:
            held.append(lock.token)
    return held


def tokens(found: distlock.History) -> list[int]:
    return [entry.token for entry in found.entries]


def test_pages_and_limit(client: distlock.Client) -> None:
    held = hold(client, "pages", 5)
    hold(client, "pages/other")
    for limit, truncated in (None, False), (1, True), (3, True), (4, True), (5, False), (6, False):
        found = client.history("pages", limit=limit)
        assert (tokens(found), found.truncated, found.gaps, found.node_id) == (held[:limit], truncated, (), "n1")
    with pytest.raises(dataclasses.FrozenInstanceError):
        found.truncated = True  # type: ignore[misc]


def test_waiters_and_forced_release(client: distlock.Client, endpoint: str) -> None:
    first = client.lock("forced").acquire()
    with concurrent.futures.ThreadPoolExecutor() as pool, distlock.Client(endpoint, owner="bob") as bob:
        events = client.watch("forced", from_revision=1)
        waiting = pool.submit(bob.lock("forced", shared=True).acquire)
        next(event for event in events if event.kind == pb.Event.KIND_QUEUED)
        _, waiter = client.history("forced").entries
        assert waiter.queued_at and (waiter.token, waiter.granted_at, waiter.waited) == (0, None, None)
        client.force_release("forced", first.token, by="operator")
        second = waiting.result()
        broken, granted = client.history("forced").entries
    assert (broken.name, broken.token, broken.owner, broken.shared) == ("forced", first.token, "ann", False)
    assert (broken.cause, broken.by, broken.queued_at, broken.ended_at) == ("force-released", "operator", None, granted.granted_at)
    assert (granted.token, granted.owner, granted.shared, granted.cause, granted.ended_at) == (second.token, "bob", True, "", None)
    assert granted.waited_for == (distlock.HistoryHolder(first.token, "ann", "anonymous"),)
    assert granted.granted_at and granted.waited
    assert abs(granted.granted_at - waiter.queued_at - granted.waited) <= timedelta(microseconds=1)
    assert tokens(client.history_at(waiter.queued_at, "forced")) == [first.token, second.token]
    assert tokens(client.history_at(granted.granted_at, "forced")) == [second.token]


def test_slot_names(client: distlock.Client) -> None:
    client.lock("named", slots=("a", "b", "c"), permits=2).acquire().release()
    assert client.history("named").entries[0].slot_names == ("a", "b")


def test_slots_and_recall(client: distlock.Client) -> None:
    with client.lock("pool", limit=2):
        client.recall("pool", within=600, why="upgrade")
    (entry,) = client.history("pool").entries
    assert entry.recall and entry.recall.at
    assert (entry.slots, entry.cause, entry.recall.reason) == ((0,), "released", "upgrade")


def test_clock_step_is_not_merged_with_a_gap() -> None:
    gaps = [history._gap(pb.HistoryGap(clock_step=is_step)) for is_step in (True, False, True)]
    assert [gap.clock_step for gap in history._merge(gaps)] == [False, True]


def test_returned_times_select_their_entry(client: distlock.Client) -> None:
    with client.lock("unrelated"):
        held = hold(client, "at/a", 5)
    found = client.history("at/a")
    assert tokens(found) == held
    for i, entry in enumerate(found.entries):
        assert entry.granted_at and entry.ended_at
        assert client.history_at(entry.granted_at, "at/").entries == (entry,)
        assert client.history_at(entry.ended_at, "at/").entries == ()
        assert tokens(client.history("at/a", since=entry.granted_at)) == held[i:]
        assert tokens(client.history("at/a", until=entry.granted_at)) == held[: i + 1]
    assert client.history_at(found.since, "at/").entries == ()


def test_naive_time_is_local(client: distlock.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    hold(client, "naive")
    (entry,) = client.history("naive").entries
    assert entry.granted_at and entry.granted_at.tzinfo is UTC
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            naive = entry.granted_at.replace(tzinfo=None) + timedelta(hours=9)
            assert client.history_at(naive, "naive").entries == (entry,)
    finally:
        time.tzset()


def test_timedelta_means_ago(client: distlock.Client) -> None:
    released = hold(client, "ago")
    with client.lock("ago") as lock:
        assert tokens(client.history("ago", since=DAY)) == [*released, lock.token]
        assert tokens(client.history("ago", since=timedelta(0), until=timedelta(0))) == [lock.token]
        assert tokens(client.history_at(timedelta(0), "ago")) == [lock.token]
    with pytest.raises(distlock.OutOfRangeError, match="history starts at"):
        client.history_at(DAY)
    with pytest.raises(distlock.OutOfRangeError):
        client.history("ago", until=DAY)


def test_asyncio(client: distlock.Client, endpoint: str) -> None:
    held = hold(client, "async/a", 4)
    entries = client.history("async/a").entries

    async def read() -> None:
        async with distlock.AsyncClient(endpoint, timeout=600) as reader:
            assert tokens(await reader.history("async/a", since=entries[1].granted_at, until=entries[2].granted_at)) == held[1:3]
            assert tokens(await reader.history("async/a", limit=3, stale=True)) == held[:3]
            async with reader.lock("async", "async/a", "async/b", "async/c", "async/d"):
                found = await reader.history_at(timedelta(0), "async/", limit=3)
            assert ([entry.name for entry in found.entries], found.truncated) == (["async/a", "async/b", "async/c"], True)

    asyncio.run(read())


@pytest.mark.parametrize(
    "field, value",
    [("name", ""), ("name", None), ("since", 60), ("since", -DAY), ("since", timedelta.max), ("until", "today"), ("limit", 0), ("at", None), ("prefix", None)],
)
def test_invalid_argument(client: distlock.Client, field: str, value: Any) -> None:
    with pytest.raises(distlock.InvalidError, match=f"^{field}: ") as raised:
        if field in ("at", "prefix"):
            client.history_at(**{"at": DAY, field: value})
        else:
            client.history(**{"name": "a", field: value})
    assert raised.value.problem.field == field


def test_in_memory_server_has_no_history(distlock_server: str) -> None:
    with distlock.Client(distlock_server) as client, pytest.raises(distlock.NoHistoryError, match="--in-memory") as raised:
        client.history("a")
    assert raised.value.reason == "NO_HISTORY"


def test_stale_sets_the_consistency(client: distlock.Client) -> None:
    with mock.patch.object(client._core, "call", wraps=client._core.call) as call:
        client.history("a")
        client.history("a", stale=True)
        client.history_at(timedelta(0), "none", stale=True)
    assert [args[0].consistency == pb.CONSISTENCY_STALE for args, _ in call.call_args_list] == [False, True, True]


def test_gaps_that_change_between_pages_are_merged(client: distlock.Client) -> None:
    def page(token: str, *gaps: tuple[int, int | None, int]) -> pb.HistoryResponse:
        response = pb.HistoryResponse(next_page_token=token)
        for since, until, counted in gaps:
            response.gaps.add(since={"seconds": since}, until={"seconds": until} if until else None, counted=counted)
        return response

    pages = [
        page("next", (1, 2, 0), (3, 4, 0), (5, 7, 10), (6, 7, 0), (20, 21, 0)),
        page("", (1, 2, 0), (5, 9, 30), (6, 7, 0), (20, None, 0)),
    ]
    with mock.patch.object(client._core, "call", side_effect=pages):
        gaps = [(gap.since.timestamp(), gap.until and gap.until.timestamp(), gap.counted) for gap in client.history("a").gaps]
    assert gaps == [(1, 2, 0), (3, 4, 0), (5, 9, 30), (6, 7, 0), (20, None, 0)]


def test_outcome(client: distlock.Client) -> None:
    with client.lock("outcome") as lock:
        lock.set_outcome(True)
    with client.lock("outcome") as lock:
        lock.set_outcome(False, "\ud800" + "\u00e9" * 200)
        with pytest.raises(distlock.InvalidError, match="succeeded"):
            lock.set_outcome("failed")  # type: ignore[arg-type]
    client.lock("outcome").acquire().release()
    want = [distlock.Outcome(True, ""), distlock.Outcome(False, "?" + "\u00e9" * 127), None]
    assert [entry.outcome for entry in client.history("outcome").entries] == want


def test_lost_block_is_a_failure(client: distlock.Client) -> None:
    """The client gives the lock up while the server still has it."""
    with pytest.raises(distlock.LostError), client.lock("lost outcome") as lock:
        lock._state.settle(0, distlock.LostError("the lock", "overdue"))
    client.lock("lost outcome").acquire().release()  # waits for the release in the background
    assert [entry.outcome for entry in client.history("lost outcome").entries] == [distlock.Outcome(False, "lost: overdue"), None]


def test_exit_is_an_outcome_unless_a_signal_handler_calls_it(client: distlock.Client) -> None:
    """The conformance suite has the endings that all languages share."""
    before = signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
    try:
        for work in (sys.exit, lambda: sys.exit(0), lambda: sys.exit(3), lambda: signal.raise_signal(signal.SIGUSR1)):
            with pytest.raises(SystemExit), client.lock("exit"):
                work()
    finally:
        signal.signal(signal.SIGUSR1, before)
    want = [distlock.Outcome(True, ""), distlock.Outcome(True, ""), distlock.Outcome(False, "SystemExit"), None]
    assert [entry.outcome for entry in client.history("exit").entries] == want


def test_outcomes_of_canceled_tasks(client: distlock.Client, endpoint: str) -> None:
    async def fail() -> None:
        raise ValueError("secret")

    async def swallow() -> None:
        asyncio.current_task().cancel()  # type: ignore[union-attr]
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    async def time_out() -> None:
        async with asyncio.timeout(0):
            await asyncio.Event().wait()

    async def fail_in_group() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    async def run(work: Any) -> None:
        async with distlock.AsyncClient(endpoint, timeout=600) as own, own.lock("task"):
            await work()

    for work in (swallow, time_out, fail_in_group):
        with contextlib.suppress(Exception):
            asyncio.run(run(work))
    want = [None, distlock.Outcome(False, "TimeoutError"), distlock.Outcome(False, "ExceptionGroup")]
    assert [entry.outcome for entry in client.history("task").entries] == want

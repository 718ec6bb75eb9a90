"""Tests for waiting on a different limit, and for a break's reason."""

import asyncio
from typing import Any

import pytest

import distlock
from distlock.acquisition import Acquisition


@pytest.mark.parametrize("explicit_lease", (False, True))
def test_waits_for_a_different_limit(explicit_lease: bool, distlock_server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"limit/{explicit_lease}"
    with distlock.Client(distlock_server, timeout=600) as client:
        source = client.lease() if explicit_lease else client
        old = client.lock(name, limit=2).acquire()
        with pytest.raises(distlock.InvalidError):
            source.lock(name, limit=3).acquire()
        for wait in 0, 0.05:
            with pytest.raises(distlock.NotAcquiredError):
                source.lock(name, limit=3, wait=wait, wait_for_limit=True).acquire()

        pause = Acquisition._wait_for_limit

        async def release_and_pause(*args: Any) -> None:
            await asyncio.to_thread(old.release)
            await pause(*args)

        monkeypatch.setattr(Acquisition, "_wait_for_limit", release_and_pause)
        with source.lock(name, limit=3, wait_for_limit=True):
            assert client.get(name).limit == 3


def test_the_holder_learns_the_reason_for_a_break(distlock_server: str) -> None:
    with distlock.Client(distlock_server, timeout=600) as client:
        lock = client.lock("broken").acquire()
        client.force_release("broken", by="ann", reason="stuck")
        with pytest.raises(distlock.LostError) as lost:
            lock.release()
        assert (lost.value.by, lost.value.why) == ("ann", "stuck")

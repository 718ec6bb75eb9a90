"""Tests in virtual time for the end of a hold: lock-delays, late and unanswered releases, and a close during the work."""

import asyncio
import contextlib
from typing import Any

import pytest
from network import Link, Network, Server
from test_endpoints import TTL, A, connect, net as net, virtual

import distlock
from distlock import clock, renewer
from distlock.proto import v1_pb2 as pb

DELAY = 100
ENDINGS = ("Release", "Abandon", "Revoke")


class EndingServer(Server):
    """A server with explicit leases and maximum hold times, which records what ends holds."""

    def __init__(self, net: Network) -> None:
        super().__init__()
        net.servers[A] = self
        self.ended: list[str] = []
        self.outcomes: list[pb.Outcome] = []
        self.accepts_releases_at = 0.0
        self.cause: Any = None  # with which a release finds its hold ended

    def respond(self, link: Link, id: int, method: str, request: bytes) -> None:
        if method == "Release" and link.loop.time() < self.accepts_releases_at:
            link.fail(id, 14, "STOPPING", {})
        elif method == "Release" and self.cause is not None:
            link.fail(id, 9, "NOT_HELD", {}, pb.Problem(cause=self.cause))
        elif method == "Release":
            release = pb.ReleaseRequest.FromString(request)
            self.ended.append(f"Release {release.name}")
            self.outcomes.append(release.outcome)
            link.succeed(id, b"")
        elif method == "Grant":
            link.succeed(id, pb.GrantResponse(lease_id=1).SerializeToString())
        elif method == "Status":
            link.succeed(id, pb.StatusResponse(level=100).SerializeToString())
        elif method == "Acquire":
            wanted = pb.AcquireRequest.FromString(request)
            lease_id = wanted.lease_id or wanted.request_id >> 12
            hold = pb.Hold(token=len(self.requests), lease_id=lease_id, locks=[pb.HeldLock(name=wanted.names[0])], hold_at_most=wanted.hold_at_most)
            link.succeed(id, pb.AcquireResponse(hold=hold).SerializeToString())
        else:
            if method in ENDINGS and self.leader is None:
                self.ended.append(method)
            super().respond(link, id, method, request)


@pytest.fixture(autouse=True)
def warnings(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Runs callbacks at once, and collects what is logged."""
    logged: list[Any] = []
    monkeypatch.setattr(renewer, "notify", lambda callback, *values: callback and callback(*values))
    monkeypatch.setattr(renewer, "log_warning", lambda text, *values: logged.append(text % values))
    return logged


def suspend(net: Network, seconds: float) -> None:
    """Advances the clock of leases, without a turn for the client. The fixture restores it."""
    clock._lease_clock = lambda: net.time() + seconds


async def start(net: Network, is_explicit: bool, **options: Any) -> tuple[EndingServer, distlock.AsyncClient, Any]:
    """Returns the server, the client, and the source of locks."""
    server, client = EndingServer(net), connect(A, **options)
    return server, client, await client.lease(TTL) if is_explicit else client


@pytest.mark.parametrize("is_noticed", (False, True))
@pytest.mark.parametrize("is_explicit", (False, True))
@pytest.mark.parametrize("ending", ("release", "hand_over", "block"))
@virtual
async def test_lost_hold_is_not_released_before_its_lock_delay(net: Network, ending: str, is_explicit: bool, is_noticed: bool) -> None:
    server, _, source = await start(net, is_explicit)
    with pytest.raises(distlock.LostError):
        async with source.lock("lost", ttl=TTL, at_most=2, lock_delay=DELAY).cancelling(False) as lock:
            await asyncio.sleep(2) if is_noticed else suspend(net, 2)
            if ending != "block":
                await (lock.release() if ending == "release" else lock.hand_over(7))
    await asyncio.sleep(DELAY)
    assert not server.ended
    await asyncio.sleep(TTL)
    assert server.ended == (["Release lost"] if is_explicit else [])


@pytest.mark.parametrize("is_explicit", (False, True))
@virtual
async def test_lost_hold_without_a_lock_delay_is_released_at_once(net: Network, is_explicit: bool) -> None:
    server, _, source = await start(net, is_explicit)
    lock = await source.lock("lost", ttl=TTL, at_most=2).acquire()
    await asyncio.sleep(2)
    with pytest.raises(distlock.LostError):
        await lock.release()
    await asyncio.sleep(0.1)
    assert server.ended == ["Release lost"]


@pytest.mark.parametrize("is_explicit", (False, True))
@pytest.mark.parametrize("way", ("canceled", "swallowed", "checked", "released", "finished"))
@virtual
async def test_lost_block_reports_a_failure(net: Network, way: str, is_explicit: bool) -> None:
    server, _, source = await start(net, is_explicit)
    with pytest.raises(distlock.LostError):
        async with source.lock("job", ttl=TTL, at_most=2).cancelling(way in ("canceled", "swallowed")) as lock:
            lock.set_outcome(True, "too early")
            with contextlib.suppress(asyncio.CancelledError if way == "swallowed" else ()):
                await asyncio.sleep(TTL if way == "finished" else 2)
            if way == "checked":
                lock.check()
            if way == "released":
                await lock.release()
    await asyncio.sleep(0.1)
    assert {(outcome.succeeded, outcome.detail) for outcome in server.outcomes} == {(False, "lost: overdue")}


@pytest.mark.parametrize("ending", ("close", "revoke"))
@virtual
async def test_lease_that_ends_before_its_lost_block_is_revoked(net: Network, ending: str) -> None:
    """The server would record the job as released if the lease were abandoned."""
    server, client, lease = await start(net, is_explicit=True)
    with pytest.raises(distlock.LostError):
        async with lease.lock("job", ttl=TTL, at_most=2).cancelling(False):
            await asyncio.sleep(2)
            await (client.close() if ending == "close" else lease.revoke())
            await asyncio.sleep(0.1)
            assert server.ended == ["Revoke"]


@virtual
async def test_block_that_an_outage_has_stopped_reports_a_failure(net: Network) -> None:
    server, client, _ = await start(net, is_explicit=False)
    server.renewal_delay = DELAY
    with pytest.raises(distlock.LostError):
        async with client.lock("job", ttl=TTL):
            await asyncio.sleep(DELAY)
    await asyncio.sleep(0.1)
    assert server.outcomes == [pb.Outcome(detail="lost: unreachable")]


@pytest.mark.parametrize("scope", ("acquire", "elect"))
@virtual
async def test_lost_hold_without_a_block_reports_nothing(net: Network, scope: str) -> None:
    server, client, _ = await start(net, is_explicit=False)

    async def work(lock: Any) -> None:
        if not server.outcomes and net.time() < 1:  # not in a leader's second term
            lock.set_outcome(True)
            await asyncio.sleep(2)

    if scope == "elect":
        await client.elect("job", "", work, ttl=TTL, at_most=2)
    else:
        lock = await client.lock("job", ttl=TTL, at_most=2).acquire()
        await work(lock)
        with pytest.raises(distlock.LostError):
            await lock.release()
    await asyncio.sleep(0.1)
    assert server.outcomes[0] == pb.Outcome()


@virtual
async def test_deadline_that_passes_after_the_work_is_no_failure(net: Network) -> None:
    server, client, _ = await start(net, is_explicit=False)
    async with client.lock("job", ttl=TTL, at_most=2):
        net.call_soon(suspend, net, 2)  # before the background thread sends the release
    assert server.outcomes == [pb.Outcome()]


@pytest.mark.parametrize("is_noticed", (False, True))
@pytest.mark.parametrize("ending", ("revoke", "close"))
@virtual
async def test_lease_with_a_lost_hold_is_revoked_after_its_releases(net: Network, ending: str, is_noticed: bool) -> None:
    server, client, lease = await start(net, is_explicit=True)
    await lease.lock("lost", at_most=2, lock_delay=DELAY).acquire()
    await lease.lock("healthy", lock_delay=DELAY).acquire()
    await asyncio.sleep(2) if is_noticed else suspend(net, 2)
    server.accepts_releases_at = net.time() + 0.2
    await (lease.revoke() if ending == "revoke" else client.close())
    assert server.ended == ["Release healthy", "Revoke"]


@pytest.mark.parametrize("ending", ("revoke", "close", "deadline"))
@virtual
async def test_revocation_waits_for_a_pending_release(net: Network, ending: str) -> None:
    server, client, lease = await start(net, is_explicit=True)
    await lease.lock("lost", at_most=2, lock_delay=DELAY).acquire()
    pending = await lease.lock("pending", lock_delay=DELAY).acquire()
    await asyncio.sleep(2)
    server.accepts_releases_at = net.time() + (TTL / 2 if ending == "deadline" else 0.2)
    releasing = asyncio.ensure_future(pending.release(DELAY))
    if ending == "deadline":
        await asyncio.sleep(0.1)
        suspend(net, TTL)
        pytest.raises(distlock.LostError, lease.check)
        await asyncio.sleep(TTL)
    else:
        await asyncio.sleep(0)
        await (lease.revoke() if ending == "revoke" else client.close())
    await releasing
    assert server.ended == ["Release pending", "Revoke"]


@pytest.mark.parametrize("ending", ("revoke", "close", "close an implicit lease"))
@virtual
async def test_lease_past_its_deadline_is_not_ended_cleanly(net: Network, ending: str) -> None:
    is_explicit = "implicit" not in ending
    server, client, source = await start(net, is_explicit)
    await source.lock("lost", ttl=TTL, lock_delay=DELAY).acquire()
    suspend(net, TTL)
    await (source.revoke() if ending == "revoke" else client.close())
    await asyncio.sleep(0.1)
    assert server.ended == (["Revoke"] if is_explicit else [])


@pytest.mark.parametrize("is_explicit", (False, True))
@virtual
async def test_hold_that_close_has_kept_can_still_be_lost(net: Network, is_explicit: bool) -> None:
    server, client, source = await start(net, is_explicit)
    with pytest.raises(distlock.LostError, match="maximum hold time"):
        async with source.lock("kept", ttl=TTL, at_most=4, lock_delay=DELAY):
            await asyncio.ensure_future(client.close())
            await asyncio.sleep(DELAY)
    await asyncio.sleep(TTL)
    assert server.ended == (["Revoke"] if is_explicit else [])


@pytest.mark.parametrize("is_explicit", (False, True))
@pytest.mark.parametrize("notice", ("", "check", "remaining", "deposed"))
@virtual
async def test_close_fails_only_a_block_that_it_has_stopped(net: Network, notice: str, is_explicit: bool) -> None:
    server, client, source = await start(net, is_explicit)
    with pytest.raises(distlock.ReleasedError) if notice else contextlib.nullcontext():
        async with source if is_explicit else contextlib.AsyncExitStack(), source.lock("kept", ttl=TTL) as lock:
            await asyncio.ensure_future(client.close())
            assert not server.ended
            if notice == "check":
                pytest.raises(distlock.ReleasedError, lock.check)
            elif notice:
                assert getattr(lock, notice) == (notice == "deposed")
    await asyncio.sleep(TTL)
    assert server.ended[0] == "Release kept" and server.outcomes[0].succeeded == (not notice)


CAUSES = ("expired", "recalled", "overdue", "force_released", "revoked", "unspecified")


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize("ending", ("release", "block", "hand_over", "frozen"))
@virtual
async def test_late_release_succeeds_if_only_time_ran_out(net: Network, ending: str, cause: str) -> None:
    server, client, _ = await start(net, is_explicit=False)
    server.cause, server.accepts_releases_at = pb.EndCause.Value(f"END_CAUSE_{cause.upper()}"), 1 if ending == "frozen" else TTL
    succeeds = cause in CAUSES[:3] and ending in ("release", "block")
    with contextlib.nullcontext() if succeeds else pytest.raises(distlock.LostError):
        async with client.lock("late", ttl=TTL) as lock:
            if ending != "block":
                await (lock.hand_over(7) if ending == "hand_over" else lock.release())


@virtual
async def test_release_is_judged_when_it_is_called(net: Network) -> None:
    """The background thread gets its turn only after the deadline."""
    server, client, _ = await start(net, is_explicit=False)
    async with client.lock("a", ttl=TTL, lock_delay=DELAY):
        net.call_soon(suspend, net, TTL)
    assert server.ended == ["Release a"]


@pytest.mark.parametrize("has_callback", (False, True))
@pytest.mark.parametrize("scope", ("block", "elect", "lease"))
@virtual
async def test_unanswered_release_is_a_warning(net: Network, scope: str, has_callback: bool, warnings: list[Any]) -> None:
    server, client, lease = await start(net, is_explicit=scope == "lease", timeout=1, on_warning=warnings.append if has_callback else None)

    async def work(_: object) -> None:
        server.leader, server.accepts_releases_at = "", 2.5

    if scope == "elect":
        await client.elect("job", "", work, ttl=TTL)
    else:
        async with lease if scope == "lease" else client.lock("job", ttl=TTL):
            await work(await lease.lock("job").acquire() if scope == "lease" else None)
    server.leader = None
    await asyncio.sleep(TTL)
    [warning] = warnings
    assert isinstance(warning, distlock.UnansweredRelease) and warning.names == ["job"] if has_callback else "'job'" in warning
    assert server.ended[-1] == ("Abandon" if scope == "lease" else "Release job")


@virtual
async def test_grace_period_is_no_busy_lock(net: Network) -> None:
    net.servers[A].respond = lambda link, id, *_: link.fail(id, 9, "GRACE_PERIOD", {})  # type: ignore[method-assign]
    with pytest.raises(distlock.GracePeriodError) as raised:
        await connect(A).lock("a", wait=1).acquire()
    assert not isinstance(raised.value, (distlock.NotAcquiredError, distlock.UnavailableError))


@virtual
async def test_one_task_releases_several_holds_of_a_lease(net: Network) -> None:
    """A worker's task does that when its list changes."""
    _, client, lease = await start(net, is_explicit=True)

    async def release_twice() -> None:
        for _ in range(2):
            client._core.cleanup.delay_close(lease._state)

    await asyncio.ensure_future(release_twice())
    await lease.revoke()
    assert not client._core.cleanup._by_lease

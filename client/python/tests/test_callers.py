"""Tests that the client leaves its caller's exceptions, cancellations and arguments as they are."""

import asyncio
from typing import Any, Iterator

import pytest
from network import Network
from test_endpoints import A, connect, net, virtual  # noqa: F401

import distlock
from distlock import thread, worker

PATIENCE = 20


@pytest.fixture
def client(distlock_server: str) -> Iterator[distlock.Client]:
    with distlock.Client(distlock_server) as client:
        yield client


def test_failed_revoke_is_raised_only_if_the_block_succeeded(client: distlock.Client) -> None:
    first, second = client.lease(), client.lease()
    client.close()
    with pytest.raises(SystemExit), first:
        raise SystemExit
    with pytest.raises(distlock.ClosedError), second:
        pass


@virtual
async def test_asyncio_lease_keeps_its_cancellation_in_an_outage(net: Network) -> None:
    client = connect(A, timeout=1)
    first, second = await client.lease(), await client.lease()
    net.servers[A].kill()
    with pytest.raises(asyncio.CancelledError):
        async with first:
            raise asyncio.CancelledError
    with pytest.raises(distlock.UnavailableError):
        async with second:
            pass


@pytest.mark.parametrize("is_async", (False, True))
def test_divide_keeps_the_callers_exception(is_async: bool, client: distlock.Client, distlock_server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A signal handler may close the client, which fails the worker, and then exit."""

    class Exit(BaseException):
        pass

    def items() -> Any:
        if next(lists, None) is None:
            raise Exit
        return []

    async def divide() -> None:
        async with distlock.AsyncClient(distlock_server) as client:
            await client.divide("exits", items, lambda *_: asyncio.sleep(0), refresh=0.001)

    leave, lists = worker.Worker.leave, iter([[]])

    async def leave_and_fail(self: worker.Worker) -> None:
        await leave(self)
        raise distlock.ClosedError("the client is closed")

    monkeypatch.setattr(worker.Worker, "leave", leave_and_fail)
    with pytest.raises(Exit):
        asyncio.run(divide()) if is_async else client.divide("exits", items, print, refresh=0.001)


def test_signal_handlers_error_is_not_taken_for_a_refusal(client: distlock.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """The handler raises an error of this package, as an outer lock's check does, just as the grant arrives."""
    wait = thread._mailbox.post_and_wait

    def interrupted(*arguments: Any) -> None:
        monkeypatch.undo()
        wait(*arguments)
        raise distlock.LostError("the outer lock", "expired")

    monkeypatch.setattr(thread._mailbox, "post_and_wait", interrupted)
    pytest.raises(distlock.LostError, client.lock("interrupted").acquire)
    client.lock("interrupted", wait=PATIENCE).acquire()

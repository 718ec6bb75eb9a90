"""Tests in virtual time that a guard does not commit after a known loss. The PostgreSQL tests cover the other guards."""

import asyncio
import contextlib
import sqlite3
from collections.abc import Iterator
from typing import Any

import pytest
from network import Link, Network
from test_cancellation import LONG, lose_now
from test_endpoints import TTL, A, connect, net as net, virtual
from test_hold_end import EndingServer, suspend

import distlock
from distlock.leases import Recall
from distlock.proto import v1_pb2 as pb

guard = distlock.SqliteGuard()


class FloorServer(EndingServer):
    """Grants locks with a floor, which guards need."""

    def respond(self, link: Link, id: int, method: str, request: bytes) -> None:
        if method != "Acquire":
            super().respond(link, id, method, request)
            return
        hold = pb.Hold(token=7, lease_id=1, locks=[pb.HeldLock(name="account", floor=7)])
        link.succeed(id, pb.AcquireResponse(hold=hold).SerializeToString())


@pytest.fixture
def database(net: Network) -> Iterator[sqlite3.Connection]:
    FloorServer(net)
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(f"{guard.schema}; CREATE TABLE transfers (amount INTEGER)")
        yield connection


@contextlib.contextmanager
def transfer(database: sqlite3.Connection, lock: Any, way: str = "write") -> Iterator[None]:
    """Inserts a row, and commits after the block."""
    if way == "write":
        with guard.write(database, lock, "account") as cursor:
            cursor.execute("INSERT INTO transfers VALUES (50)")
            yield
        return
    with database:
        cursor = database.execute("BEGIN IMMEDIATE")
        admission = guard.admit(cursor, lock, "account")
        cursor.execute("INSERT INTO transfers VALUES (50)")
        yield
        admission.confirm()


def is_stored(database: sqlite3.Connection) -> bool:
    return bool(database.execute("SELECT * FROM transfers").fetchall())


@pytest.mark.parametrize("way", ("write", "admit"))
@pytest.mark.parametrize("is_noticed", (False, True))
@virtual
async def test_known_loss_prevents_the_commit(net: Network, database: sqlite3.Connection, way: str, is_noticed: bool) -> None:
    lock = await connect(A).lock("account", ttl=TTL).acquire()
    with pytest.raises(distlock.LostError), transfer(database, lock, way):
        lose_now(lock) if is_noticed else suspend(net, TTL)
    assert not is_stored(database)


@pytest.mark.parametrize("way", ("write", "admit"))
@pytest.mark.parametrize("event", ("release", "handover", "recall", "close"))
@virtual
async def test_other_events_neither_prevent_the_commit_nor_fail_the_block(net: Network, database: sqlite3.Connection, way: str, event: str) -> None:
    client = connect(A)
    async with client.lock("account", ttl=TTL) as lock:
        with transfer(database, lock, way):
            if event == "release":
                await lock.release()
            elif event == "handover":
                await lock.hand_over(2)
            elif event == "recall":
                lock._state.recall = Recall("operator", "deploy", 0)
            else:
                await asyncio.ensure_future(client.close())
    assert is_stored(database)


@virtual
async def test_pass_knows_of_no_loss(net: Network, database: sqlite3.Connection) -> None:
    lock = await connect(A).lock("account", ttl=TTL).acquire()
    with transfer(database, lock.pass_for("account")):
        lose_now(lock)
    assert is_stored(database)


@virtual
async def test_cleanup_after_a_refused_commit_is_not_canceled(net: Network, database: sqlite3.Connection) -> None:
    with pytest.raises(distlock.LostError):
        async with connect(A).lock("account", ttl=TTL) as lock:
            try:
                with transfer(database, lock):
                    lose_now(lock)
            finally:
                await asyncio.sleep(LONG)
    assert net.time() > LONG

"""Tests AsyncPostgresGuard.

'make python-integration' runs it with the variables that postgres_fixtures.py describes.
"""

import asyncio
import contextlib
import gc
import itertools
import subprocess
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import asyncpg
import psycopg
import pytest
from postgres_fixtures import DSN, Database, Pass, database, lose  # noqa: F401

import distlock

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning", "error::pytest.PytestUnraisableExceptionWarning")


class Case:
    """A database, its guard, and connections of one driver."""

    def __init__(self, database: Database, driver: str) -> None:
        self.database, self.driver = database, driver
        self.guard = distlock.AsyncPostgresGuard(database.floors)
        self.cleanup = contextlib.AsyncExitStack()

    async def connect(self) -> Any:
        """Connects without prepared statements, which the pooler would lose."""
        connection: Any
        if self.driver == "asyncpg pool":
            pool = await self.cleanup.enter_async_context(asyncpg.create_pool(DSN, min_size=1, max_size=1, statement_cache_size=0))
            return await self.cleanup.enter_async_context(pool.acquire())
        if self.driver == "asyncpg":
            connection = await asyncpg.connect(DSN, statement_cache_size=0)
        else:
            autocommit = self.driver == "psycopg autocommit"
            connection = await psycopg.AsyncConnection.connect(DSN, autocommit=autocommit, prepare_threshold=None, row_factory=psycopg.rows.dict_row)
        self.cleanup.push_async_callback(connection.close)
        return connection

    async def write(self, connection: Any, token: int, resource: str = "job") -> None:
        async with self.guard.write(connection, Pass(token), resource) as guarded:
            await guarded.execute(self.database.insert(token))

    async def until_blocked(self) -> None:
        while not self.database.execute("SELECT 1 FROM pg_locks WHERE NOT granted"):
            await asyncio.sleep(0.01)


def each_driver(test: Callable[[Case], Awaitable[None]]) -> Any:
    def run(database: Database, driver: str) -> None:
        async def main() -> None:
            case = Case(database, driver)
            async with case.cleanup:
                await test(case)

        asyncio.run(main())

    return pytest.mark.parametrize("driver", ["asyncpg", "asyncpg pool", "psycopg", "psycopg autocommit"])(run)


def is_closed(connection: Any) -> bool:
    try:
        return bool(connection.closed if isinstance(connection, psycopg.AsyncConnection) else connection.is_closed())
    except asyncpg.InterfaceError:  # a pool takes a closed connection back
        return True


@each_driver
async def test_write(case: Case) -> None:
    connection = await case.connect()
    await case.guard.check(connection)
    await case.write(connection, 7)
    await case.guard.raise_floor(connection, Pass(9), "job")
    with pytest.raises(distlock.StaleError):
        await case.write(connection, 8)
    with pytest.raises(distlock.InvalidError, match="requires a pass"):
        await case.write(connection, 9, "other")
    with pytest.raises(KeyError):
        async with case.guard.write(connection, Pass(10), "job"):
            await connection.execute(case.database.insert(10))
            raise KeyError
    with pytest.raises(distlock.DistlockError, match="transaction ended"):
        async with case.guard.write(connection, Pass(9), "job"):
            await connection.execute("ROLLBACK")
    await connection.execute("SELECT 1")  # psycopg begins a transaction, unless it is in autocommit mode
    async with case.guard.write(connection, Pass(9), "job"), connection.transaction():
        await connection.execute(case.database.insert(9))
    assert case.database.tokens() == [7, 9]


@each_driver
async def test_without_the_functions(case: Case) -> None:
    connection = await case.connect()
    await case.write(connection, 7)
    case.database.execute("DROP FUNCTION {schema}.distlock_guard; SELECT {schema}.distlock_unprotect('{schema}.writes')")
    await case.write(connection, 8)
    await case.guard.check(connection)
    with pytest.raises(distlock.StaleError):
        await case.write(connection, 6)
    assert case.database.tokens() == [7, 8]


@each_driver
async def test_caller_managed_transaction(case: Case) -> None:
    connection = await case.connect()
    async with connection.transaction():
        admission = await case.guard.admit(connection, Pass(7), "job")
        await connection.execute(case.database.insert(7))
        with pytest.raises(distlock.InvalidError, match="call admit"):
            await case.write(connection, 8)
        await admission.confirm()
    if case.driver != "psycopg":
        with pytest.raises(distlock.InvalidError, match="no transaction"):
            await case.guard.admit(connection, Pass(7), "job")
    assert case.database.tokens() == [7]


@each_driver
async def test_successor_ends_frozen_holder(case: Case) -> None:
    frozen = await case.connect()
    with pytest.raises((psycopg.Error, asyncpg.InterfaceError, asyncpg.InternalClientError, asyncpg.PostgresError)):
        async with case.guard.write(frozen, Pass(7), "job"):
            await frozen.execute(case.database.insert(7))
            await case.write(await case.connect(), 8)
    assert case.database.tokens() == [8]


def test_serialization_failure_is_retried(database: Database) -> None:
    async def main() -> None:
        case = Case(database, "psycopg")
        async with case.cleanup:
            first, second = await case.connect(), await case.connect()
            await second.set_isolation_level(psycopg.IsolationLevel.SERIALIZABLE)
            async with case.guard.write(first, Pass(7), "job"):
                waiter = asyncio.create_task(case.write(second, 7))
                await case.until_blocked()
            await waiter

    asyncio.run(main())
    assert database.tokens() == [7]


@each_driver
async def test_cancel_while_waiting_for_another_writer(case: Case) -> None:
    first, second = await case.connect(), await case.connect()
    async with case.guard.write(first, Pass(7), "job"):
        waiter = asyncio.create_task(case.write(second, 7))
        await case.until_blocked()
        waiter.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiter
    await case.write(second, 8)
    assert case.database.tokens() == [8]


class Canceling:
    """Runs a coroutine, and cancels the task each time that it suspends at one of the given counts."""

    def __init__(self, coroutine: Coroutine[Any, Any, None], counts: list[int]) -> None:
        self.coroutine, self.counts = coroutine, counts

    def __await__(self) -> Any:
        task, error = asyncio.current_task(), None
        assert task
        for count in itertools.count():
            try:
                future = self.coroutine.throw(error) if error else self.coroutine.send(None)
            except StopIteration:
                return
            if count in self.counts:
                task.cancel()
            try:
                error = yield future
            except BaseException as e:
                error = e


@each_driver
async def test_cancel_at_every_await(case: Case) -> None:
    """No transaction stays open, even if a second cancellation interrupts the rollback."""
    for twice in (False, True):
        for count in range(12):
            token, connection = 100 * (1 + twice) + 2 * count, await case.connect()
            finished = []

            async def write() -> None:
                async with case.guard.write(connection, Pass(token), "job"):
                    await connection.execute(case.database.insert(token))
                    finished.append(True)

            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.ensure_future(Canceling(write(), [count, count + twice]))
            await case.write(await case.connect() if is_closed(connection) else connection, token + 1)
            tokens = case.database.tokens()
            assert token + 1 in tokens
            assert finished or token not in tokens
            await case.cleanup.aclose()


@each_driver
async def test_lost_lock_cancels_the_write(case: Case) -> None:
    connection = await case.connect()
    async with distlock.AsyncClient.from_env() as client:
        with pytest.raises(distlock.LostError):
            async with client.lock("job", ttl=3).cancelling() as lock, case.guard.write(connection, lock, "job"):
                await connection.execute(case.database.insert(1))
                await client.force_release("job")
                await connection.execute("SELECT pg_sleep(600)")
    await case.write(connection, lock.token + 1)
    assert case.database.tokens() == [lock.token + 1]


@each_driver
async def test_known_loss_prevents_the_commit(case: Case) -> None:
    connection = await case.connect()
    async with distlock.AsyncClient.from_env() as client:
        lock = await client.lock("job").acquire()
        with pytest.raises(distlock.LostError):
            async with case.guard.write(connection, lock, "job"):
                await connection.execute(case.database.insert(1))
                lose(lock)
    await case.write(connection, lock.token + 1)
    assert case.database.tokens() == [lock.token + 1]


@each_driver
async def test_confirm_raises_after_a_known_loss(case: Case) -> None:
    connection = await case.connect()
    async with distlock.AsyncClient.from_env() as client:
        lock = await client.lock("job").acquire()
        async with connection.transaction():
            admission = await case.guard.admit(connection, lock, "job")
            await admission.confirm()
            lose(lock)
            with pytest.raises(distlock.LostError):
                await admission.confirm()


@each_driver
async def test_release_does_not_prevent_the_commit(case: Case) -> None:
    connection = await case.connect()
    async with distlock.AsyncClient.from_env() as client:
        lock = await client.lock("job").acquire()
        async with case.guard.write(connection, lock, "job"):
            await connection.execute(case.database.insert(1))
            await lock.release()
    assert case.database.tokens() == [1]


@each_driver
async def test_wrong_kind_of_connection(case: Case) -> None:
    connection, guard = await case.connect(), case.database.guard
    uses: list[Callable[[], object]] = [
        lambda: guard.check(connection),
        lambda: guard.raise_floor(connection, Pass(7), "job"),
        lambda: guard.admit(connection.cursor() if "psycopg" in case.driver else connection, Pass(7), "job"),
        lambda: distlock.PostgresColumn("t", "id").raise_floor(connection, Pass(7), "job", 1),
    ]
    for use in uses:
        with pytest.raises(distlock.InvalidError, match="use AsyncPostgresGuard"):
            use()
    with pytest.raises(distlock.InvalidError, match="use PostgresGuard"):
        await case.write(case.database.observer, 7)
    async with asyncpg.create_pool(DSN, min_size=0) as pool:
        with pytest.raises(distlock.InvalidError, match="not a pool"):
            await case.write(pool, 7)


def test_no_driver_is_imported() -> None:
    subprocess.run([sys.executable, "-c", "import sys, distlock; assert not {'asyncpg', 'psycopg'} & set(sys.modules)"], check=True)


@each_driver
async def test_overlapping_write_is_refused(case: Case) -> None:
    connection = await case.connect()
    for token in 7, 8:
        other = distlock.AsyncPostgresGuard(case.database.floors)
        calls = case.write(connection, token), case.write(connection, 9), other.raise_floor(connection, Pass(9), "job")
        first, *refused = await asyncio.gather(*calls, return_exceptions=True)
        assert first is None
        assert [getattr(error, "reason", error) for error in refused] == ["CONNECTION_IN_USE"] * 2
        await connection.execute("SELECT 1")  # psycopg begins a transaction, unless it is in autocommit mode
    assert case.database.tokens() == [7, 8]


@each_driver
async def test_child_task_joins_a_write(case: Case) -> None:
    connection = await case.connect()
    async with case.guard.write(connection, Pass(7), "other"):
        admission = await asyncio.create_task(case.guard.admit(connection, Pass(7), "job"))
        await case.guard.check(connection)
        await connection.execute(case.database.insert(7))
        await admission.confirm()
    assert case.database.tokens() == [7]


@each_driver
async def test_collected_write_keeps_the_connection_until_its_rollback(case: Case) -> None:
    connection = await case.connect()
    await connection.execute("SELECT 1")
    cycle: list[Any] = [case.guard.write(connection, Pass(7), "job")]
    cycle.append(cycle)
    await cycle[0].__aenter__()
    await connection.execute(case.database.insert(7))
    del cycle
    gc.collect()
    with pytest.raises(distlock.InvalidError, match="in use"):
        await case.write(connection, 8)
    await asyncio.sleep(0)  # starts the tasks that close the generators
    await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
    await case.write(connection, 9)
    assert case.database.tokens() == [9]


@each_driver
async def test_callers_transaction_is_left_to_the_caller(case: Case) -> None:
    connection = await case.connect()
    await case.write(connection, 7)
    for end in "ROLLBACK", "COMMIT":
        await connection.execute("BEGIN")
        await case.guard.admit(connection, Pass(7), "job")
        await connection.execute(case.database.insert(1))
        for token in 6, 8:
            with pytest.raises(distlock.InvalidError, match="write to job: .* call admit"):
                await case.write(connection, token)
        await connection.execute(end)
    assert case.database.tokens() == [1, 7]


@each_driver
async def test_psycopgs_own_transaction_is_ended(case: Case) -> None:
    """Only psycopg begins a transaction by itself. The caller's own is refused with asyncpg, whatever it has done."""
    case.database.execute("CREATE SEQUENCE {schema}.numbers")
    connection = await case.connect()
    await connection.execute("BEGIN")
    with pytest.raises(Exception, match="division"):
        await connection.execute("SELECT 1 / 0")
    if case.driver.startswith("asyncpg"):
        with pytest.raises(distlock.InvalidError, match="call admit"):
            await case.write(connection, 7)
        await connection.execute("ROLLBACK")
        return
    with pytest.raises(psycopg.errors.InFailedSqlTransaction):
        await case.write(connection, 7)
    await connection.execute(f"SELECT nextval('{case.database.schema}.numbers')")
    await case.write(connection, 8)
    assert case.database.tokens() == [8]

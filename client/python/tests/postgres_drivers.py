"""Tests that the SQL guards either work or fail before the caller's first statement.

'make python-integration' runs it with the variables that postgres_fixtures.py describes.
"""

import asyncio
import contextlib
import pathlib
import sqlite3
import types
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import aiosqlite
import django
import psycopg
import pytest
import sqlalchemy
from django.conf import settings
from django.db import connections, transaction
from postgres_fixtures import DSN, Database, Pass, database, lose  # noqa: F401

import distlock

URL = urllib.parse.urlsplit(DSN)
settings.configure(DATABASES={
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": URL.path[1:], "HOST": URL.hostname, "PORT": URL.port, "USER": URL.username},
    "sqlite": {"ENGINE": "django.db.backends.sqlite3"},
})  # fmt: skip
django.setup()

drivers = pytest.mark.parametrize("driver", ["psycopg2", "psycopg", "pg8000"])
pytestmark = pytest.mark.filterwarnings("error:DB-API extension")


@pytest.fixture(autouse=True)
def new_django_connections() -> Iterator[None]:
    yield
    for alias in connections:
        connections[alias].close()
        del connections[alias]


@pytest.fixture(params=["functions", "table only"])
def unprotected(request: pytest.FixtureRequest, database: Database) -> Database:
    """Returns a database in which nothing but the guard stops a write."""
    database.execute("SELECT {schema}.distlock_unprotect('{schema}.writes')")
    if request.param == "table only":
        database.execute("DROP FUNCTION {schema}.distlock_guard")
    return database


def engine(driver: str, **options: Any) -> Any:
    arguments = {"prepare_threshold": None} if driver == "psycopg" else {}  # for the pooler
    return sqlalchemy.create_engine(DSN.replace("postgres:", f"postgresql+{driver}:", 1), connect_args=arguments, poolclass=sqlalchemy.NullPool, **options)


def write(guard: Any, connection: Any, statement: str, token: int = 7) -> None:
    with guard.write(connection, Pass(token), "job") as cursor:
        cursor.execute(statement)


def admit(guard: Any, connection: Any, statement: str) -> None:
    cursor = connection.cursor()
    admission = guard.admit(cursor, Pass(7), "job")
    cursor.execute(statement)
    admission.confirm()


@drivers
def test_known_loss_prevents_the_commit(unprotected: Database, driver: str) -> None:
    with distlock.Client.from_env() as client, contextlib.closing(engine(driver).raw_connection()) as connection:
        lock = client.lock("job").acquire()
        with pytest.raises(distlock.LostError), unprotected.guard.write(connection, lock, "job") as cursor:
            cursor.execute(unprotected.insert(1))
            lose(lock)
        connection.commit()
    assert unprotected.tokens() == []


@drivers
def test_confirm_raises_after_a_known_loss(unprotected: Database, driver: str) -> None:
    with distlock.Client.from_env() as client, contextlib.closing(engine(driver).raw_connection()) as connection:
        lock = client.lock("job").acquire()
        admission = unprotected.guard.admit(connection.cursor(), lock, "job")
        admission.confirm()
        lose(lock)
        with pytest.raises(distlock.LostError):
            admission.confirm()


@drivers
def test_release_does_not_prevent_the_commit(unprotected: Database, driver: str) -> None:
    with distlock.Client.from_env() as client, contextlib.closing(engine(driver).raw_connection()) as connection:
        lock = client.lock("job").acquire()
        with unprotected.guard.write(connection, lock, "job") as cursor:
            cursor.execute(unprotected.insert(1))
            lock.release()
    assert unprotected.tokens() == [1]


@drivers
@pytest.mark.parametrize("wrapped", [True, False])
def test_raw_connections(unprotected: Database, driver: str, wrapped: bool) -> None:
    guard = unprotected.guard
    with contextlib.closing(engine(driver, isolation_level="AUTOCOMMIT").raw_connection()) as raw:
        if wrapped:
            raw.autocommit = False  # a common mistake: this does not reach the driver
        for way in write, admit:
            with pytest.raises(distlock.InvalidError):
                way(guard, raw if wrapped else raw.driver_connection, unprotected.insert(1))
    with contextlib.closing(engine(driver).raw_connection()) as raw:
        connection = raw if wrapped else raw.driver_connection
        write(guard, connection, unprotected.insert(2))
        admit(guard, connection, unprotected.insert(3))
        connection.commit()
        with pytest.raises(distlock.StaleError):
            write(guard, connection, unprotected.insert(4), token=6)
    assert unprotected.tokens() == [2, 3]


@pytest.mark.parametrize("driver", ["django", "psycopg2", "psycopg", "pg8000"])
def test_callers_cursor_keeps_its_results(database: Database, driver: str) -> None:
    if driver == "django":
        transaction.set_autocommit(False)
    with contextlib.closing(connections["default"] if driver == "django" else engine(driver).raw_connection()) as connection:
        with contextlib.closing(connection.cursor()) as unguarded:
            unguarded.execute("SELECT 1 WHERE false")
        with database.guard.write(connection, Pass(7), "job") as cursor:
            cursor.execute(f"DELETE FROM {database.table}")
        assert cursor.rowcount == unguarded.rowcount  # 0, or -1 if the driver resets a closed cursor
        cursor = connection.cursor()
        cursor.execute("SELECT 1 UNION ALL SELECT 2")
        database.guard.admit(cursor, Pass(7), "job").confirm()
        assert (cursor.rowcount, [row[0] for row in cursor.fetchall()]) == (2, [1, 2])


def test_cursor_that_hides_its_connection(database: Database) -> None:
    class Cursor:
        def __init__(self) -> None:
            self.inner = raw.cursor()
            self.execute, self.fetchall, self.close = self.inner.execute, self.inner.fetchall, self.inner.close

    with contextlib.closing(engine("psycopg2").raw_connection()) as raw:
        connection = types.SimpleNamespace(cursor=Cursor, commit=raw.commit, rollback=raw.rollback)
        with database.guard.write(connection, Pass(7), "job") as cursor:
            cursor.execute(f"DELETE FROM {database.table}")
        assert cursor.inner.rowcount == 0


def test_client_cursor_prepares_no_statement(database: Database) -> None:
    with psycopg.connect(DSN, prepare_threshold=0) as connection:
        cursor = psycopg.ClientCursor(connection)
        count = "SELECT COUNT(*) FROM pg_prepared_statements"
        before = cursor.execute(count).fetchone()
        database.guard.admit(cursor, Pass(7), "job").confirm()
        assert cursor.execute(count).fetchone() == before


def test_django_cursor_raises_djangos_errors(database: Database) -> None:
    with pytest.raises(django.db.InternalError), transaction.atomic():
        cursor = connections["default"].cursor()
        admission = database.guard.admit(cursor, Pass(7), "job")
        pytest.raises(django.db.DataError, cursor.execute, "SELECT 1 / 0")
        admission.confirm()


def test_psycopg_that_returns_text_as_bytes(unprotected: Database) -> None:
    options: Any = {"client_encoding": "SQL_ASCII", "prepare_threshold": None}

    async def write_asynchronously() -> None:
        async with await psycopg.AsyncConnection.connect(DSN, **options) as connection:
            async with distlock.AsyncPostgresGuard(unprotected.floors).write(connection, Pass(7), "job"):
                await connection.execute(unprotected.insert(2))

    with psycopg.connect(DSN, **options) as connection:
        write(unprotected.guard, connection, unprotected.insert(1))
        with pytest.raises(distlock.DistlockError, match="missing"):
            distlock.PostgresColumn(unprotected.table, "token", "missing").check(connection)
    asyncio.run(write_asynchronously())
    assert unprotected.tokens() == [1, 2]


@pytest.mark.parametrize("way", [write, admit])
def test_django_before_its_first_query(unprotected: Database, way: Callable[..., None]) -> None:
    with pytest.raises(distlock.InvalidError, match="autocommit mode|no transaction"):
        way(unprotected.guard, connections["default"], unprotected.insert(1))
    assert unprotected.tokens() == []


@pytest.mark.parametrize("library", ["django", "psycopg"])
def test_block_that_owns_the_transaction(unprotected: Database, library: str) -> None:
    """The caller catches the guard's errors, so the block commits."""
    connection: Any = connections["default"] if library == "django" else psycopg.connect(DSN, prepare_threshold=None)
    with contextlib.closing(connection), transaction.atomic() if library == "django" else connection.transaction():
        admit(unprotected.guard, connection, unprotected.insert(1))
        with pytest.raises(distlock.InvalidError, match="call admit"):
            write(unprotected.guard, connection, unprotected.insert(2))
        with pytest.raises(distlock.InvalidError, match="pass a cursor"):
            distlock.PostgresColumn(unprotected.table, "token").raise_floor(connection, Pass(7), "job", 1)
    assert unprotected.execute("SELECT token + fence FROM {schema}.writes") == [1]


def test_django_with_sqlite(tmp_path: pathlib.Path) -> None:
    guard, connection, insert = distlock.SqliteGuard(), connections["sqlite"], "INSERT INTO writes VALUES (1)"
    connection.settings_dict["NAME"] = tmp_path / "bank"
    with contextlib.closing(sqlite3.connect(tmp_path / "bank")) as observer:
        observer.executescript(guard.schema + "; CREATE TABLE writes (token INTEGER)")
        for way in write, admit:
            with pytest.raises(distlock.InvalidError):
                way(guard, connection, insert)
        with transaction.atomic("sqlite"):
            with pytest.raises(distlock.InvalidError, match="call admit"):
                write(guard, connection, insert)
            admit(guard, connection, insert)
        with contextlib.closing(sqlalchemy.create_engine(f"sqlite:///{tmp_path}/bank").raw_connection()) as raw:
            write(guard, raw, insert)
        assert observer.execute("SELECT COUNT(*) FROM writes").fetchone() == (2,)


def test_sqlite_rejects_an_asynchronous_connection() -> None:
    async def main() -> None:
        async with aiosqlite.connect(":memory:") as connection:
            with pytest.raises(distlock.InvalidError, match="use a sqlite3 connection"):
                write(distlock.SqliteGuard(), connection, "SELECT 1")

    asyncio.run(main())


@pytest.mark.parametrize("library", ["django", "psycopg2", "psycopg", "pg8000"])
def test_error_from_an_orm(database: Database, library: str) -> None:
    def failure(statement: str) -> Any:
        with pytest.raises(Exception) as failed:
            if library == "django":
                connections["default"].cursor().execute(statement)
            else:
                with engine(library).begin() as connection:
                    connection.exec_driver_sql(statement)
        return distlock.error_from(failed.value)

    name = 'é "job"'
    database.execute(f"SELECT {database.schema}.distlock_admit('{name}', 7, 7)")
    stale = failure(f"SELECT {database.schema}.distlock_admit('{name}', 6, 6)")
    assert (type(stale), stale.resource, stale.token, stale.stored) == (distlock.StaleError, name, 6, 7)
    assert failure(database.insert(1)).reason == "NO_PASS"


@drivers
def test_overlapping_write_is_refused(unprotected: Database, driver: str) -> None:
    guard, column = distlock.PostgresGuard(unprotected.floors), distlock.PostgresColumn(unprotected.table, "token")
    with contextlib.closing(engine(driver).raw_connection()) as wrapper, ThreadPoolExecutor(1) as pool:
        connection = wrapper.driver_connection
        with unprotected.guard.write(wrapper, Pass(7), "job") as cursor:
            cursor.execute(unprotected.insert(1))
            for second in (
                lambda: write(guard, connection, unprotected.insert(9)),
                lambda: guard.raise_floor(connection, Pass(7), "other"),
                lambda: column.raise_floor(connection, Pass(7), "other", 1),
                lambda: guard.check(connection),
            ):
                with pytest.raises(distlock.InvalidError, match="in use by a write to job"):
                    pool.submit(second).result()
            pool.submit(admit, guard, connection, unprotected.insert(2)).result()
            pool.submit(column.raise_floor, cursor, Pass(7), "other", 1).result()
            assert unprotected.tokens() == []
        write(guard, connection, unprotected.insert(3))
    assert unprotected.tokens() == [1, 2, 3]


def test_django_has_a_connection_for_each_thread(database: Database) -> None:
    def second() -> None:
        with contextlib.closing(django.db.connection):
            transaction.set_autocommit(False)
            database.guard.raise_floor(django.db.connection, Pass(7), "other")

    transaction.set_autocommit(False)
    with database.guard.write(django.db.connection, Pass(7), "job"), ThreadPoolExecutor(1) as pool:
        pool.submit(second).result()


def test_column_updates_may_overlap_in_autocommit_mode(unprotected: Database) -> None:
    class Overlapping:
        def pass_for(self, name: str) -> tuple[int, int]:
            column.raise_floor(connection, Pass(8), "other", 2)
            return 7, 7

    column = distlock.PostgresColumn(unprotected.table, "token")
    unprotected.execute("INSERT INTO {schema}.writes VALUES (1), (2)")
    with psycopg.connect(DSN, autocommit=True) as connection:
        column.raise_floor(connection, Overlapping(), "job", 1)
    assert unprotected.execute("SELECT fence FROM {schema}.writes ORDER BY token") == [7, 8]


@pytest.mark.parametrize("driver", ["django", "psycopg2", "psycopg", "pg8000"])
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_callers_transaction_is_left_to_the_caller(unprotected: Database, driver: str, end: str) -> None:
    guard, column = unprotected.guard, distlock.PostgresColumn(unprotected.table, "token")
    if driver == "django":
        transaction.set_autocommit(False)
    with contextlib.closing(connections["default"] if driver == "django" else engine(driver).raw_connection()) as connection:
        connection.cursor().execute("SELECT 1")  # a transaction that has only read is continued
        write(guard, connection, unprotected.insert(1))
        connection.cursor().execute(unprotected.insert(2))
        for token in 6, 7:
            refused = pytest.raises(distlock.InvalidError, write, guard, connection, unprotected.insert(3), token)
            assert refused.match("write to job: .* call admit") and refused.value.reason == "CONNECTION_IN_USE"
            pytest.raises(distlock.InvalidError, guard.raise_floor, connection, Pass(token), "job").match("call admit")
            pytest.raises(distlock.InvalidError, column.raise_floor, connection, Pass(token), "job", 1).match("pass a cursor")
        guard.check(connection)
        getattr(connection, end)()
    assert unprotected.tokens() == ([1, 2] if end == "commit" else [1])


@pytest.mark.parametrize("driver", ["django", "psycopg2", "psycopg", "pg8000"])
def test_failed_transaction_fails_one_call(unprotected: Database, driver: str) -> None:
    guard, column = unprotected.guard, distlock.PostgresColumn(unprotected.table, "token")
    if driver == "django":
        transaction.set_autocommit(False)
    with contextlib.closing(connections["default"] if driver == "django" else engine(driver).raw_connection()) as connection:
        for call in (
            lambda: write(guard, connection, unprotected.insert(1)),
            lambda: guard.raise_floor(connection, Pass(7), "job"),
            lambda: column.raise_floor(connection, Pass(7), "job", 1),
            lambda: column.check(connection),
        ):
            connection.cursor().execute(unprotected.insert(2))
            pytest.raises(Exception, connection.cursor().execute, "SELECT 1 / 0").match("division")
            pytest.raises(Exception, call).match("aborted")
            call()
    assert unprotected.tokens() == [1]


@drivers
@pytest.mark.parametrize("level", ["READ COMMITTED", "SERIALIZABLE"])
def test_nextval_is_not_a_write(unprotected: Database, driver: str, level: str) -> None:
    unprotected.execute("CREATE SEQUENCE {schema}.numbers")
    with contextlib.closing(engine(driver, isolation_level=level).raw_connection()) as connection:
        for number in 1, 2:  # the first call takes a transaction ID
            connection.cursor().execute(f"SELECT nextval('{unprotected.schema}.numbers'), (SELECT COUNT(*) FROM {unprotected.table})")
            write(unprotected.guard, connection, unprotected.insert(number))
    assert unprotected.tokens() == [1, 2]


@pytest.mark.parametrize("statement", [
    "SELECT nextval('{schema}.numbers'); DELETE FROM {schema}.writes",
    "SELECT nextval('{schema}.numbers'); SELECT FROM {schema}.writes FOR KEY SHARE",
    "SELECT nextval('{schema}.numbers'); DROP TABLE {schema}.writes",
    "SELECT nextval('{schema}.numbers'); DROP FUNCTION {schema}.distlock_unprotect",
    "ALTER SEQUENCE {schema}.numbers RESTART",
    "SELECT lo_create(0)",
])  # fmt: skip
def test_sequence_hides_no_write(unprotected: Database, statement: str) -> None:
    unprotected.execute("CREATE SEQUENCE {schema}.numbers; " + unprotected.insert(1))
    with contextlib.closing(engine("psycopg2").raw_connection()) as connection:
        connection.cursor().execute(statement.format(schema=unprotected.schema))
        pytest.raises(distlock.InvalidError, unprotected.guard.raise_floor, connection, Pass(7), "job").match("call admit")


def test_raw_cursors(unprotected: Database) -> None:
    guard, column, insert = unprotected.guard, distlock.PostgresColumn(unprotected.table, "token"), f"INSERT INTO {unprotected.table} VALUES ($1)"

    async def write_asynchronously() -> None:
        async with await psycopg.AsyncConnection.connect(DSN, prepare_threshold=None, cursor_factory=psycopg.AsyncRawCursor) as connection:
            async_guard = distlock.AsyncPostgresGuard(unprotected.floors)
            await async_guard.check(connection)
            async with async_guard.write(connection, Pass(7), "job"):
                await connection.execute(insert, [2])

    with psycopg.connect(DSN, prepare_threshold=None, cursor_factory=psycopg.RawCursor) as connection:
        guard.check(connection)
        with guard.write(connection, Pass(7), "job") as cursor:
            cursor.execute(insert, [1])
        column.update(connection, Pass(7), "job", 1, "token = %s", 3)
        for cursor in psycopg.Cursor(connection), connection.cursor():
            guard.admit(cursor, Pass(7), "job").confirm()
    asyncio.run(write_asynchronously())
    assert unprotected.tokens() == [2, 3]

"""Fixtures for the PostgreSQL tests.

POSTGRES_DSN names a database, and POSTGRES_FUNCTIONS is the output of 'distlock fence sql' for the
table the_schema.floors. DISTLOCK_ENDPOINTS names a distlock server.
"""

import os
import secrets
from collections.abc import Iterator
from typing import Any, NamedTuple

import psycopg2
import pytest

import distlock

DSN = os.environ["POSTGRES_DSN"]


class Pass(NamedTuple):
    """Presents an arbitrary token, like a holder that was paused after checking its lock."""

    token: int

    def pass_for(self, name: str) -> tuple[int, int]:
        return self.token, self.token


def lose(lock: Any) -> None:
    """Breaks a lock, and lets its client find out at once."""
    with distlock.Client.from_env() as other:
        other.force_release(lock.name)
    lock._state.settle(0, distlock.LostError(lock.name, "force-released"))


class Database:
    """A new schema with the functions, and a table that the lock "job" protects."""

    def __init__(self) -> None:
        self.schema = f'"Test.{secrets.token_hex(4)}"'
        self.table, self.floors = self.schema + ".writes", self.schema + ".floors"
        self.guard = distlock.PostgresGuard(self.floors)
        self.observer = psycopg2.connect(DSN)
        self.observer.autocommit = True
        self.execute(os.environ["POSTGRES_FUNCTIONS"].replace("the_schema", "{schema}"))
        self.execute("CREATE TABLE {schema}.writes (token bigint PRIMARY KEY, fence bigint NOT NULL DEFAULT 0)")
        self.execute("SELECT {schema}.distlock_protect('{schema}.writes', 'job')")

    def execute(self, statement: str) -> list[Any]:
        """Runs a statement in another session, and returns its first column."""
        with self.observer.cursor() as cursor:
            cursor.execute(statement.replace("{schema}", self.schema))
            return [row[0] for row in cursor] if cursor.description else []

    def insert(self, token: int) -> str:
        return f"INSERT INTO {self.table} VALUES ({token})"

    def tokens(self) -> list[int]:
        """Returns the committed writes."""
        return self.execute("SELECT token FROM {schema}.writes ORDER BY 1")


@pytest.fixture
def database() -> Iterator[Database]:
    database = Database()
    yield database
    database.observer.close()

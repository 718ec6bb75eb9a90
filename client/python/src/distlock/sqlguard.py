"""Guards for data in PostgreSQL.

They share their statements and floors with the Go package sqlfence, whose documentation describes
the guarantees.
"""

import contextlib
import hashlib
import pathlib
import re
import secrets
import sys
from typing import Any, Callable, Iterator, List, NamedTuple, Sequence, Tuple, TypeVar

from .errors import DistlockError, InvalidError
from .guard import Holder, stale, valid_pass

NAME = r'(?:[A-Za-z_][A-Za-z0-9_]*|"(?:[^"%\0]|"")+")'  # drivers treat % inconsistently
_ATTEMPTS = 100  # in each round, one of the conflicting transactions succeeds
_HERE = pathlib.Path(__file__).parent
_STATEMENTS = {path.stem: path.read_text().strip() for path in _HERE.glob("postgresql_*.sql")}
_SETS_COLUMN = (_HERE / "sets_column.regexp").read_text().strip()

T = TypeVar("T")


class ResourcePass(NamedTuple):
    """A pass and the resource that it is presented to."""

    id: bytes  # the resource's key in the guard table
    name: str
    token: int
    floor: int


class PostgresGuard:
    """Guards a transaction's writes by checking and raising one row per resource in that
    transaction.

    It works with psycopg, psycopg2, pg8000 and any other DB-API driver whose placeholder is %s. All
    programs that write to a resource must use the same guard table, in the database that they write
    to. table uses SQL syntax, and its schema defaults to public. The schema attribute is the
    statement that creates the table, for use in your migrations.
    """

    def __init__(self, table: str = "distlock_fence") -> None:
        table = valid_name(table, f"(?:{NAME}\\.)?{NAME}")
        if re.fullmatch(NAME, table):
            table = "public." + table
        self._table = table
        self.schema = _statement("schema", table=table)
        self._admit = _statement("admit", table=table)

    def check(self, connection: Any) -> None:
        """Raises DistlockError with one line for each problem in the table, or setting that could
        lose floors.

        Call it at startup, because it rolls back the connection's transaction.
        """
        _check(connection, self._table, "id", "floor", True)

    @contextlib.contextmanager
    def write(self, connection: Any, lock: Holder, *resources: str) -> Iterator[Any]:
        """Yields a cursor for a guarded transaction, and commits when the with block exits.

        No newer holder can have written before the commit. resources must be among the lock's
        names. Before the block runs, this raises StaleError if a resource has seen a newer token,
        and the same errors as lock.check. Any error rolls the transaction back. If the commit
        itself fails, the outcome of the write is unknown.

        Serialization failures and deadlocks (SQLSTATE 40001 and 40P01) before the block runs are
        retried, unless the connection was already in a transaction.
        """
        if getattr(connection, "autocommit", False):
            raise InvalidError("the connection is in autocommit mode; set autocommit to False")
        cursor = connection.cursor()
        try:
            admission = _retry(connection, lambda: self.admit(cursor, lock, *resources))
            with rollback_on_error(connection):
                valid_pass(lock, resources[0])  # the lock may have been lost while waiting for other writers
                yield cursor
                admission.confirm()
                connection.commit()
        finally:
            cursor.close()

    def raise_floor(self, connection: Any, lock: Holder, *resources: str) -> None:
        """Fences out stale holders without writing. Call it before reading data that you will write
        back.
        """

        def empty() -> None:
            with self.write(connection, lock, *resources):
                pass

        _retry(connection, empty)

    def admit(self, cursor: Any, lock: Holder, *resources: str) -> "Admission":
        """Checks the pass as write does, inside a transaction that you manage.

        Call it before the transaction reads anything, and call confirm on the result just before
        you commit. Roll back after any error.
        """
        passes = sorted_passes(lock, resources)
        number = secrets.token_hex(8)
        ids, names, floors = (" ".join(texts) for texts in zip(*((_hex(id), _hex(name.encode()), str(floor)) for id, name, _, floor in passes)))
        stored = [int(floor) for floor in (_rows(cursor, self._admit, ids, names, floors, number)[0][0] or "").split()]
        if len(stored) != len(passes):
            raise DistlockError(f"only {len(stored)} of {len(passes)} floors were stored; remove any trigger or rule from the guard table")
        check_floors(passes, stored)
        return Admission(cursor, number)


class Admission:
    """The result of admit, which is valid for one transaction."""

    def __init__(self, cursor: Any, number: str) -> None:
        self._cursor = cursor
        self._number = number

    def confirm(self) -> None:
        """Raises DistlockError if the transaction was committed or rolled back after admit."""
        if not _rows(self._cursor, _statement("confirm"), self._number)[0][0]:
            raise admission_lost()


def admission_lost() -> DistlockError:
    return DistlockError("the transaction ended after its pass was admitted, so later statements were not guarded", "ADMISSION_LOST")


class PostgresColumn:
    """Guards a table's rows with a column that stores the floor: BIGINT NOT NULL DEFAULT 0.

    One UPDATE checks the token, raises the floor and writes, whereas PostgresGuard needs a
    transaction. Any code may insert a row with a floor of 0, but only update may change a row.
    table, key and floor use SQL syntax. key is the unique column that identifies a row.
    """

    def __init__(self, table: str, key: str, floor: str = "fence") -> None:
        self._table = valid_name(table, f"(?:{NAME}\\.)?{NAME}")
        self._names = {"table": self._table, "key": valid_name(key, NAME), "floor": valid_name(floor, NAME)}

    def check(self, connection: Any) -> None:
        """Checks the column and its table, like PostgresGuard.check."""
        _check(connection, self._table, _catalog_name(self._names["key"]), _catalog_name(self._names["floor"]), False)

    def update(self, where: Any, lock: Holder, resource: str, key: object, set: str, *args: object) -> None:
        """Updates the row with the given key, unless the lock's token is stale.

        set is the SQL after SET, with %s for each of args. It must not change the floor or the key.
        resource is one of the lock's names. If where is a connection, update commits. If it is a
        cursor, you manage the transaction, and must roll back after any error.

        Raises StaleError if the row has seen a newer token, LookupError if the row does not exist,
        and the same errors as lock.check. With a connection that was not already in a transaction,
        serialization failures and deadlocks (SQLSTATE 40001 and 40P01) are retried. If set reads
        other rows, call raise_floor first, because those reads may predate the check.
        """
        if not hasattr(where, "commit"):
            self._update(where, lock, resource, key, set, args)
            return

        def committed() -> None:
            cursor = where.cursor()
            try:
                self._update(cursor, lock, resource, key, set, args)
                where.commit()
            finally:
                cursor.close()

        _retry(where, committed)

    def raise_floor(self, where: Any, lock: Holder, resource: str, key: object) -> None:
        """Fences out stale holders without writing. The arguments and errors are those of update."""
        self.update(where, lock, resource, key, "")

    def _update(self, cursor: Any, lock: Holder, resource: str, key: object, set: str, args: Any) -> None:
        token, floor = valid_pass(lock, resource)
        if re.search(r"\$\d", set):
            raise InvalidError(f"{set!r} contains a numbered placeholder, which some drivers confuse with the guard's; use %s")
        statement = _statement("update", **self._names, set=set and ", " + set, id="%s", raised="%s", token="%s")
        rows = _rows(cursor, statement, key, floor, *args, key, token)
        if not rows:
            raise LookupError(f"no row in {self._table} has the key {key!r}")
        seen, stored = rows[0]
        if seen is None:
            raise DistlockError(f"the floor of {key!r} in {self._table} is NULL; the column must be NOT NULL DEFAULT 0")
        if seen > token:
            raise stale(resource, token, seen)
        if stored is None:
            # A trigger dropped the write. PostgreSQL's built-in trigger does that for no-op updates.
            if _rows(cursor, _statement("triggers"), self._table)[0][0] or seen < floor:
                raise DistlockError(f"a trigger on {self._table} dropped the write, so the floor may not be stored")
        elif stored < max(seen, floor):
            raise DistlockError(f"a trigger on {self._table} prevented floor {floor} from being stored, so the write is not guarded")


def _rows(cursor: Any, query: str, *args: object) -> List[Tuple[Any, ...]]:
    """Returns a query's rows as tuples, regardless of the cursor's row factory."""
    psycopg: Any = sys.modules.get("psycopg")
    factory = cursor.row_factory if psycopg and isinstance(cursor, psycopg.Cursor) else None
    if factory:
        cursor.row_factory = psycopg.rows.tuple_row
    try:
        cursor.execute(query, args)
        return [tuple(row.values()) if isinstance(row, dict) else tuple(row) for row in cursor.fetchall()]
    finally:
        if factory:
            cursor.row_factory = factory


def sorted_passes(lock: Holder, resources: Sequence[str]) -> List[ResourcePass]:
    """Returns the lock's pass for each resource, in the order in which all guards lock their rows."""
    if not resources:
        raise InvalidError("at least one resource is required")
    return sorted(ResourcePass(hashlib.sha256(name.encode()).digest(), name, *valid_pass(lock, name)) for name in set(resources))


def check_floors(passes: Sequence[ResourcePass], stored: Sequence[int]) -> None:
    """Raises StaleError if any pass is older than the floor stored for its resource."""
    for (_, name, token, floor), seen in zip(passes, stored):
        if seen > token:
            raise stale(name, token, seen)
        if seen < floor:
            raise DistlockError(f"{name}: a trigger prevented floor {floor} from being stored; drop the trigger")


def _check(connection: Any, table: str, key: str, floor: str, own: bool) -> None:
    cursor = connection.cursor()
    try:
        rows = _rows(cursor, _statement("check"), table, key, floor, own)
    finally:
        cursor.close()
        connection.rollback()
    problems = []
    for problem, trigger, source, tables in rows:
        if problem:
            problems.append(problem)
        elif own:
            problems.append(f"the trigger {trigger} on {table} may change or discard floors; drop it")
        elif sets_column(source, tables.split("\n"), floor):
            problems.append(f"the trigger {trigger} on {table} sets the column {floor}; only the guard may set it")
    if problems:
        raise DistlockError("\n".join(problems))


def sets_column(source: str, tables: List[str], column: str) -> bool:
    """Reports whether a trigger's source sets the column, by the same rule as the Go package."""
    source = re.sub(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""", lambda m: " " if m[0][0] in "-/" else m[0], source, flags=re.S)
    names = {"column": re.escape(column), "tables": "|".join(map(re.escape, tables))}
    return bool(re.search(re.sub(r"\{(\w+)\}", lambda m: names[m[1]], _SETS_COLUMN), source, re.A))


def _catalog_name(name: str) -> str:
    """Returns an identifier as the database catalog stores it."""
    return name[1:-1].replace('""', '"') if name[0] == '"' else name.lower()


def _retry(connection: Any, begin: Callable[[], T]) -> T:
    """Runs the start of a transaction, and retries after a serialization failure or deadlock.

    A retry would lose the earlier statements of an open transaction, so it happens only if the
    connection is known to be idle. psycopg and psycopg2 report that.
    """
    idle = getattr(getattr(connection, "info", None), "transaction_status", None) == 0
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            with rollback_on_error(connection):
                return begin()
        except Exception as e:
            state = getattr(e, "sqlstate", None) or getattr(e, "pgcode", None)
            if not idle or attempt == _ATTEMPTS or state not in ("40001", "40P01"):
                raise
    raise AssertionError


@contextlib.contextmanager
def rollback_on_error(connection: Any) -> Iterator[None]:
    """Rolls back after any error and raises that error, even if the rollback fails on a closed
    connection.
    """
    try:
        yield
    except BaseException:
        with contextlib.suppress(Exception):
            connection.rollback()
        raise


def valid_name(name: str, pattern: str) -> str:
    if not re.fullmatch(pattern, name):
        raise InvalidError(f"{name!r} is not a valid table or column name; quote it as in SQL, and do not use %")
    return name


def _hex(value: bytes) -> str:
    return "\\x" + value.hex()


def _statement(name: str, **names: str) -> str:
    """Returns one of the Go package's statements, with DB-API placeholders."""
    return re.sub(r"\{(\w+)\}", lambda m: names[m[1]], re.sub(r"\$\d", "%s", _STATEMENTS["postgresql_" + name]))

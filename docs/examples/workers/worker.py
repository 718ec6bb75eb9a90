"""Increments a PostgreSQL row 20 times, in competition with worker.mts.

The read and the write are separate transactions, as they are when slow work lies between them.
The lock prevents lost updates, and the guard rejects a worker that has lost the lock.
"""

import os
import sys
import time

import distlock
from psycopg import Connection
from psycopg_pool import ConnectionPool

NAME = "counters/1"  # names both the lock and the guarded resource
MAX_HOLD = 20  # seconds; frees the lock if a query hangs, as after a database failover
SCHEMA = """
    CREATE SCHEMA IF NOT EXISTS distlock;
    CREATE TABLE IF NOT EXISTS counters (id BIGINT PRIMARY KEY, value INTEGER NOT NULL);
    INSERT INTO counters VALUES (1, 0) ON CONFLICT DO NOTHING
"""
guard = distlock.PostgresGuard("distlock.distlock_fence")


def abort(lock: distlock.Hold) -> None:
    """Ends the process, because psycopg has no timeout for a query on a dead connection."""
    print(f"python stopped: {lock.lost}", file=sys.stderr, flush=True)
    os._exit(1)


def configure(database: Connection) -> None:
    # Without this, a worker that freezes inside a guarded transaction blocks the next holder.
    database.execute("SET idle_in_transaction_session_timeout = '10s'")
    database.commit()


def increment(client: distlock.Client, pool: ConnectionPool) -> None:
    with client.lock(NAME, wait=60, at_most=MAX_HOLD, on_lost=abort) as lock, pool.connection() as database:
        # Raise before reading: from here on, the previous holder cannot change the row.
        guard.raise_floor(database, lock, NAME)
        [(value,)] = database.execute("SELECT value FROM counters WHERE id = 1").fetchall()
        database.commit()
        time.sleep(0.05)  # stands in for real work
        with guard.write(database, lock, NAME) as cursor:
            cursor.execute("UPDATE counters SET value = %s WHERE id = 1", [value + 1])
        print(f"python wrote {value + 1} with token {lock.token}", flush=True)


def main() -> None:
    with distlock.Client.from_env() as client, ConnectionPool(os.environ["DATABASE_URL"], configure=configure) as pool:
        pool.wait()  # fails if the database is unreachable
        print("python is waiting for the lock", flush=True)
        # Concurrent CREATE TABLE statements can fail, so they run under the lock too.
        with client.lock(NAME, wait=60, at_most=MAX_HOLD, on_lost=abort), pool.connection() as database:
            database.execute(SCHEMA)
            database.execute(guard.schema)
            database.commit()
            guard.check(database)  # reports database settings that could lose a commit
        for _ in range(20):
            increment(client, pool)


if __name__ == "__main__":
    try:
        main()
    except (distlock.StaleError, distlock.LostError) as error:
        sys.exit(f"python stopped: {error}")

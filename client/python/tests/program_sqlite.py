"""Holds a lock and writes to SQLite for each input line.

internal/test/suite/stores runs it alongside the Go guards, with the server address and the file.
"""

import sqlite3
import sys

from holder import write_lines

import distlock

guard = distlock.SqliteGuard()
accounts = distlock.SqliteColumn("accounts", "id")
database = sqlite3.connect(sys.argv[2], timeout=60)
guard.check(database)
accounts.check(database)

with distlock.Client(sys.argv[1], unary=True) as client:  # a stream would report the break before the guard is tested
    # With this TTL, the client does not notice the loss of the lock until long after the test.
    lock = client.lock("account/1", ttl=120).acquire()

    def pay(amount: int) -> None:
        with guard.write(database, lock, "account/1") as cursor:
            cursor.execute("UPDATE accounts SET balance = balance + ? WHERE id = 1", [amount])

    write_lines({"row": pay, "column": lambda amount: accounts.update(database, lock, "account/1", 1, "balance = balance + ?", amount)})

"""Holds a lock and writes to Redis for each input line.

internal/test/suite/stores runs it alongside the Go guard, with the server and Redis addresses.
"""

import sys

import redis
from holder import write_lines

import distlock

host, port = sys.argv[2].split(":")
guard = distlock.RedisGuard(redis.Redis(host, int(port)))

with distlock.Client(sys.argv[1], unary=True) as client:  # a stream would report the break before the guard is tested
    # With this TTL, the client does not notice the loss of the lock until long after the test.
    lock = client.lock("account/1", ttl=120).acquire()
    write_lines({"redis": lambda amount: guard.write(lock, "account/1", ("INCRBY", guard.key("account/1", "balance"), amount))})

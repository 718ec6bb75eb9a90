"""Measures the Python client or redis-py: pairs.py threads|asyncio (distlock | redis ADDRESS). languages.go describes the protocol."""

import asyncio
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager

import distlock
import redis
import redis.asyncio

TTL = 30
MAX_TASKS = 512  # redis-py needs a connection for each, and allows only 100 by default


def serve_threads(lock: Callable[[str], AbstractContextManager[object]]) -> None:
    def work(name: str, end: float) -> int:
        pairs = 0
        while time.monotonic() < end:
            with lock(name):
                pairs += 1
        return pairs

    for line in sys.stdin:
        callers, millis = map(int, line.split())
        end = time.monotonic() + millis / 1000
        with ThreadPoolExecutor(callers) as pool:
            counts = [pool.submit(work, f"lock-{i}", end) for i in range(callers)]
        print(sum(count.result() for count in counts), flush=True)


async def serve_tasks(lock: Callable[[str], AbstractAsyncContextManager[object]]) -> None:
    async def work(name: str, end: float) -> int:
        pairs = 0
        while time.monotonic() < end:
            async with lock(name):
                pairs += 1
        return pairs

    while line := await asyncio.to_thread(sys.stdin.readline):
        callers, millis = map(int, line.split())
        end = time.monotonic() + millis / 1000
        print(sum(await asyncio.gather(*(work(f"lock-{i}", end) for i in range(callers)))), flush=True)


def run_threads(system: str, address: str = "") -> None:
    if system == "distlock":
        with distlock.Client.from_env() as client:
            serve_threads(lambda name: client.lock(name, ttl=TTL))
    else:
        with redis.Redis.from_url(f"redis://{address}") as store:
            serve_threads(lambda name: store.lock(name, timeout=TTL))


async def run_tasks(system: str, address: str = "") -> None:
    if system == "distlock":
        async with distlock.AsyncClient.from_env() as client:
            await serve_tasks(lambda name: client.lock(name, ttl=TTL))
    else:
        async with redis.asyncio.Redis.from_url(f"redis://{address}", max_connections=MAX_TASKS) as store:
            await serve_tasks(lambda name: store.lock(name, timeout=TTL))


if __name__ == "__main__":
    mode, *target = sys.argv[1:]
    if mode == "threads":
        run_threads(*target)
    else:
        asyncio.run(run_tasks(*target))

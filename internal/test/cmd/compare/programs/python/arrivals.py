"""Requests locks on a schedule: arrivals.py distlock|redis ADDRESS [POLL_SECONDS]. arrivals.go describes the protocol."""

import json
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

import distlock
import redis

TTL = 30
THREADS = 64


def serve(lock: Callable[[str], AbstractContextManager[object]]) -> None:
    def handle(request: dict[str, int], origin: int) -> None:
        request["started"] = time.monotonic_ns() - origin
        with lock(f"arrivals/{request['lock']}"):
            request["acquired"] = time.monotonic_ns() - origin
            time.sleep(request["hold"] / 1e9)
            request["finished"] = time.monotonic_ns() - origin

    with ThreadPoolExecutor(THREADS) as pool:
        all_started = threading.Barrier(THREADS)
        list(pool.map(lambda _: all_started.wait(), range(THREADS)))
        for line in sys.stdin:
            requests = json.loads(line)
            origin = time.monotonic_ns()
            futures = []
            for request in requests:
                time.sleep(max(0, origin + request["due"] - time.monotonic_ns()) / 1e9)
                futures.append(pool.submit(handle, request, origin))
            for future in futures:
                future.result()
            print(json.dumps(requests, separators=(",", ":")), flush=True)


def main(system: str, address: str, poll: str = "") -> None:
    if system == "distlock":
        with distlock.Client(address) as client:
            serve(lambda name: client.lock(name, ttl=TTL))
        return
    with redis.Redis.from_url(f"redis://{address}") as store:
        if poll:
            serve(lambda name: store.lock(name, timeout=TTL, sleep=float(poll)))
        else:
            serve(lambda name: store.lock(name, timeout=TTL))


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Adds the driver's routes to docs/examples/fastapi. Those under /threaded use the threaded client."""

import asyncio
import gc
import os
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from http.client import HTTPConnection
from typing import Annotated

import anyio.to_thread
import distlock
from fastapi import APIRouter, Depends, FastAPI
from fastapi.responses import StreamingResponse

from app import MAX_WAIT, app, client

threaded_client = distlock.Client.from_env()
# All HTTP requests share these two lock requests.
slots = client.lock("slots", limit=3, wait=MAX_WAIT)
threaded_slots = threaded_client.lock("slots", limit=3, wait=MAX_WAIT)
long_holds: dict[str, distlock.Hold] = {}
finalizing_threads: list[str] = []


def work(request_id: str, slot: int = 0) -> None:
    with closing(HTTPConnection(os.environ["DRIVER_ADDRESS"])) as connection:
        connection.request("GET", f"/{request_id}/{slot}")
        connection.getresponse().read()


async def slot() -> AsyncIterator[int]:
    async with slots as lock:
        yield lock.slots[0]


@app.post("/slots/{request_id}")
async def work_in_slot(request_id: str, number: Annotated[int, Depends(slot)]) -> None:
    await asyncio.to_thread(work, request_id, number)


@app.post("/jobs/{name}/{request_id}")
async def job(name: str, request_id: str) -> None:
    async with client.lock(f"jobs/{name}", wait=MAX_WAIT):
        await asyncio.to_thread(work, request_id)


@app.post("/streams/{name}")
async def stream(name: str) -> StreamingResponse:
    async def lines() -> AsyncIterator[str]:
        async with client.lock(f"jobs/{name}", wait=MAX_WAIT):
            while True:
                yield "line\n"
                await asyncio.sleep(0.01)

    return StreamingResponse(lines())


@app.post("/long/{name}")
async def long_hold(name: str) -> None:
    if name not in long_holds:
        long_holds[name] = await client.lock(f"long/{name}", ttl=10).acquire()
    long_holds[name].check()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    anyio.to_thread.current_default_thread_limiter().total_tokens = 16
    gc.freeze()  # makes full collections cheap
    with threaded_client:
        yield


threaded = APIRouter(prefix="/threaded", lifespan=lifespan)


def threaded_slot() -> Iterator[int]:
    with threaded_slots as lock:  # FastAPI enters and exits this block on any threads of its pool
        yield lock.slots[0]


@threaded.post("/slots/{request_id}")
async def threaded_work_in_slot(request_id: str, number: Annotated[int, Depends(threaded_slot)]) -> None:
    # The work occupies no thread of FastAPI's pool, so one thread enters the blocks of several requests.
    await asyncio.to_thread(work, request_id, number)


@threaded.post("/jobs/{name}/{request_id}")
def threaded_job(name: str, request_id: str) -> None:
    with threaded_client.lock(f"jobs/{name}", wait=MAX_WAIT):
        work(request_id)


@threaded.post("/streams/{name}")
def threaded_stream(name: str) -> StreamingResponse:
    def lines() -> Iterator[str]:
        with threaded_client.lock(f"jobs/{name}", wait=MAX_WAIT):
            try:
                while True:
                    yield "line\n"
                    time.sleep(0.01)
            finally:
                finalizing_threads.append(threading.current_thread().name)

    return StreamingResponse(lines())


@threaded.post("/long/{name}")
def threaded_long_hold(name: str) -> None:
    if name not in long_holds:
        long_holds[name] = threaded_client.lock(f"long/{name}", ttl=10).acquire()
    long_holds[name].check()


@threaded.post("/finalized")
async def finalized() -> int:
    """Returns how many streams the garbage collector has finalized on the client's own thread."""
    return finalizing_threads.count("distlock")


@threaded.post("/collect")
def collect() -> None:
    """Finalizes the abandoned streams, which keep their locks until then."""
    gc.collect()


app.include_router(threaded)

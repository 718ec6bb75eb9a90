"""The conformance program for the asyncio client (see client/conformance)."""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator
from typing import Any

from program import Answer, JobError, Worker, break_options, connect, describe_element, describe_history, describe_locks, end_job, failure, job_options, jump, options, respond, state

import distlock


class Program:
    """Executes the suite's commands for one client."""

    def __init__(self, endpoint: str) -> None:
        self.client = connect(distlock.AsyncClient, endpoint, self.warn)
        self.locks: dict[str, distlock.AsyncHeldLock] = {}
        self.leases: dict[str, distlock.AsyncLease] = {}
        self.lost: dict[str, asyncio.Event] = {}
        self.acquiring: dict[str, asyncio.Task[distlock.AsyncHeldLock]] = {}
        self.warned: set[str] = set()
        self.proceeding: set[str] = set()
        self.feeds: dict[str, AsyncIterator[Any]] = {}
        self.reading: dict[str, asyncio.Future[Any]] = {}
        self.worker = Worker()

    def warn(self, warning: distlock.LateRenewal) -> None:
        self.warned.update(warning.names)

    async def acquire(self, command: Answer) -> distlock.AsyncHeldLock:
        lost, loop = asyncio.Event(), asyncio.get_running_loop()
        self.lost[command["name"]] = lost
        return (
            await self.leases.get(command.get("under", ""), self.client)
            .lock(command["name"], wait=command.get("wait"), on_lost=lambda _: loop.call_soon_threadsafe(lost.set), **options(command))
            .acquire()
        )

    async def run_job(self, scope: str, name: str, command: Answer) -> None:
        ending, options = command["value"], job_options(command)

        async def job(lock: distlock.AsyncHeldLock) -> None:
            while ending == "recall" and not lock.deposed:
                await asyncio.sleep(0.01)
            while ending == "end" and lock.remaining:
                await asyncio.sleep(0.01)
            while ending == "proceed" and name not in self.proceeding:
                with contextlib.suppress(asyncio.CancelledError):  # the job outlasts a close
                    await asyncio.sleep(0.01)
            end_job(lock, ending, asyncio.CancelledError())

        if scope == "lead":
            return await self.client.elect(name, "", job, **options)
        async with self.leases.get(command.get("under", ""), self.client).lock(name, **options) as lock:
            await job(lock)

    async def do(self, command: Answer) -> Answer:
        name = command.get("name", "")
        what = command["do"]
        if what == "list":
            return describe_locks([lock async for lock in self.client.list(name, command.get("owner", ""))])
        if what == "history":
            return describe_history(await self.client.history(name, limit=command.get("limit")))
        if what == "next":
            task = self.reading[name] = asyncio.ensure_future(self.feeds[name].__anext__())
            await asyncio.wait({task})
            return {"error": "canceled"} if task.cancelled() else describe_element(task.result())
        if what in ("items", "finish", "worker"):
            return self.worker.do(command)
        if what == "watch":
            self.feeds[name] = self.client.watch(name, command.get("from", 0))
        elif what == "observe":
            self.feeds[name] = self.client.observe(name)
        elif what == "unwatch":
            self.reading.pop(name).cancel()
            del self.feeds[name]
        elif what == "break":
            await self.client.force_release(name, **break_options(command))
        elif what == "divide":
            self.dividing = asyncio.ensure_future(self.client.divide(name, self.list_items, self.work_on, **self.worker.configure(command)))
            with contextlib.suppress(asyncio.CancelledError):
                await self.dividing
        elif what == "leave":
            self.dividing.cancel()
        else:
            return await self.use_locks(what, name, command)
        return {}

    async def list_items(self) -> list[str]:
        while (items := self.worker.read_items()) is None:
            await asyncio.sleep(0.01)
        return items

    async def work_on(self, item: str, lock: distlock.AsyncHeldLock) -> None:
        self.worker.begin(item, lock)
        try:
            await asyncio.Event().wait()
        finally:
            self.worker.begin_stopping(item)
            while self.worker.lingers:
                await asyncio.sleep(0.01)
            self.worker.stopping.remove(item)

    async def use_locks(self, what: str, name: str, command: Answer) -> Answer:
        if what in ("connect", "ready"):
            await self.client.get("ready")
            return {}
        if "under" in command and command["under"] not in self.leases:
            return {"error": "unknown"}
        if what == "acquire":
            task = self.acquiring[name] = asyncio.ensure_future(self.acquire(command))
            await asyncio.wait({task}, timeout=command.get("timeout"))
            if not task.done():
                task.cancel()
            try:
                self.locks[name] = await task
            except asyncio.CancelledError:
                return {"error": "not-acquired"}
            return state(self.locks[name])
        if what == "cancel":
            self.acquiring[name].cancel()
            return {}
        if what == "block":
            time.sleep(command["ttl"])  # blocks the whole event loop
            return {}
        if what == "jump":
            return jump(command["ttl"])
        if what == "warned":
            return {"warned": "true" if name in self.warned else "false"}
        if what == "grant":
            self.leases[name] = await self.client.lease(command["ttl"])
            return {}
        if what == "proceed":
            self.proceeding.add(name)
            return {}
        if what in ("revoke", "close-lease"):
            await self.leases[name].revoke()
            return {}
        if what == "elect":
            await self.client.elect(name, "", lambda _: asyncio.sleep(3600), **options(command))
            return {}
        if what in ("work", "lead"):
            with contextlib.suppress(JobError, asyncio.CancelledError):
                await self.run_job(what, name, command)
            return {}
        if what == "close":
            await self.client.close()
            return {}
        if name not in self.locks:
            return {"error": "unknown"}
        lock = self.locks[name]
        if what == "recalled":
            return {"recalled": "true" if lock.recall else "false"}
        if what == "release":
            await lock.release(command.get("timeout"))
            return {}
        if what == "set":
            await lock.set_value(command["value"])
            return {}
        if what == "set-metadata":
            await lock.set_metadata({"value": command["value"]})
            return {}
        if what == "progress":
            lock.set_progress(command["value"])
            return {}
        if what == "hand-over":
            await lock.hand_over(command["to"], command.get("timeout"))
            return {}
        if what == "lost":
            await self.lost[name].wait()
        lock.check()
        return state(lock)

    async def answer(self, command: Answer) -> None:
        try:
            respond(command, await self.do(command))
        except distlock.DistlockError as e:
            respond(command, failure(e))


async def main() -> None:
    programs = {"": Program(sys.argv[-1])}
    tasks = []
    while True:
        line = await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)
        if not line:
            return
        command = json.loads(line)
        if command["do"] == "connect":
            programs[command["client"]] = Program(command["endpoint"])
        tasks.append(asyncio.ensure_future(programs[command.get("client", "")].answer(command)))


if __name__ == "__main__":
    asyncio.run(main())

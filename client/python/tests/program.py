"""The conformance program for the threaded client (see client/conformance): python program.py
[--unary] ENDPOINT.
"""

import contextlib
import json
import os
import sys
import threading
import time
from typing import Any, Dict, Set

import distlock
from distlock import clock

Answer = Dict[str, Any]

ERROR_NAMES = {
    distlock.LostError: "lost",
    distlock.ReleasedError: "released",
    distlock.NotAcquiredError: "not-acquired",
    distlock.UnansweredError: "not-acquired",
    distlock.NotHeldError: "not-held",
    distlock.NotWaitingError: "not-waiting",
    distlock.ClosedError: "closed",
    distlock.UnavailableError: "unavailable",
}


class JobError(Exception):
    """The error of a job that fails."""


def end_job(lock: distlock.Hold, ending: str, cancellation: BaseException) -> None:
    """Ends a job in the way that a work or lead command names."""
    if ending == "own":
        lock.set_outcome(True, "own")
    if ending in ("own", "error"):
        raise JobError("secret")
    if ending == "abort":
        raise cancellation


class Program:
    """Executes the suite's commands for one client."""

    def __init__(self, endpoint: str) -> None:
        self.client = distlock.Client(endpoint, owner="client", timeout=5, on_warning=self.warn, unary="--unary" in sys.argv)
        self.locks: Dict[str, distlock.HeldLock] = {}
        self.leases: Dict[str, distlock.Lease] = {}
        self.lost: Dict[str, threading.Event] = {}
        self.warned: Set[str] = set()

    def warn(self, warning: distlock.LateRenewal) -> None:
        self.warned.update(warning.names)

    def do(self, command: Answer) -> Answer:
        name = command.get("name", "")
        what = command["do"]
        if what in ("connect", "ready"):
            self.client.get("ready")
            return {}
        if "under" in command and command["under"] not in self.leases:
            return {"error": "unknown"}
        if what == "acquire":
            lost = self.lost[name] = threading.Event()
            taken = self.leases.get(command.get("under", ""), self.client).lock(
                name, wait=command.get("timeout", command.get("wait")), on_lost=lambda _: lost.set(), **options(command)
            )
            self.locks[name] = taken.acquire()
            return state(self.locks[name])
        if what == "jump":
            return jump(command["ttl"])
        if what == "warned":
            return {"warned": "true" if name in self.warned else "false"}
        if what == "grant":
            self.leases[name] = self.client.lease(command["ttl"])
            return {}
        if what == "revoke":
            self.leases[name].revoke()
            return {}
        if what == "elect":
            self.client.elect(name, "", self.lead, ttl=command["ttl"])
            return {}
        if what in ("work", "lead"):
            with contextlib.suppress(JobError, KeyboardInterrupt):
                self.run_job(what, name, command["value"], job_options(command))
            return {}
        if what == "close":
            self.client.close()
            return {}
        if name not in self.locks:
            return {"error": "unknown"}
        lock = self.locks[name]
        if what == "recalled":
            return {"recalled": "true" if lock.recall else "false"}
        if what == "release":
            lock.release(command.get("timeout"))
            return {}
        if what == "set":
            lock.set_value(command["value"])
            return {}
        if what == "hand-over":
            lock.hand_over(command["to"], command.get("timeout"))
            return {}
        if what == "fork":
            return self.fork(lock)
        if what == "lost":
            self.lost[name].wait()
        lock.check()
        return state(lock)

    def run_job(self, scope: str, name: str, ending: str, options: Answer) -> None:
        def job(lock: distlock.HeldLock) -> None:
            if ending == "recall":
                self.lead(lock)
            end_job(lock, ending, KeyboardInterrupt())

        if scope == "lead":
            return self.client.elect(name, "", job, **options)
        with self.client.lock(name, **options) as lock:
            job(lock)

    def lead(self, lock: distlock.HeldLock) -> None:
        while not (lock.lost or lock.recall):
            time.sleep(0.01)

    def fork(self, lock: distlock.HeldLock) -> Answer:
        """Forks a child that tries to use the lock and then stays alive."""
        read, write = os.pipe()
        if os.fork() == 0:
            try:
                lock.check()
                held = b"true"
            except distlock.DistlockError:
                held = b"false"
            try:
                lock.release(1)
            except distlock.DistlockError:
                pass
            os.write(write, held)
            os.close(write)
            time.sleep(60)
            os._exit(0)
        return {"held": os.read(read, 10).decode()}


def job_options(command: Answer) -> Answer:
    return {"shared": command.get("mode") == "shared", "limit": command.get("limit", 0)}


def jump(seconds: float) -> Answer:
    """Advances the clock that measures leases but not the timers, as a suspension does."""
    read = clock._lease_clock
    clock._lease_clock = lambda: read() + seconds
    return {}


def options(command: Answer) -> Answer:
    """Returns the arguments of an acquire command that lock accepts under the same names."""
    return {key: command[key] for key in ("ttl", "at_most", "at_least", "lock_delay", "limit", "permits") if key in command}


def state(lock: distlock.Hold) -> Answer:
    """Returns the response that describes a held lock."""
    return {"token": lock.token, "remaining": lock.remaining, "slots": ",".join(map(str, lock.slots))}


def failure(e: distlock.DistlockError) -> Answer:
    """Converts an error to the suite's response format."""
    response: Answer = {"error": ERROR_NAMES.get(type(e), type(e).__name__), "message": str(e)}
    if isinstance(e, distlock.LostError):
        response.update(cause=e.cause, by=e.by)
    return response


def respond(command: Answer, response: Answer) -> None:
    """Prints the response to a command."""
    print(json.dumps({**response, "id": command["id"]}) + "\n", end="", flush=True)


def answer(program: Program, command: Answer) -> None:
    """Executes a command and prints its result."""
    try:
        respond(command, program.do(command))
    except distlock.DistlockError as e:
        respond(command, failure(e))


if __name__ == "__main__":
    programs = {"": Program(sys.argv[-1])}
    for line in sys.stdin:
        command = json.loads(line)
        if command["do"] == "connect":
            programs[command["client"]] = Program(command["endpoint"])
        if command["do"] == "block":  # no input is read in the meantime
            time.sleep(command["ttl"])
            respond(command, {})
            continue
        threading.Thread(target=answer, args=(programs[command.get("client", "")], command), daemon=True).start()

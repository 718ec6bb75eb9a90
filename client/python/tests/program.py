"""The conformance program for the threaded client (see client/conformance): python program.py
[--unary] ENDPOINT.
"""

import contextlib
import json
import os
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from typing import Any

import distlock
from distlock import clock
from distlock.errors import cause_name
from distlock.proto import v1_pb2 as pb

Answer = dict[str, Any]

ERROR_NAMES = {
    distlock.LostError: "lost",
    distlock.ReleasedError: "released",
    distlock.NotAcquiredError: "not-acquired",
    distlock.ReplacedError: "replaced",
    distlock.LevelTooLowError: "level-too-low",
    distlock.UnansweredError: "not-acquired",
    distlock.GracePeriodError: "grace-period",
    distlock.NotHeldError: "not-held",
    distlock.NotWaitingError: "not-waiting",
    distlock.ClosedError: "closed",
    distlock.InvalidError: "invalid",
    distlock.UnavailableError: "unavailable",
    distlock.OutOfRangeError: "out-of-range",
    distlock.NoHistoryError: "no-history",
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


class Worker:
    """What a call of divide does and has done, with threads or with asyncio."""

    def __init__(self) -> None:
        self.items = ""  # comma-separated, or "error" or "hang"
        self.lingers = False  # the functions do not return
        self.running: list[str] = []
        self.stopping: list[str] = []
        self.holds: set[tuple[str, int]] = set()
        self.reported: set[str] = set()

    def configure(self, command: Answer) -> Answer:
        """Applies a divide command, and returns the options of divide."""
        self.items, self.lingers = command["items"], command.get("mode") == "linger"
        return {"on_error": self.report, **{key: command[key] for key in ("ttl", "settle", "refresh")}}

    def do(self, command: Answer) -> Answer:
        if command["do"] == "items":
            self.items = command["items"]
        if command["do"] == "finish":
            self.lingers = False
        return {"holds": len(self.holds), **{key: ",".join(sorted(getattr(self, key))) for key in ("running", "stopping", "reported")}}

    def read_items(self) -> list[str] | None:
        """Returns None while the list hangs."""
        items = self.items
        if items == "error":
            raise JobError("secret")
        return None if items == "hang" else items.split(",")

    def begin(self, item: str, lock: distlock.Hold) -> None:
        self.holds.add((item, lock.token))
        if item == "bad":
            raise JobError("secret")
        self.running.append(item)

    def begin_stopping(self, item: str) -> None:
        self.running.remove(item)
        self.stopping.append(item)

    def report(self, item: str, error: BaseException) -> None:
        is_stuck = getattr(error, "reason", "") == "LIST_STUCK"
        self.reported.add(f"{item}:{'job' if isinstance(error, JobError) else 'list-stuck' if is_stuck else repr(error)}")


def connect(kind: Any, endpoint: str, warn: Any) -> Any:
    """Creates the client under test."""
    settings = {"owner": "client", "timeout": 5, "on_warning": warn, "unary": "--unary" in sys.argv}
    if endpoint != "variables":
        return kind(endpoint, token_file=os.environ.get("DISTLOCK_TOKEN_FILE") or None, **settings)
    if os.environ.get("OPTION_NO_ENDPOINTS"):
        return kind(**settings)
    for option, variable in ("token_file", "OPTION_TOKEN_FILE"), ("bearer_token", "OPTION_BEARER_TOKEN"):
        if variable in os.environ:
            settings[option] = os.environ[variable]
    return kind.from_env(**settings)


class Program:
    """Executes the suite's commands for one client."""

    def __init__(self, endpoint: str) -> None:
        self.client = connect(distlock.Client, endpoint, self.warn)
        self.locks: dict[str, distlock.HeldLock] = {}
        self.leases: dict[str, distlock.Lease] = {}
        self.lost: dict[str, threading.Event] = {}
        self.warned: set[str] = set()
        self.proceeding: set[str] = set()
        self.feeds: dict[str, Iterator[Any]] = {}
        self.worker = Worker()
        self.leave = threading.Event()

    def warn(self, warning: distlock.LateRenewal) -> None:
        self.warned.update(warning.names)

    def do(self, command: Answer) -> Answer:
        name = command.get("name", "")
        what = command["do"]
        if what == "list":
            return describe_locks(self.client.list(name, command.get("owner", "")))
        if what == "history":
            return describe_history(self.client.history(name, limit=command.get("limit")))
        if what == "next":
            return describe_element(next(self.feeds[name]))
        if what in ("items", "finish", "worker"):
            return self.worker.do(command)
        if what == "watch":
            self.feeds[name] = self.client.watch(name, command.get("from", 0))
        elif what == "observe":
            self.feeds[name] = self.client.observe(name)
        elif what == "unwatch":
            del self.feeds[name]
        elif what == "break":
            self.client.force_release(name, **break_options(command))
        elif what == "divide":
            self.client.divide(name, self.list_items, self.work_on, stop=self.leave, **self.worker.configure(command))
        elif what == "leave":
            self.leave.set()
        else:
            return self.use_locks(what, name, command)
        return {}

    def list_items(self) -> list[str]:
        while (items := self.worker.read_items()) is None:
            time.sleep(0.01)
        return items

    def work_on(self, item: str, lock: distlock.HeldLock, stop: threading.Event) -> None:
        self.worker.begin(item, lock)
        stop.wait()
        self.worker.begin_stopping(item)
        while self.worker.lingers:
            time.sleep(0.01)
        self.worker.stopping.remove(item)

    def use_locks(self, what: str, name: str, command: Answer) -> Answer:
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
        if what == "proceed":
            self.proceeding.add(name)
            return {}
        if what in ("revoke", "close-lease"):
            self.leases[name].revoke()
            return {}
        if what == "elect":
            self.client.elect(name, "", self.lead, **options(command))
            return {}
        if what in ("work", "lead"):
            with contextlib.suppress(JobError, KeyboardInterrupt):
                self.run_job(what, name, command)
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
        if what == "set-metadata":
            lock.set_metadata({"value": command["value"]})
            return {}
        if what == "progress":
            lock.set_progress(command["value"])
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

    def run_job(self, scope: str, name: str, command: Answer) -> None:
        ending, options = command["value"], job_options(command)

        def job(lock: distlock.HeldLock) -> None:
            if ending == "recall":
                self.lead(lock)
            while ending == "end" and lock.remaining:
                time.sleep(0.01)
            while ending == "proceed" and name not in self.proceeding:
                time.sleep(0.01)
            end_job(lock, ending, KeyboardInterrupt())

        if scope == "lead":
            return self.client.elect(name, "", job, **options)
        with self.leases.get(command.get("under", ""), self.client).lock(name, **options) as lock:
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
    same = {key: command[key] for key in ("ttl", "wait", "at_most", "lock_delay", "limit") if key in command}
    return {**same, "shared": command.get("mode") == "shared", **{key: options(command)[key] for key in ("replace", "slots")}}


def jump(seconds: float) -> Answer:
    """Advances the clock that measures leases but not the timers, as a suspension does."""
    read = clock._lease_clock
    clock._lease_clock = lambda: read() + seconds
    return {}


def options(command: Answer) -> Answer:
    """Returns the arguments of an acquire command for lock."""
    same = {key: command[key] for key in ("ttl", "at_most", "at_least", "lock_delay", "limit", "permits") if key in command}
    slots = command["slots"].split(",") if "slots" in command else None
    return {**same, "slots": slots, "replace": distlock.Replace(command["replace"]) if "replace" in command else None}


def break_options(command: Answer) -> Answer:
    return {key: command[key] for key in ("token", "reason") if key in command}


def describe_locks(locks: Iterable[pb.Lock]) -> Answer:
    described = [f"{lock.name}:{lock.holders[0].owner}:{lock.waiter_count}" for lock in locks]
    return {"locks": ",".join(described), "count": len(described)}


def describe_history(history: distlock.History) -> Answer:
    entries = ",".join(f"{e.owner}:{e.cause}:{e.by}:{e.reason}" for e in history.entries)
    closed = ",".join(f"{p.owner}:{p.cause}:{p.closure.reason if p.closure else ''}" for p in history.closed_periods)
    return {"entries": entries, "closed": closed, "truncated": history.truncated}


def describe_element(element: Any) -> Answer:
    """Describes what a watch or an observer has yielded."""
    if isinstance(element, pb.Event):
        kind = pb.Event.Kind.Name(element.kind)[len("KIND_") :].lower()
        return {"kind": kind, "lock": element.name, "owner": element.owner, "cause": cause_name(element.cause) if element.cause else "", "by": element.by}
    holder = element or pb.Holder()
    return {"owner": holder.owner, "value": holder.metadata.get("value", "")}


def state(lock: distlock.Hold) -> Answer:
    """Returns the response that describes a held lock."""
    return {"token": lock.token, "remaining": lock.remaining, "slots": ",".join(map(str, lock.slots)), "slot_names": ",".join(lock.slot_names)}


def failure(e: distlock.DistlockError) -> Answer:
    """Converts an error to the suite's response format."""
    response: Answer = {"error": ERROR_NAMES.get(type(e), type(e).__name__), "message": str(e)}
    if isinstance(e, distlock.LostError):
        response.update(cause=e.cause, by=e.by)
    if isinstance(e, distlock.ReplacedError):
        response.update(by=e.by)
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

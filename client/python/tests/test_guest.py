"""Tests that the client and the program around it leave each other alone. Each program runs in its own process."""

import asyncio
import logging
import pathlib
import subprocess
import sys
from typing import Any, List
from unittest import mock

import pytest

import distlock
from distlock import eventloop


def run(program: str, endpoint: str, first: str = "") -> str:
    """Returns a program's output. It must print no warning."""
    code = f"{first}\nimport os, signal, sys, time, distlock\nclient, other = distlock.Client(sys.argv[1]), distlock.Client(sys.argv[1])\n{program}"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-W", "ignore:::__main__", "-c", code, endpoint]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def test_grpcio_is_not_loaded(distlock_server: str) -> None:
    assert run("with client.lock('alone', at_most=60): print('grpc' in sys.modules)", distlock_server) == "False\n"


def test_clocks_cannot_be_replaced(distlock_server: str) -> None:
    program = """
import freezegun
from unittest import mock
from distlock import clock, thread
def read(): return clock.now(), thread.loop().time()
before = read()
with freezegun.freeze_time("2024-01-01"), mock.patch("time.clock_gettime", return_value=0), client.lock("frozen"):
    during = read()
print(all(a < b < c for a, b, c in zip(before, during, read())))
"""
    assert run(program, distlock_server) == "True\n"


@pytest.mark.parametrize("first", ("", "from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"))
def test_forked_child_has_its_own_client(first: str, distlock_server: str) -> None:
    """The parent dies, and its lock must expire while the child runs."""
    program = """
client.lock("inherited", ttl=1).acquire()
inherited = {opened.fileno(): os.fstat(opened.fileno()).st_ino for opened in distlock.hosts._sockets}
if os.fork():
    os._exit(0)
with distlock.Client(sys.argv[1]) as own, own.lock("inherited", wait=20):
    print(len(inherited), [fd for fd in inherited if os.path.exists(f"/dev/fd/{fd}") and os.fstat(fd).st_ino == inherited[fd]])
"""
    assert run(program, distlock_server, first) == "1 []\n"


def test_forked_child_cannot_use_the_parents_client(distlock_server: str) -> None:
    """Its calls raise ClosedError instead of waiting for threads that do not exist."""
    program = """
lock, lease = client.lock("parents").acquire(), client.lease()
if not os.fork():
    for call in (
        lambda: client.get("parents"),
        lambda: client.lock("childs", wait=0).acquire(),
        lock.release,
        client.lease,
        lease.check,
        lambda: client.force_release("parents"),
        lambda: next(iter(client.observe("parents"))),
        lambda: next(iter(client.watch("parents"))),
    ):
        try:
            call()
        except distlock.ClosedError:
            print("closed", flush=True)
    os._exit(0)
os.wait()
print(len(client.get("parents").holders))
"""
    assert run(program, distlock_server) == 8 * "closed\n" + "1\n"


@pytest.mark.parametrize("parent", ("client.get('a')", "old.list_locks()"))
@pytest.mark.parametrize("support", ("1", "0", ""))
def test_only_the_original_classes_need_grpc_fork_support(support: str, parent: str, distlock_server: str) -> None:
    """grpcio's own fork handlers can deadlock, so the fork is simulated unless they are turned off."""
    setting = f"os.environ['GRPC_ENABLE_FORK_SUPPORT'] = '{support}'" if support else "os.environ.pop('GRPC_ENABLE_FORK_SUPPORT', None)"
    program = f"""
old = distlock.Distlock("127.0.0.1", int(sys.argv[1].rpartition(":")[2]))
{parent}
if "{support}" != "0":
    distlock.original._forked()
    old = copy.deepcopy(old)  # as in a child, it has no connection yet
elif os.fork():
    os.wait()
    {parent}
    sys.exit()
print(distlock.Client(sys.argv[1]).get("forked").name)
try:
    old.list_locks()
    print("works")
except distlock.DistlockError as e:
    print("refused" if "spawn or forkserver" in str(e) else e)
sys.stdout.flush()
os._exit(0)
"""
    is_refused = parent.startswith("old") and support != "1"
    assert run(program, distlock_server, f"import copy, os; {setting}") == ("forked\nrefused\n" if is_refused else "forked\nworks\n")


def test_greenlet_forks_during_the_first_call(distlock_server: str) -> None:
    program = """
sys.stderr = open(os.devnull, "w")  # gevent reports the threads that the child has inherited
gevent.spawn(client.get, "first")
gevent.sleep(0)
if not os.fork():
    signal.alarm(20)
    print(distlock.Client(sys.argv[1]).get("second").name, flush=True)
    os._exit(0)
os.wait()
"""
    assert run(program, distlock_server, "import gevent.monkey; gevent.monkey.patch_all()") == "second\n"


def test_child_exit_leaves_the_parents_lock(distlock_server: str) -> None:
    program = """
import gc
lock = client.lock("parents own").acquire()
if not os.fork():
    distlock.Client(sys.argv[1]).lock("childs own").acquire()
    del client, lock
    gc.collect()
    sys.exit()
os.wait()
print(other.check_token("parents own", lock.token), len(other.get("childs own").holders))
"""
    assert run(program, distlock_server) == "True 0\n"


@pytest.mark.parametrize(
    "handler",
    (
        "handle = lambda *_: client.close()",
        "def handle(number, frame): del number, frame; client.close()",
        "def handle(number, frame): signal.signal(number, signal.SIG_DFL); client.close()",
        "import functools; handle = functools.partial(lambda closed, *_: closed.close(), client)",
    ),
)
def test_close_in_a_signal_handler_leaves_the_block_its_lock(handler: str, distlock_server: str) -> None:
    program = f"""
{handler}
distlock.core.CLOSE_TIMEOUT = 3600  # close must not wait for the block
signal.signal(signal.SIGTERM, handle)
client.lock("unused").acquire()
with client.lock("interrupted block"):
    signal.raise_signal(signal.SIGTERM)
    print(len(other.get("interrupted block").holders), len(other.get("unused").holders))
other.lock("interrupted block", wait=20).acquire()
"""
    assert run(program, distlock_server) == "1 0\n"


def test_headers_are_not_logged(distlock_server: str, tmp_path: pathlib.Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "token"
    file.touch(0o600)
    file.write_text("secret")
    with caplog.at_level(logging.DEBUG), distlock.Client(distlock_server, token_file=str(file)) as client:
        with pytest.raises(distlock.UnauthenticatedError):
            client.get("logged")
    assert not [record for record in caplog.records if record.name.startswith("hpack")]


def test_callbacks_run_without_polling() -> None:
    """Each poll releases the GIL. But a chain of callbacks must not starve the network."""
    loop = eventloop.Loop()
    select = loop._select = mock.Mock(return_value=[])

    async def work() -> None:
        for _ in range(2 * eventloop.MAX_SKIPPED_POLLS + 2):
            await asyncio.sleep(0)

    loop.run_until_complete(work())
    loop.close()
    assert select.call_count == 2


@pytest.mark.parametrize("late, polls", ((0, 1), (3, 1 + eventloop.MAX_LATE_TIMERS)))
def test_late_timer_waits_for_more_turns(late: float, polls: int) -> None:
    time = [0.0]

    def select(timeout: float) -> List[Any]:
        time.append(time[-1] + timeout + late)
        return []

    loop: Any = eventloop.Loop()
    loop._select, loop.time = select, lambda: time[-1]
    loop.call_soon(eventloop.PatientTimer, 1, loop.stop)
    loop.run_forever()
    loop.close()
    assert (len(time) - 1, round(loop.lag, 3)) == (polls, late)

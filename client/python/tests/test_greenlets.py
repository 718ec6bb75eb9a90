"""Tests for programs that use greenlets, as under gunicorn -k gevent.

Each program runs in its own process, because it patches the standard library.
"""

import subprocess
import sys

import pytest

CONNECTS = """
import sys

import distlock

client = distlock.Client(sys.argv[1])
"""
HOLDS = """
with client, client.lock("greenlets", ttl=1) as lock:
    result(spawn(lambda: [sleep(0.1) for _ in range(15)]))  # longer than the TTL
    lock.check()
    try:
        result(spawn(lambda: client.lock("greenlets", wait=0.1).acquire()))
    except distlock.NotAcquiredError:
        print("held")
"""
ORIGINAL = """
old = distlock.Distlock("127.0.0.1", int(sys.argv[1].rpartition(":")[2]))
print("original", old.list_locks() is not None)
"""
GEVENT = "from gevent import Greenlet, monkey, sleep, spawn; monkey.patch_all({}); result = Greenlet.get\n"
EVENTLET = "import eventlet; eventlet.monkey_patch({}); from eventlet import greenthread, sleep, spawn; result = greenthread.GreenThread.wait\n"
INITIALIZED = "import grpc.experimental.gevent; grpc.experimental.gevent.init_gevent()\n"


@pytest.mark.parametrize("begins", (GEVENT.format(""), GEVENT.format("") + INITIALIZED, EVENTLET.format("thread=False")))
def test_lock_is_renewed_under_greenlets(begins: str, distlock_server: str) -> None:
    command = [sys.executable, "-c", begins + CONNECTS + HOLDS + ORIGINAL, distlock_server]
    program = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=60)
    assert program.stdout == "held\noriginal True\n"


@pytest.mark.parametrize("begins, instead", ((GEVENT.format("thread=False"), "gevent.monkey.patch_all()"), (EVENTLET.format(""), "use gevent")))
def test_unsupported_monkey_patching_is_rejected(begins: str, instead: str, distlock_server: str) -> None:
    program = subprocess.run([sys.executable, "-c", begins + CONNECTS + ORIGINAL, distlock_server], stderr=subprocess.PIPE, text=True, timeout=60)
    assert program.returncode == 1 and "DistlockError" in program.stderr and instead in program.stderr

"""See main.go."""

import os
import sys
import threading

import distlock

WORKER = os.environ["WORKER"]


def work(item, lock, stop):
    os.write(1, f"{WORKER} starts {item}\n".encode())
    stop.wait()
    os.write(1, f"{WORKER} stops {item}\n".encode())


leave = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), leave.set()), daemon=True).start()
with distlock.Client.from_env() as client:
    client.divide("g", sys.argv[1:], work, settle=0, refresh=0.1, stop=leave)

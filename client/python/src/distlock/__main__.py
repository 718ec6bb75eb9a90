"""python -m distlock runs the server binary with the given arguments, as the original Python tool did."""

import os
import signal
import subprocess
import sys

binary = os.environ.get("DISTLOCK_BINARY") or "distlock"
try:
    if sys.platform == "win32":  # exec would exit with 0 immediately, and split arguments at spaces
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, lambda *_: None)  # the console signals the child too, which decides the exit code
        sys.exit(subprocess.call([binary, *sys.argv[1:]]))
    os.execvp(binary, [binary, *sys.argv[1:]])
except OSError as e:
    sys.exit(f"cannot start {binary} ({e.strerror}); add the server binary to PATH or set DISTLOCK_BINARY")

"""python -m distlock runs the server binary with the given arguments, as the original Python tool did."""

import os
import sys

binary = os.environ.get("DISTLOCK_BINARY") or "distlock"
try:
    os.execvp(binary, [binary, *sys.argv[1:]])
except OSError as e:
    sys.exit(f"cannot start {binary} ({e.strerror}); add the server binary to PATH or set DISTLOCK_BINARY")

"""A pytest fixture that starts a server. pytest discovers this plugin automatically.

The server binary is $DISTLOCK_BINARY or, if that is empty or unset, distlock on the PATH.
"""

import contextlib
import os
import re
import subprocess
from typing import Iterator

import pytest


@contextlib.contextmanager
def serve(*flags: str) -> Iterator[str]:
    """Runs an in-memory server with the given extra flags, and yields its endpoint."""
    binary = os.environ.get("DISTLOCK_BINARY") or "distlock"
    command = [binary, "--in-memory", "--address", "127.0.0.1", "--port", "0", "--http-address", "none", *flags]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        assert server.stderr is not None
        output = ""
        for line in server.stderr:
            output += line
            address = re.search(r'distlock serves .*"address": "([^"]+)"', line)
            if address:
                break
        else:
            raise RuntimeError(f"{binary} failed to start: {output}")
        try:
            yield address.group(1)
        finally:
            server.terminate()
            server.stderr.read()


@pytest.fixture(scope="session")
def distlock_server() -> Iterator[str]:
    """Starts an in-memory server and returns its endpoint."""
    with serve() as endpoint:
        yield endpoint

"""Random request IDs."""

import os
import struct
from typing import List

from .clock import now

BATCH = 32
LIFETIME = 0.02  # seconds; clones of a machine's snapshot must not share a batch


class RequestIDs:
    """Draws IDs from the operating system, because a program that seeds the global generator would reuse other clients' IDs.

    It draws them in batches, because each draw releases the GIL. Only the background thread uses it.
    """

    def __init__(self) -> None:
        self._unused: List[int] = []
        self._expires = 0.0

    def take(self) -> int:
        """Returns an ID from 1 to 2**63 - 1."""
        if not self._unused or now() >= self._expires:
            self._unused, self._expires = list(struct.unpack(f"{BATCH}Q", os.urandom(8 * BATCH))), now() + LIFETIME
        return self._unused.pop() >> 1 or 1

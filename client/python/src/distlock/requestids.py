"""Random request IDs."""

import os
import sys


def random_request_id() -> int:
    """Returns an ID from 1 to 2**63 - 1.

    It asks the kernel each time, because clones of a process share its memory, and would get the same hold for the same ID.
    """
    return int.from_bytes(_kernel_bytes(8), "little") >> 1 or 1


def _kernel_bytes(count: int) -> bytes:
    if sys.platform == "linux":
        try:
            return os.getrandom(count)  # os.urandom releases the GIL, and may use the vDSO, whose state is in the process
        except (AttributeError, OSError):  # Python was built without the system call, or a sandbox forbids it
            pass
    return os.urandom(count)

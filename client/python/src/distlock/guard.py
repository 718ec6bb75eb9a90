"""Code that all guards share."""

from typing import Protocol, Tuple

from .errors import InvalidError, StaleError

MAX_TOKEN = 2**53 - 1


class Holder(Protocol):
    """A source of passes: a lock or a RequestPass."""

    def pass_for(self, name: str) -> Tuple[int, int]:
        """Returns the token and floor to present to the resource name."""


def valid_pass(lock: Holder, resource: str) -> Tuple[int, int]:
    """Returns the token and floor for a resource. Raises InvalidError if no grant could have issued
    them.
    """
    token, floor = lock.pass_for(resource)
    if not 0 < floor <= token <= MAX_TOKEN:
        raise InvalidError(f"{resource}: invalid pass: no grant can have token {token} and floor {floor}", "INVALID_PASS")
    return token, floor


def stale(resource: str, token: int, stored: int) -> StaleError:
    """Returns the error for a resource that has seen a newer token."""
    error = StaleError(f"token {token} is stale: {resource} has seen {stored}", "STALE")
    error.resource, error.token, error.stored = resource, token, stored
    return error

"""Decides which endpoint gets the next attempt, and which ones to dial. It does no I/O, and client/conformance/rules/choice.txt specifies it."""

import enum
import math
from typing import Generic, List, Protocol, Tuple, TypeVar

MAX_STANDBYS = 2  # in a cluster of three, one of them is the next leader
BUSY_MARGIN = 0.05  # seconds; the servers are busy if a renewal takes this much more than twice the fastest


class State(enum.IntEnum):
    """An endpoint's connection state. Lower values are better."""

    READY = 0
    DIALING = 1
    IDLE = 2  # never dialed, or the connection has ended
    DOWN = 3  # the last dial failed
    SILENT = 4  # connected or dialing, but a health check is unanswered


class HasState(Protocol):
    @property
    def state(self) -> State: ...


E = TypeVar("E", bound=HasState)


class Choice(Generic[E]):
    """The endpoints, and the order in which they get their turns."""

    def __init__(self, endpoints: List[E]) -> None:
        self.all = endpoints
        self.current = endpoints[0]
        self.failed: List[E] = []  # since the last success, the most recent one last
        self._fastest_renewal = math.inf

    @property
    def standbys(self) -> List[E]:
        """The connected endpoints besides the current one."""
        return [endpoint for endpoint in self.all if endpoint is not self.current and endpoint.state is State.READY]

    def _rank(self, endpoint: E) -> Tuple[bool, int, State]:
        """Is lowest for the next endpoint. Each gets a turn, those in a better state first. After that, the connected ones alternate."""
        state, turn = endpoint.state, self.failed.index(endpoint) if endpoint in self.failed else -1
        is_last_resort = state >= State.DOWN or (state is not State.READY and turn >= 0)
        return is_last_resort, turn, state

    def choose_next(self) -> None:
        """Sets the current endpoint. Ties go in order, starting at the current one."""
        at = self.all.index(self.current)
        self.current = min(self.all[at:] + self.all[:at], key=self._rank)

    def mark_failed(self) -> None:
        """Moves the current endpoint to the end of the round."""
        self.failed = [*(endpoint for endpoint in self.failed if endpoint is not self.current), self.current]

    def fail_over(self) -> List[E]:
        """Leaves the current endpoint. Once all connected ones have failed, it returns the others, to be dialed in the background."""
        self.mark_failed()
        self.choose_next()
        if self.current not in self.failed or self.current.state is not State.READY:
            return []
        return [endpoint for endpoint in self.all if endpoint.state is not State.READY]

    def end_round(self) -> None:
        """Records a success."""
        self.failed = []

    def renewed(self, took: float) -> bool:
        """Reports whether a renewal was quick. Only then may the client open another connection."""
        self._fastest_renewal = min(self._fastest_renewal, took)
        return took <= 2 * self._fastest_renewal + BUSY_MARGIN

    @property
    def needs_standby(self) -> bool:
        """Is false for fewer than three endpoints, which are not a cluster that can fail over."""
        return len(self.all) > MAX_STANDBYS and len(self.standbys) < MAX_STANDBYS

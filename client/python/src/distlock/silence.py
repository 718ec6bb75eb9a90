"""Decides when to probe, leave and redial a silent server. It does no I/O, and client/conformance/rules/silence.txt specifies it."""

import enum
import math
from typing import NamedTuple

MIN_SILENCE, MAX_SILENCE = 0.25, 1.0  # seconds
TICKS_PER_TIMEOUT = 4
RESPONSE_TIME_FACTOR, MAX_ADAPTIVE_TIMEOUT = 3, 10.0  # a slow server may be silent for this multiple of its response time, up to so many seconds
MAX_UNANSWERED = 5.0  # seconds for which a server may ignore renewals, whatever their TTL


class Circumstances(NamedTuple):
    """The state of the client and the connection that Silence needs."""

    shortest_ttl: float  # of any lease so far, or infinity
    saw_silence: bool  # a connected server has gone silent since the last success
    is_connected: bool
    is_lone: bool  # the user gave one endpoint, which may be a load balancer


class Step(enum.Enum):
    """The action that is due after a tick without a response."""

    WAIT = "wait"
    PROBE = "probe"  # send a health check, unless one is pending
    PROBE_ALL = "probe-all"  # to the standbys too, because whatever has silenced this connection may have silenced them
    SWITCH = "switch"  # send the pending calls to another endpoint


def tick_interval(shortest_ttl: float) -> float:
    """Returns a quarter of the silence timeout."""
    return min(max(shortest_ttl / 8, MIN_SILENCE), MAX_SILENCE) / TICKS_PER_TIMEOUT


class Silence:
    """One endpoint's silence. It counts ticks instead of reading a clock."""

    def __init__(self) -> None:
        self._ticks = 0  # in which nothing has arrived while a call has waited
        self._adaptive_timeout = 0.0  # extends the timeout for a server that has proved slow

    def restart(self) -> None:
        """Records that something has arrived, or that a call begins to wait."""
        self._ticks = 0

    def tick(self, circumstances: Circumstances) -> Step:
        """Returns the step that is due after one more interval without a response."""
        interval = tick_interval(circumstances.shortest_ttl)
        timeout = TICKS_PER_TIMEOUT * interval
        if circumstances.is_connected:
            timeout = max(timeout, self._adaptive_timeout)
        elif circumstances.saw_silence:  # much of the lease is used up, and the dial continues in the background
            timeout /= 2
        self._ticks += 1
        if self._ticks * interval >= timeout:
            self.restart()
            return Step.SWITCH
        if (self._ticks + 1) * interval >= timeout:
            return Step.PROBE_ALL
        return Step.PROBE if self._ticks * interval >= timeout / 2 else Step.WAIT

    def checked(self, took: float) -> None:
        """Records how long a health check took."""
        self._adaptive_timeout = min(RESPONSE_TIME_FACTOR * took, MAX_ADAPTIVE_TIMEOUT)

    def renewed(self, took: float) -> None:
        """Records how long a renewal took. That never raises the timeout, because it may have waited for the leader or a disk."""
        self._adaptive_timeout = min(self._adaptive_timeout, RESPONSE_TIME_FACTOR * took)

    def redirected(self, shortest_ttl: float, waited: float) -> None:
        """Gives a follower time, because after a failover it may be forwarding thousands of renewals.

        The time that renewals have already waited counts too, because the follower may die just after a slow election.
        """
        self._adaptive_timeout = min(shortest_ttl / 3, max(MAX_UNANSWERED - waited, 0))

    def redial(self, unanswered: float, circumstances: Circumstances) -> bool:
        """Reports whether to replace a silent connection, whose health check has been unanswered for some time.

        After a restart, thousands of clients may be queued for a handshake, and dialing again would slow down all of them.
        But once a server has gone silent, a load balancer may have led the handshake to it too.
        """
        ttl, saw_silence, is_connected, is_lone = circumstances
        timeout = max(TICKS_PER_TIMEOUT * tick_interval(ttl), self._adaptive_timeout)
        wait = timeout / 2
        if not saw_silence:
            wait = max(wait, ttl / 4 if ttl < math.inf else 0)
        elif is_connected:
            wait = 0
        elif is_lone and timeout < MAX_ADAPTIVE_TIMEOUT:  # the first tries must fit into a short TTL
            wait /= 2
        if unanswered < wait:
            return False
        self._adaptive_timeout = min(2 * timeout, MAX_ADAPTIVE_TIMEOUT)  # it may only be slow
        return True


class RenewalWatch:
    """Decides when to leave a server that responds, and so is never silent, but answers no renewals."""

    def __init__(self) -> None:
        self._connection: object = None  # where renewals are unanswered
        self._since = 0.0  # when the first of them was sent
        self._heard = 0.0  # when anything had last arrived there by then
        self._has_left = False  # another server has already used up much of the lease
        self._first_sent = math.inf  # of the renewals to any server since the last success

    def sent(self, connection: object, heard: float, at: float) -> None:
        """Records that a renewal was sent."""
        self._first_sent = min(self._first_sent, at)
        if connection is not self._connection:
            self._connection, self._since, self._heard = connection, at, heard

    def renewed(self) -> None:
        """Records that a renewal has succeeded."""
        self._connection, self._has_left, self._first_sent = None, False, math.inf

    def waited(self, at: float) -> float:
        """Returns how long renewals have gone without a success, on all servers together."""
        return max(at - self._first_sent, 0)

    def leave(self, connection: object, heard: float, at: float, ttl: float, is_lone: bool) -> bool:
        """Reports whether a renewal that is due must go to the next endpoint."""
        limit = ttl / 16 if self._has_left else ttl * 3 / 10
        if connection is not self._connection or heard == self._heard or at - self._since < min(limit, MAX_UNANSWERED):
            return False
        self._connection, self._has_left = None, not is_lone
        return True

"""Chooses the server that a client talks to, by the rules for finding a server in proto/DESIGN.md.

All calls use the current endpoint. The others may have a connection too, which only carries health
checks. Only the background thread uses this module.
"""

import asyncio
import enum
import itertools
import math
import re
from typing import List, Optional, Sequence, Tuple

from .backoff import DialLimit, rng
from .clock import now
from .connection import HEALTH_CHECK, Connection, Priority, Rpc
from .credentials import TLSFiles
from .errors import CONNECTION_LOST, NO_RESPONSE, TransientError
from .hosts import Host

MAX_ENDPOINTS = 32  # limits those that lookups and redirects add
MAX_STANDBYS = 2  # in a cluster of three, one of them is the next leader
STANDBY_PAUSE = 15.0  # seconds between dials of an endpoint that no call needs
BUSY_MARGIN = 0.05  # seconds; the servers are busy if a renewal takes this much more than twice the fastest
MAX_REBALANCE_PAUSE = 5.0  # seconds between attempts to get another member from a load balancer
MIN_SILENCE, MAX_SILENCE = 0.25, 1.0  # seconds
PATIENCE_FACTOR, MAX_PATIENCE = 3, 10.0  # a slow server may be silent for this multiple of its response time, up to so many seconds


class State(enum.IntEnum):
    """An endpoint's connection state. Lower values are better."""

    READY = 0
    DIALING = 1
    IDLE = 2  # never dialed, or the connection has ended
    DOWN = 3  # the last dial failed
    SILENT = 4  # connected or dialing, but a health check is unanswered


class Endpoint:
    """One place to reach a server. A host name has one for each of its addresses."""

    def __init__(self, host: Host, index: int, tls: Optional[TLSFiles]) -> None:
        self.host = host
        self.index = index  # of its address
        self.connection: Optional[Connection] = None
        self.failed_at = 0  # the order in which endpoints have failed since the last success; 0 if it has not
        self.patience = 0.0  # extends the silence timeout for a server that has proved slow
        self.dialed_at = -math.inf
        self.probed_at: Optional[float] = None  # when the pending health check began
        self._dials = DialLimit()
        self._tls = tls

    def __str__(self) -> str:
        addresses = self.host.addresses
        return self.host.target + (f" ({addresses[self.index % len(addresses)][0][1][0]})" if len(addresses) > 1 else "")

    @property
    def state(self) -> State:
        connection = self.connection
        if not connection:
            return State.IDLE
        if connection.error:
            return State.IDLE if connection.is_established else State.DOWN
        if connection.is_silent:
            return State.SILENT
        return State.READY if connection.is_established else State.DIALING

    @property
    def rank(self) -> Tuple[bool, int, State]:
        """Is lowest for the next endpoint. Each gets a turn, those in a better state first. After that, the connected ones alternate."""
        state = self.state
        is_hopeless = state >= State.DOWN or (state is not State.READY and self.failed_at > 0)
        return is_hopeless, self.failed_at, state

    def is_at(self, advertised: Host) -> bool:
        """Reports whether the endpoint leads to an address that a member has advertised."""
        addresses = self.host.addresses
        own = addresses[self.index % len(addresses)] if addresses else ()
        return self.host.target == advertised.target or any(form[1][:2] == (advertised.name, advertised.port) for form in own)

    def connect(self) -> Connection:
        """Returns the connection, and replaces an ended one if a dial is due. Until then, calls fail immediately."""
        state = self.state
        if state is State.IDLE or (state is State.DOWN and self._dials.allow()):
            self.discard()
        if not self.connection:
            authority = re.sub(r"%[^]]*", "", self.host.target)  # without an IPv6 zone
            self.connection, self.dialed_at = Connection(authority, bool(self._tls), self._dial), now()
        return self.connection

    async def _dial(self, connection: Connection) -> None:
        context = self._tls.context() if self._tls else None
        name = self.host.name.partition("%")[0].rstrip(".") if context else None
        opened = await self.host.connect(self.index)
        await asyncio.get_running_loop().create_connection(lambda: connection, sock=opened, ssl=context, server_hostname=name)

    def discard(self) -> None:
        """Makes the next call dial again. The calls on the old connection may finish."""
        if self.connection:
            self.connection.drain()
        self.connection, self.probed_at = None, None

    def close(self) -> None:
        """Closes the connection, and fails its calls."""
        connection = self.connection
        self.connection, self.probed_at = None, None
        if connection:
            connection.close()

    def probe(self) -> None:
        """Sends a health check, unless one is pending. It measures how slow the server is, and closes a connection that stays silent."""
        connection = self.connection
        if not connection or self.probed_at is not None:
            return
        began = self.probed_at = now()

        def finish(_: object = None) -> None:
            timer.cancel()
            connection.cancel(check)
            if connection is not self.connection or connection.error:
                return
            self.probed_at = None
            if connection.heard >= began:  # any response counts, because a proxy may reject health checks
                self.patience = min(PATIENCE_FACTOR * (now() - max(began, connection.established_at)), MAX_PATIENCE)
            else:
                self.close()

        timer = asyncio.get_running_loop().call_later(MAX_PATIENCE, finish)
        check = Rpc(HEALTH_CHECK, (), lambda _: None, finish, Priority.URGENT)
        connection.start(check, b"")


class Endpoints:
    """A client's endpoints."""

    def __init__(self, targets: Sequence[str], tls: Optional[TLSFiles]) -> None:
        self._tls = tls
        self._hosts = [Host(target) for target in targets]
        self._listed = [Endpoint(host, 0, tls) for host in self._hosts]
        self._failures = itertools.count(1)
        self._rebalances = DialLimit(MAX_REBALANCE_PAUSE)
        self._fastest_renewal = math.inf
        self.current = self._listed[0]
        self.failing_since: Optional[float] = None  # the first failure since the last success
        self.saw_silence = False  # a connected server has gone silent since the last success
        self.shortest_ttl = math.inf  # of any lease so far

    @property
    def all(self) -> List[Endpoint]:
        """The endpoints, including one for each address that a lookup has found."""
        for host in self._hosts:
            known = sum(endpoint.host is host for endpoint in self._listed) if len(host.addresses) > 1 else 1
            new = [Endpoint(host, index, self._tls) for index in range(known, len(host.addresses))]
            self._listed += new[: max(MAX_ENDPOINTS - len(self._listed), 0)]
        return self._listed

    @property
    def standbys(self) -> List[Endpoint]:
        """The connected endpoints besides the current one."""
        return [endpoint for endpoint in self._listed if endpoint is not self.current and endpoint.state is State.READY]

    @property
    def silence_timeout(self) -> float:
        """How long a server may be silent while a call waits."""
        return min(max(self.shortest_ttl / 8, MIN_SILENCE), MAX_SILENCE)

    def pick(self) -> Connection:
        """Returns the connection for the next attempt."""
        connection = self.current.connection
        if connection and not connection.error and not connection.is_silent:
            return connection
        if connection and self.current.state is State.IDLE:  # the server has closed it, so it has stopped or is a follower by now
            self._choose_next(CONNECTION_LOST)
        return self.connect(self.current)

    def connect(self, endpoint: Endpoint) -> Connection:
        """Returns an endpoint's connection, and replaces a silent one if that is due."""
        if endpoint.state is State.SILENT and self._may_redial(endpoint):
            endpoint.patience = min(2 * max(self.silence_timeout, endpoint.patience), MAX_PATIENCE)  # it may only be slow
            endpoint.close()
        return endpoint.connect()

    def _may_redial(self, endpoint: Endpoint) -> bool:
        """After a restart, thousands of clients may be queued for a handshake, and dialing again would slow down all of them.
        But once a server has gone silent, a load balancer may have led the handshake to it too.
        """
        assert endpoint.connection is not None
        wait = max(self.silence_timeout, endpoint.patience) / 2
        if not self.saw_silence and self.shortest_ttl < math.inf:
            wait = max(wait, self.shortest_ttl / 4)
        elif self.saw_silence and endpoint.connection.is_established:
            wait = 0
        return endpoint.probed_at is None or now() - endpoint.probed_at >= wait

    def find(self, advertised: str) -> Optional[Endpoint]:
        """Returns the endpoint at an advertised address, or a new one that switch_to will add."""
        if not advertised.rpartition(":")[2].isdecimal():
            return None
        host = Host(advertised)
        listed = next((endpoint for endpoint in self.all if endpoint.is_at(host)), None)
        return listed or (Endpoint(host, 0, self._tls) if len(self._listed) < MAX_ENDPOINTS else None)

    def switch_to(self, endpoint: Endpoint, why: str = CONNECTION_LOST) -> None:
        """Makes an endpoint the current one. The pending calls fail, and are retried there."""
        if endpoint not in self._listed:
            self._listed.append(endpoint)
        previous, self.current = self.current, endpoint
        if previous is not endpoint and previous.connection and not previous.connection.error:
            previous.connection.interrupt(why)

    def _choose_next(self, why: str) -> None:
        """Ties go in order, starting at the current endpoint."""
        endpoints = self.all
        at = endpoints.index(self.current)
        self.switch_to(min(endpoints[at:] + endpoints[:at], key=lambda endpoint: endpoint.rank), why)

    def _mark_failed(self) -> None:
        self.current.failed_at = next(self._failures)
        if self.failing_since is None:
            self.failing_since = now()

    def leave_silent(self, connection: Connection) -> None:
        """Fails the calls on the current connection, which stays open in case it responds after all."""
        self.saw_silence = self.saw_silence or connection.is_established
        connection.is_silent = True
        self._mark_failed()
        connection.interrupt(NO_RESPONSE)
        self._choose_next(NO_RESPONSE)

    def fail_over(self, connection: Optional[Connection], error: TransientError) -> None:
        """Chooses the endpoint for the next attempt, unless another call has already handled the failure."""
        failed = self.current
        if connection is not failed.connection or failed.state is State.SILENT:
            return
        self._mark_failed()
        leader = self.find(error.leader)
        if leader and leader.state is State.READY and not leader.failed_at:
            self.switch_to(leader)
            return
        self._choose_next(CONNECTION_LOST)
        if not self.current.failed_at:
            return
        if self.current.state is State.READY:  # all connected servers have failed, so add the others
            for endpoint in self.all:
                if endpoint.state is not State.READY:
                    self._dial_ahead(endpoint)
        # A lone endpoint may be a load balancer, which picks a member for each connection.
        has_no_leader = (error.reason == "NOT_LEADER" and not error.leader) or str(error) == NO_RESPONSE
        if has_no_leader and len(self._hosts) == 1 and self._rebalances.allow():
            failed.discard()

    def note_success(self) -> None:
        """Ends a round of failures."""
        if self.failing_since is not None:
            self.failing_since, self.saw_silence, self._rebalances = None, False, DialLimit(MAX_REBALANCE_PAUSE)
            for endpoint in self._listed:
                endpoint.failed_at = 0

    def after_renewal(self, took: float) -> None:
        """Connects to one more member, unless the servers are busy. Otherwise all holders would need a handshake right after a failover."""
        endpoints = self.all
        for endpoint in endpoints:
            endpoint.patience = min(endpoint.patience, PATIENCE_FACTOR * took)
        self._fastest_renewal = min(self._fastest_renewal, took)
        is_busy = took > 2 * self._fastest_renewal + BUSY_MARGIN
        if is_busy or len(endpoints) <= MAX_STANDBYS or len(self.standbys) >= MAX_STANDBYS:  # fewer endpoints cannot fail over
            return
        due = [e for e in endpoints if e.state in (State.IDLE, State.DOWN) and now() - e.dialed_at >= STANDBY_PAUSE]
        if due:
            self._dial_ahead(rng.choice(due))

    def _dial_ahead(self, endpoint: Endpoint) -> None:
        self.connect(endpoint)
        endpoint.probe()

    def close(self) -> None:
        """Closes all connections."""
        for endpoint in self._listed:
            endpoint.close()

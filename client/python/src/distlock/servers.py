"""Connections to the servers: endpoints, credentials, retries and failover."""

import asyncio
import contextlib
import os
import random
import re
import ssl
import stat
import weakref
from typing import Any, Callable, Dict, List, NamedTuple, Optional, Sequence, Tuple

import grpc

from . import validate
from .backoff import Backoff, DialLimit, jitter
from .callbacks import log_warning
from .clock import now
from .errors import (
    NO_RESPONSE,
    DistlockError,
    ExhaustedError,
    InvalidError,
    LeaseGoneError,
    LevelTooLowError,
    TransientError,
    UnavailableError,
    describe_failures,
    from_rpc_error,
    is_failed_dial,
    may_have_executed,
    unavailable,
)
from .expiry import ExpiryWarning
from .levels import Need, required_level
from .proto import v1_pb2 as pb
from .thread import connect, disconnect

DEFAULT_ENDPOINT = "localhost:50051"

MAX_ATTEMPT = 5.0  # seconds allowed for one attempt of a call that does not block
MAX_ENDPOINTS = 32  # including discovered leaders
SEEK_PAUSE = 1.0  # seconds after a failed attempt to reach the leader, during which redirects to it are ignored
SPARE_LIFETIME = 5.0  # seconds that a working connection stays open after the client has switched away from it
LEVEL_TIMEOUT = 10.0  # seconds that a call waits for its server's level to rise
SILENCE_WARNING = 3.0  # seconds without any response, after which a wait for a lock logs a warning
FOREVER = float("inf")

# Not the global generator: a program that seeds it would reuse other clients' request IDs.
rng = random.SystemRandom()

# The gRPC method and response type for each request type.
_CALLS: Dict[type, Tuple[str, Any]] = {
    pb.AcquireRequest: ("/distlock.v1.LockService/Acquire", pb.AcquireResponse),
    pb.ReleaseRequest: ("/distlock.v1.LockService/Release", pb.ReleaseResponse),
    pb.AbandonRequest: ("/distlock.v1.LockService/Abandon", pb.AbandonResponse),
    pb.GetRequest: ("/distlock.v1.LockService/Get", pb.GetResponse),
    pb.ListRequest: ("/distlock.v1.LockService/List", pb.ListResponse),
    pb.CheckTokenRequest: ("/distlock.v1.LockService/CheckToken", pb.CheckTokenResponse),
    pb.ForceReleaseRequest: ("/distlock.v1.LockService/ForceRelease", pb.ForceReleaseResponse),
    pb.SetMetadataRequest: ("/distlock.v1.LockService/SetMetadata", pb.SetMetadataResponse),
    pb.RecallRequest: ("/distlock.v1.LockService/Recall", pb.RecallResponse),
    pb.WatchRequest: ("/distlock.v1.LockService/Watch", pb.WatchResponse),
    pb.HistoryRequest: ("/distlock.v1.LockService/History", pb.HistoryResponse),
    pb.GrantRequest: ("/distlock.v1.LeaseService/Grant", pb.GrantResponse),
    pb.KeepAliveRequest: ("/distlock.v1.LeaseService/KeepAlive", pb.KeepAliveResponse),
    pb.StatusRequest: ("/distlock.v1.ClusterService/Status", pb.StatusResponse),
    pb.RevokeRequest: ("/distlock.v1.LeaseService/Revoke", pb.RevokeResponse),
}

CLUSTER_KEY = "distlock-cluster"  # header with the ID of the cluster that a call targets, or that responded

OPTIONS = [
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2000),  # gRPC uses this as the connect timeout
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.keepalive_time_ms", 10000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.enable_http_proxy", 0),  # an HTTP proxy would see plaintext
    ("grpc.use_local_subchannel_pool", 1),  # each new channel must open a new connection
]


class TLS(NamedTuple):
    """Paths of the PEM files for TLS.

    ca contains the CAs that sign server certificates; None uses the system's CAs. cert and key are
    the client's certificate and key. The key must not be world-readable.

    The files are reloaded for each connection. If they are unusable at that point, the client keeps
    their previous contents.
    """

    ca: Optional[str] = None
    cert: Optional[str] = None
    key: Optional[str] = None

    def credentials(self) -> grpc.ChannelCredentials:
        """Reads the files."""
        if (self.cert is None) != (self.key is None):
            raise InvalidError("cert and key must be given together")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # validate with ssl, because gRPC does not explain invalid files
        for file, load in (self.ca, context.load_verify_locations), (self.cert, lambda cert: context.load_cert_chain(cert, self.key)):
            try:
                if file:
                    read(file)
                    load(file)
            except ssl.SSLError as e:
                raise InvalidError(f"{file} cannot be used: {(e.reason or str(e)).lower().replace('_', ' ')}") from e
        return grpc.ssl_channel_credentials(
            read(self.ca) if self.ca else None,
            read(self.key, secret=True) if self.key else None,
            read(self.cert) if self.cert else None,
        )


_SECRET = re.compile(r"dlk_[\w-]{16,}|eyJ[\w-]{8,}\.eyJ|PRIVATE KEY")
_JWT = re.compile(rb"(\xef\xbb\xbf)?\s*e[wy][\w-]+\.[\w-]+\.[\w-]+\s*")


def read(file: str, secret: bool = False) -> bytes:
    """Reads a file. It must not be world-writable or, if it is secret, accessible to other users.

    A JWT may be world-readable, because Kubernetes mounts those with mode 0644.
    """
    try:
        with open(file, "rb") as f:
            mode = stat.S_IMODE(os.fstat(f.fileno()).st_mode)
            contents = f.read()
            secret = secret and not _JWT.fullmatch(contents)
            if mode & (0o007 if secret else 0o002):
                raise InvalidError(f"any user can {'read' if secret else 'modify'} {file}; run chmod {'600' if secret else '644'} {file}")
            return contents
    except OSError as e:
        if _SECRET.search(str(file)):  # the message and the cause would reveal it
            raise InvalidError("got a token or key instead of a path; put it in a file") from None
        raise InvalidError(f"{file}: {e.strerror}") from e


class Cluster:
    """The identity of a cluster that has responded.

    Each cluster numbers its leases and tokens from 1, so the same numbers mean something else in a
    different cluster, which may later appear at the same address.
    """

    def __init__(self, id: str = "") -> None:
        self.id = id  # "" until a response reports it
        self.has_no_id = False  # a response had no ID: the server is older, or in-memory


def is_cluster_specific(request: Any) -> bool:
    """Reports whether a request acts on a lease ID or token, which is valid in only one cluster.

    Random request IDs mean the same in every cluster, and checking a token changes nothing.
    """
    if isinstance(request, (pb.AcquireRequest, pb.AbandonRequest)):
        return request.lease_id != 0
    if isinstance(request, pb.KeepAliveRequest):
        return len(request.lease_ids) > 0
    if isinstance(request, pb.ForceReleaseRequest):
        return request.token != 0
    if isinstance(request, pb.RecallRequest):
        return request.token != 0 or request.to_lease_id != 0
    return not isinstance(request, (pb.GrantRequest, pb.CheckTokenRequest, pb.GetRequest, pb.ListRequest, pb.WatchRequest, pb.HistoryRequest, pb.StatusRequest))


class Sent(NamedTuple):
    """One attempt of a call, in flight or finished, and its connection."""

    call: Any
    channel: Optional[grpc.Channel]
    cluster: Cluster


class Servers:
    """The cluster members, or the single server. Only the background thread uses this class."""

    def __init__(self, endpoints: Sequence[str], tls: Optional[TLS], token_file: Optional[str]) -> None:
        self._endpoints: List[str] = [e for text in endpoints for e in validate.endpoints(text)] or [DEFAULT_ENDPOINT]
        self._tls = tls
        self._token_file = token_file
        self._authorization = ""  # the last token read, as a header value
        self._expiry = ExpiryWarning(str(token_file))
        self._current = 0
        self._channel: Optional[grpc.Channel] = None
        self._methods: Dict[type, Any] = {}  # cached for the current channel
        self._calls: "weakref.WeakSet[Any]" = weakref.WeakSet()  # on the current channel
        self._last_response = -FOREVER  # on the current channel
        self._spares: Dict[str, Tuple[grpc.Channel, asyncio.TimerHandle]] = {}  # by endpoint, with the timers that close them
        self._dial_limits: Dict[str, DialLimit] = {}  # for the endpoints that have refused a connection
        self._idle: Any = None  # a call that waits for the connection and lasts as long as it does
        self._idle_since = 0.0
        self._level: Optional[int] = None  # the connected server's level; None until it is known
        self._level_task: Optional["asyncio.Task[None]"] = None  # the pending request for that level
        self._seeking: Optional[Tuple[str, "asyncio.Task[None]"]] = None  # a leader's address, and the task that tries it
        self._heard = -FOREVER  # when any server last responded
        self._warned = False  # about the silence since then
        self._shut_down = False
        self.cluster = Cluster()  # the cluster that responded last
        self.replaced: Callable[[], None] = lambda: None  # called when a different cluster responds
        self.waiting = 0  # pending calls and watches
        self.shortest_ttl = FOREVER  # among the leases to renew
        self._credentials = tls.credentials() if tls else None  # as last loaded; invalid files fail here
        if token_file:
            self._token()

    def _token(self) -> str:
        """Reads the token. If the file is missing or half written, as during rotation, returns the
        last one.
        """
        try:
            words = read(str(self._token_file), secret=True).decode("utf-8-sig", "replace").split()
            if len(words) != 1 or not words[0].isascii() or not words[0].isprintable():
                raise InvalidError(f"{self._token_file} must contain exactly one token")
            self._authorization = "Bearer " + words[0]
        except InvalidError:
            if not self._authorization:
                raise
        self._expiry.check(self._authorization)
        return self._authorization

    def metadata(self) -> Optional[Tuple[Tuple[str, str], ...]]:
        """Returns the authorization header, if there is a token."""
        if not self._token_file:
            return None
        host = self._endpoints[self._current].rpartition(":")[0].strip("[]")
        if not self._tls and host not in ("localhost", "::1") and not host.startswith("127."):
            raise InvalidError("cannot send a token to a remote server without TLS; pass tls=distlock.TLS(ca)")
        return (("authorization", self._token()),)

    def headers(self, kind: type) -> Optional[Tuple[Tuple[str, str], ...]]:
        """Returns a call's headers, including the cluster ID, so that other clusters reject the
        call.

        Status requests have no cluster ID, because any server may respond to them.
        """
        headers = self.metadata()
        if self.cluster.id and kind is not pb.StatusRequest:
            return (*(headers or ()), (CLUSTER_KEY, self.cluster.id))
        return headers

    def observe_cluster(self, cluster: Cluster, id: str) -> None:
        """Records that the cluster with this ID responded to a request that was sent to cluster."""
        if not id or cluster is not self.cluster:  # or the request predates a cluster change
            return
        if cluster.id in ("", id):
            cluster.id = id
            return
        self.cluster = Cluster(id)
        self.replaced()

    def _cluster_id_callback(self, cluster: Cluster) -> Callable[[Any], None]:
        """Returns a callback that records the cluster ID from the first response before the caller
        sees it.
        """
        event_loop = asyncio.get_running_loop()

        def on_done(call: Any) -> None:
            if call.code() is grpc.StatusCode.OK:
                id = dict(call.initial_metadata()).get(CLUSTER_KEY, "")
                cluster.has_no_id = not id
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    event_loop.call_soon_threadsafe(self.observe_cluster, cluster, id)

        return on_done

    def method(self, kind: type) -> Any:
        """Returns the gRPC method for a request type, on the current connection.

        Raises TransientError, and moves to the next endpoint, if it is too early to dial again.
        """
        if self._channel is None:
            endpoint = self._endpoints[self._current]
            limit = self._dial_limits.get(endpoint)
            if limit and now() < limit.next_dial:
                self._current = (self._current + 1) % len(self._endpoints)
                raise TransientError(limit.error)
            self._channel = self._connect(endpoint)
            self._start_idle_call()
        elif not self._idle.is_active() and now() > self._idle_since + 1:  # at most once a second, because a server may reject it
            self._start_idle_call()
        if kind not in self._methods:
            path, response = _CALLS[kind]
            make = self._channel.unary_stream if kind is pb.WatchRequest else self._channel.unary_unary
            self._methods[kind] = make(path, request_serializer=kind.SerializeToString, response_deserializer=response.FromString)  # type: ignore[attr-defined]
        return self._methods[kind]

    def track(self, call: Any) -> None:
        """Makes a call on the current connection end when the client switches endpoints."""
        self._calls.add(call)

    def _connect(self, endpoint: str) -> grpc.Channel:
        """Returns the endpoint's spare connection, or opens a new one."""
        if endpoint in self._spares:
            channel, timer = self._spares.pop(endpoint)
            timer.cancel()
            return channel
        if self._tls:
            with contextlib.suppress(InvalidError):  # keep the previous credentials if the files are unusable
                self._credentials = self._tls.credentials()
        return connect(endpoint, OPTIONS, self._credentials)

    def _keep_spare(self, endpoint: str, channel: grpc.Channel) -> None:
        """Keeps a working connection for the next round of attempts. gRPC does not redial it, because it has no calls."""
        self._close_spare(endpoint)
        self._spares[endpoint] = channel, asyncio.get_running_loop().call_later(SPARE_LIFETIME, self._close_spare, endpoint)
        self._dial_limits.pop(endpoint, None)

    def _close_spare(self, endpoint: str) -> None:
        if endpoint in self._spares:
            channel, timer = self._spares.pop(endpoint)
            timer.cancel()
            disconnect(channel)

    def _start_idle_call(self) -> None:
        """Starts a call that lasts as long as the connection.

        gRPC stops its polling thread whenever no call is in flight. Restarting the thread takes as
        long as a call, and without it gRPC does not notice that it has reconnected.
        """
        assert self._channel is not None
        idle: Any = self._channel.unary_stream("/grpc.health.v1.Health/Watch")
        self._idle, self._level, self._level_task = idle(b"", metadata=self.metadata(), wait_for_ready=True), None, None
        self._idle_since = now()
        self.track(self._idle)

    async def _ensure_level(self, need: Need, timeout: float) -> None:
        """Fetches the server's level if a request needs it. Concurrent calls share one Status request."""
        if not need.level or self._level is not None and self._idle.is_active() and (self._level == 0 or self._level >= need.level):
            return
        self.method(pb.StatusRequest)
        if not self._idle.is_active():  # gRPC has reconnected, or is about to
            self._start_idle_call()
        if self._level_task is None or self._level_task.done():
            self._level_task = asyncio.ensure_future(self._fetch_level())
            self._level_task.add_done_callback(lambda task: task.cancelled() or task.exception())  # callers may have left
        task = self._level_task
        await asyncio.wait({task}, timeout=min(timeout, MAX_ATTEMPT))
        if not task.done():
            raise TransientError(NO_RESPONSE)
        task.result()

    async def _fetch_level(self) -> None:
        idle = self._idle
        level = (await self._await_response(self.send(pb.StatusRequest()))).level
        if idle is not self._idle:
            raise TransientError("the connection was lost")
        self._level = level

    def _check(self, need: Need, learned: bool) -> None:
        """Raises unless the server's level is high enough. learned means that it was just fetched."""
        if not need.level:
            return
        if self._level is None or not learned and not self._idle.is_active():
            raise TransientError("the server has not reported its level yet")
        if self._level < need.level:
            message = f"{need.what} need a server at level {need.level}, but this one is at level {self._level}; upgrade it"
            raise TransientError(message, "LEVEL_TOO_LOW", permanent=self._level == 0)

    @property
    def channel(self) -> Optional[grpc.Channel]:
        """The current channel, which may not be connected yet."""
        return self._channel

    def switch_endpoint(self, channel: Optional[grpc.Channel], leader: str = "", keep: bool = False) -> None:
        """Switches to the leader if it is known, and otherwise to the next endpoint.

        Other calls on the old connection are retried on the new one. keep means that the old
        connection works, and becomes a spare.
        """
        if channel is not self._channel:
            return  # another call has already switched
        if keep and channel is not None:
            for call in list(self._calls):
                call.cancel()
            self._keep_spare(self._endpoints[self._current], channel)
            self._channel = None
        if leader and leader not in self._endpoints and len(self._endpoints) < MAX_ENDPOINTS:
            self._endpoints.append(leader)
        if leader in self._endpoints:
            self._current = self._endpoints.index(leader)
        else:
            self._current = (self._current + 1) % len(self._endpoints)
        self.close()

    def _follow(self, leader: str) -> None:
        """Switches to the leader if it is reachable. Otherwise, other members forward calls."""
        if self._seeking and self._seeking[0] == leader and not self._seeking[1].done():
            return
        if self._seeking:
            self._seeking[1].cancel()
        if not self._shut_down:
            self._seeking = leader, asyncio.ensure_future(self._seek(leader))

    async def _seek(self, leader: str) -> None:
        """Tries the leader once. It may be dead, so only another redirect causes another dial."""
        if leader == self._endpoints[self._current]:
            return
        if not await self._is_reachable(leader):
            await asyncio.sleep(jitter(SEEK_PAUSE))
        elif leader != self._endpoints[self._current]:
            self.switch_endpoint(self._channel, leader, keep=self._responded_recently())

    async def _is_reachable(self, endpoint: str) -> bool:
        """Reports whether an endpoint responds, and if so keeps the connection as a spare."""
        channel, reachable = self._connect(endpoint), False
        try:
            check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
            call = check.future(b"", timeout=MAX_ATTEMPT)
            await wait_done(call)
            reachable = call.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
            return reachable
        finally:
            if reachable:
                self._keep_spare(endpoint, channel)
            else:
                disconnect(channel)

    def _record_response(self, channel: Optional[grpc.Channel]) -> None:
        self._heard, self._warned = now(), False
        if channel is self._channel:
            self._last_response = now()

    def _warn_if_silent(self, began: float, reasons: Dict[str, DistlockError]) -> None:
        """Logs why a wait for a lock, which may have no timeout, reaches no server."""
        if not self._warned and now() - max(began, self._heard) >= SILENCE_WARNING:
            self._warned = True
            log_warning("distlock: waiting for a server: %s", describe_failures(reasons))

    def _responded_recently(self) -> bool:
        return now() - self._last_response < MAX_ATTEMPT / 2

    def failed(self, channel: Optional[grpc.Channel], error: DistlockError) -> None:
        """Switches to the next endpoint, if there is one, after a server failed a request."""
        stays = error.reason == "OTHER_CLUSTER" or error.reason == "LEVEL_TOO_LOW" and not (isinstance(error, TransientError) and error.permanent)
        if stays or channel is None or channel is not self._channel:
            return
        if is_failed_dial(error):
            self._dial_limits.setdefault(self._endpoints[self._current], DialLimit()).refused(str(error))
        if len(self._endpoints) > 1:
            slow = str(error) == NO_RESPONSE and self._responded_recently()
            self.switch_endpoint(channel, keep=slow or error.reason != "")
        elif is_failed_dial(error) and not self.waiting:  # pending calls must see this error, which proves that they were not sent
            self.close()  # gRPC would keep dialing in the background

    def close(self) -> None:
        """Closes the connection and cancels all calls on it."""
        channel, self._channel = self._channel, None
        self._methods, self._last_response = {}, -FOREVER
        self._calls.clear()
        if channel is not None:
            disconnect(channel)

    def shut_down(self) -> None:
        """Closes all connections, and stops looking for the leader."""
        self._shut_down = True
        if self._seeking:
            self._seeking[1].cancel()
        for endpoint in list(self._spares):
            self._close_spare(endpoint)
        self.close()

    def send(self, request: Any, timeout: float = MAX_ATTEMPT, cluster: Optional[Cluster] = None, learned: bool = False) -> Sent:
        """Starts one attempt of a call. It raises only DistlockError, which background tasks rely
        on.

        cluster is the cluster that issued the request's lease IDs and tokens, which are never sent
        to another one. Set learned after calling _ensure_level.
        """
        if cluster not in (None, self.cluster) and is_cluster_specific(request):
            raise LeaseGoneError("a different cluster responded; retry if this lease or lock belongs to the new cluster", "OTHER_CLUSTER")
        self._check(required_level(request), learned)
        try:
            kind = type(request)
            call = self.method(kind).future(request, timeout=timeout if timeout < FOREVER else None, metadata=self.headers(kind))
            self.track(call)
            if not self.cluster.id and not self.cluster.has_no_id and kind is not pb.StatusRequest:
                call.add_done_callback(self._cluster_id_callback(self.cluster))
            return Sent(call, self._channel, self.cluster)
        except DistlockError:
            raise
        except Exception as e:  # for example, gRPC could not start a thread
            raise TransientError(str(e)) from e

    async def call_once(self, request: Any, timeout: float = MAX_ATTEMPT, cluster: Optional[Cluster] = None) -> Any:
        """Makes one attempt of a call. After a TransientError, a retry may succeed at the next
        endpoint.
        """
        await self._ensure_level(required_level(request), timeout)
        sent = self.send(request, timeout, cluster, learned=True)
        try:
            return await self._await_response(sent)
        except TransientError as e:
            if timeout >= MAX_ATTEMPT or str(e) != NO_RESPONSE:  # the liveness probe distinguishes a dead server from a slow one
                self.failed(sent.channel, e)
            raise

    async def _await_response(self, sent: Sent) -> Any:
        self.waiting += 1
        try:
            await wait_done(sent.call)
            response = sent.call.result()
            self._record_response(sent.channel)
            return response
        except grpc.FutureCancelledError:  # the connection was closed
            raise TransientError("the connection was lost") from None
        except grpc.RpcError as e:
            error = from_rpc_error(e)
            if error.reason:
                self._record_response(sent.channel)
            if isinstance(error, TransientError):
                self.observe_cluster(sent.cluster, error.cluster)
                if error.leader:
                    self._follow(error.leader)
                # A connection keeps the credentials that it was opened with. A new one reloads them.
                if error.permanent or error.reason == "CERTIFICATE_EXPIRED":
                    self.switch_endpoint(sent.channel)
            raise error from None
        finally:
            self.waiting -= 1
            sent.call.cancel()

    async def call(
        self,
        make: Callable[[], Any],
        deadline: float,
        attempt_timeout: float = MAX_ATTEMPT,
        sent: Optional[Sent] = None,
        once: bool = False,
        known: bool = False,
        cluster: Optional[Cluster] = None,
        backoff: Optional[Backoff] = None,
    ) -> Any:
        """Retries a call until the server responds, allowing attempt_timeout seconds per attempt.

        make returns the request for the next attempt, and sent is the first attempt if it is
        already in flight. once disables retries when a server may have executed the request. known
        means that a server may know the request from an earlier call. cluster is the cluster that
        issued the request's lease IDs and tokens; it defaults to the current one. backoff
        continues the pauses of an earlier call.

        Raises UnavailableError at the deadline, or when every endpoint has failed permanently. A
        definite error from the server is raised as it is.
        """
        backoff = backoff or Backoff()
        reasons: Dict[str, DistlockError] = {}  # why each endpoint failed
        too_low_since = 0.0  # when the level was first reported as too low
        cluster, began = cluster or self.cluster, now()
        while True:
            channel, endpoint = sent.channel if sent else self._channel, self._endpoints[self._current]
            started = now()
            try:
                if not sent:
                    request = make()
                    await self._ensure_level(required_level(request), max(deadline - now(), 0.001))
                    channel = self._channel
                    sent = self.send(request, min(attempt_timeout, max(deadline - now(), 0.001)), cluster, learned=True)
                    channel = sent.channel  # send may have opened it
                return await self._await_response(sent)
            except (TransientError, ExhaustedError) as e:
                busy = isinstance(e, ExhaustedError)
                # An overloaded server has not checked whether it knows the request. If the error names a field, the
                # server has checked, and the request exceeds a limit.
                if busy and not (known and e.reason == "RESOURCE_EXHAUSTED" and not e.problem.field):
                    raise
                if once and may_have_executed(e):
                    raise UnavailableError(
                        f"the outcome is unknown, and a retry could affect the next holder; inspect the lock, then retry with its token ({e})",
                        "OUTCOME_UNKNOWN",
                    ) from None
                # A deposed leader returns an error to its waiters, but they keep their queue positions.
                known = known or may_have_executed(e) or attempt_timeout == FOREVER and e.reason != ""
                sent = None
                reasons[endpoint] = e
                permanent = len(reasons) >= len(self._endpoints) and all(getattr(reason, "permanent", False) for reason in reasons.values())
                if e.reason == "LEVEL_TOO_LOW":  # an older member may hold the level down for a long time
                    too_low_since = too_low_since or now()
                    if permanent or now() >= min(deadline, too_low_since + LEVEL_TIMEOUT):
                        raise LevelTooLowError(str(e), e.reason) from None
                if permanent or now() >= deadline:
                    raise unavailable(reasons, permanent, not known) from None
                if attempt_timeout == FOREVER:
                    self._warn_if_silent(began, reasons)
                if not busy:
                    self.failed(channel, e)
                stayed = self._endpoints[self._current] == endpoint
            pause = backoff.next_pause(1 if stayed else len(self._endpoints), now() - started if attempt_timeout == FOREVER else 0)
            await asyncio.sleep(min(pause, max(deadline - now(), 0)))

    async def probe(self) -> None:
        """Probes the server until the client is closed, and switches endpoints if it stops
        responding.

        This detects a server that has hung without closing its connections, and a network that
        drops packets. Lock waits and watches have no timeout that would reveal either.
        """
        min_timeout, timeouts = 0.0, 0  # the minimum timeout adapts, so that a slow server is not considered dead
        while True:
            timeout = max(min(1.0, self.shortest_ttl / 8), 0.25, min_timeout)
            await asyncio.sleep(min(0.5, timeout / 2))
            channel = self._channel
            if channel is None or not self.waiting:
                continue
            started = now()
            try:
                alive = await self._is_alive(channel, timeout)
            except Exception:  # such as a briefly missing token file
                continue
            if alive or self._last_response > started:  # any response shows that the server is only slow
                min_timeout, timeouts = min(2 * (now() - started), 10), 0
                continue
            self.switch_endpoint(channel)
            timeouts += 1
            if timeouts % len(self._endpoints) == 0:  # every endpoint timed out, so the network may be slow
                min_timeout = min(2 * timeout, 10)

    async def _is_alive(self, channel: grpc.Channel, timeout: float) -> bool:
        check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
        call = check.future(b"", timeout=timeout, metadata=self.metadata())
        await wait_done(call)
        if call.code() is grpc.StatusCode.OK:
            self._record_response(channel)
        return call.code() is not grpc.StatusCode.DEADLINE_EXCEEDED  # other calls see an immediate error themselves


async def wait_done(call: Any) -> None:
    """Waits until a gRPC call completes. gRPC reports that from one of its own threads."""
    loop = asyncio.get_running_loop()
    done = asyncio.Event()

    def notify(_: Any) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(done.set)

    call.add_done_callback(notify)
    await done.wait()
